package accounts

import (
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"slices"

	"golang.org/x/text/secure/precis"

	"github.com/qiao-tx/qiao/server/operator"
	"github.com/qiao-tx/qiao/storage"
)

const (
	// maxAccounts keeps the document small, which is written whole with each change.
	maxAccounts = 500
	maxName     = 64
)

// users are all accounts. They are one document of the store, so that a rule about several
// accounts, such as that one administrator is left, holds whoever changes them at once.
type users struct {
	// Revision makes each version of the document another text.
	Revision uint64             `json:"revision"`
	Accounts map[string]account `json:"accounts"`
	// Last is the record of the change that led to this revision: see flushAudit.
	Last *operator.Record `json:"last,omitempty"`
}

// account is one person's.
type account struct {
	Role     operator.Role `json:"role"`
	Password string        `json:"password"` // hashed
	Revision uint64        `json:"revision"`
	// Key is another one after each change of the password. Sessions and tokens name it, and end
	// with it.
	Key string `json:"key"`
}

const peopleKey = "people"

func readPeople(value string) (p users, err error) {
	if value != "" {
		err = json.Unmarshal([]byte(value), &p)
	}
	if err != nil {
		return p, fmt.Errorf("read the accounts in the store: %w", err)
	}
	return p, nil
}

// note is the document in the store.
func (p users) note() (storage.Note, error) {
	value, err := json.Marshal(p)
	return storage.Note{Kind: storage.NotePeople, Key: peopleKey, Value: storage.ASCII(string(value))}, err
}

// nameOf is a name as accounts are found by it: Ann and ann are the same person.
func nameOf(name string) (string, error) {
	known, err := precis.UsernameCaseMapped.String(name)
	if err != nil || known == "" || len(known) > maxName {
		return "", bad("use up to 64 letters, digits and characters such as . - _ @, without spaces", fmt.Sprintf("%.100q cannot be the name of an account", name))
	}
	return known, nil
}

func checkRole(r operator.Role) error {
	if !slices.Contains(operator.Roles, r) {
		return bad("there are read, operate and administer", fmt.Sprintf("there is no role %.40q", string(r)))
	}
	return nil
}

// with returns the people with one account added or replaced, or, if a is nil, removed.
func (p users) with(name string, a *account) users {
	p.Accounts = maps.Clone(p.Accounts)
	if p.Accounts == nil {
		p.Accounts = make(map[string]account)
	}
	if delete(p.Accounts, name); a != nil {
		p.Accounts[name] = *a
	}
	p.Revision++
	return p
}

func (p users) add(name string, a account) (users, error) {
	if _, there := p.Accounts[name]; there {
		return p, conflict("choose another name, or change the account", "there is an account "+name+" already")
	}
	if len(p.Accounts) >= maxAccounts {
		return p, &operator.Error{
			Code: operator.CodeRefused, Message: fmt.Sprintf("there are %d accounts, and no more are possible", maxAccounts),
			Remedy: "remove some, or let people log in with OpenID Connect",
		}
	}
	a.Revision = 1
	return p.with(name, &a), nil
}

// find returns an account for a change by who has seen it at a revision; 0 is any.
func (p users) find(name string, revision uint64) (account, error) {
	a, there := p.Accounts[name]
	if !there {
		return a, &operator.Error{Code: operator.CodeNotFound, Message: "there is no account " + name, Remedy: "see the list of accounts"}
	}
	if revision != 0 && revision != a.Revision {
		return a, conflict("look at it again, and then decide", "somebody else has changed the account "+name+" meanwhile")
	}
	return a, nil
}

// change replaces the parts of an account that are not empty.
func (p users) change(name string, seen uint64, role operator.Role, password, key string) (users, error) {
	a, err := p.find(name, seen)
	if err != nil {
		return p, err
	}
	a.Revision++
	a.Role = cmp.Or(role, a.Role)
	a.Password, a.Key = cmp.Or(password, a.Password), cmp.Or(key, a.Key)
	return p.with(name, &a).requireAdmin()
}

func (p users) remove(name string, seen uint64) (users, error) {
	if _, err := p.find(name, seen); err != nil {
		return p, err
	}
	return p.with(name, nil).requireAdmin()
}

// requireAdmin refuses people without an administrator.
func (p users) requireAdmin() (users, error) {
	for _, a := range p.Accounts {
		if a.Role == operator.Administer {
			return p, nil
		}
	}
	return p, &operator.Error{
		Code: operator.CodeRefused, Message: "this is the last administrator, without whom nobody could change accounts",
		Remedy: "make somebody else an administrator first",
	}
}

func bad(remedy, message string) error {
	return &operator.Error{Code: operator.CodeBadRequest, Message: message, Remedy: remedy}
}

func conflict(remedy, message string) error {
	return &operator.Error{Code: operator.CodeConflict, Message: message, Remedy: remedy}
}
