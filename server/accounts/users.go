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
	// maxAccounts keeps the accounts document small, because every change rewrites all of it.
	maxAccounts  = 500
	maxNameBytes = 64
)

// accountsDocument holds all accounts in a single note, which is a key-value record
// in the coordinator's store. The note is updated by compare-and-swap. Rules that
// span several accounts, such as "at least one administrator remains", therefore
// hold even under concurrent changes.
type accountsDocument struct {
	// Revision increases with every change, so that no two versions of the document have the same text.
	Revision uint64             `json:"revision"`
	Accounts map[string]account `json:"accounts"`
	// Last is the audit record of the change that produced this revision. See flushAudit.
	Last *operator.Record `json:"last,omitempty"`
}

// account is the stored form of one user's account.
type account struct {
	Role     operator.Role `json:"role"`
	Password string        `json:"password"` // hashed
	Revision uint64        `json:"revision"`
	// Key is a random value that changes whenever the password changes. Sessions and tokens store a copy, and become
	// invalid when it no longer matches.
	Key string `json:"key"`
}

// documentKey is the key of the note that holds the accounts document.
const documentKey = "people"

// decodeDocument decodes the accounts document. An empty value gives a document without accounts.
func decodeDocument(value string) (p accountsDocument, err error) {
	if value == "" {
		return p, nil
	}
	if err := json.Unmarshal([]byte(value), &p); err != nil {
		return p, fmt.Errorf("read the accounts in the store: %w", err)
	}
	return p, nil
}

// note encodes the document for the store.
func (p accountsDocument) note() (storage.Note, error) {
	value, err := json.Marshal(p)
	return storage.Note{Kind: storage.NotePeople, Key: documentKey, Value: storage.ASCII(string(value))}, err
}

// canonicalName validates an account name and returns its canonical form. For example, "Ann" and "ann" are the same account.
func canonicalName(name string) (string, error) {
	canonical, err := precis.UsernameCaseMapped.String(name)
	if err != nil || canonical == "" || len(canonical) > maxNameBytes {
		return "", badRequest("use up to 64 letters, digits and characters such as . - _ @, without spaces", fmt.Sprintf("%.100q cannot be the name of an account", name))
	}
	return canonical, nil
}

func checkRole(r operator.Role) error {
	if !slices.Contains(operator.Roles, r) {
		return badRequest("there are read, operate and administer", fmt.Sprintf("there is no role %.40q", string(r)))
	}
	return nil
}

// withAccount returns the next revision of the document, in which the named account is added or replaced. If a is nil, the
// account is removed. p is not modified.
func (p accountsDocument) withAccount(name string, a *account) accountsDocument {
	p.Accounts = maps.Clone(p.Accounts)
	if p.Accounts == nil {
		p.Accounts = make(map[string]account)
	}
	delete(p.Accounts, name)
	if a != nil {
		p.Accounts[name] = *a
	}
	p.Revision++
	return p
}

func (p accountsDocument) add(name string, a account) (accountsDocument, error) {
	if _, exists := p.Accounts[name]; exists {
		return p, conflict("choose another name, or change the account", "there is an account "+name+" already")
	}
	if len(p.Accounts) >= maxAccounts {
		return p, &operator.Error{
			Code: operator.CodeRefused, Message: fmt.Sprintf("there are %d accounts, and no more are possible", maxAccounts),
			Remedy: "remove some, or let people log in with OpenID Connect",
		}
	}
	a.Revision = 1
	return p.withAccount(name, &a), nil
}

// find returns an account that is about to be changed. revision is the account's revision that the caller last saw;
// find returns a conflict error if the account has changed since. A revision of 0 skips that check.
func (p accountsDocument) find(name string, revision uint64) (account, error) {
	a, exists := p.Accounts[name]
	if !exists {
		return a, &operator.Error{Code: operator.CodeNotFound, Message: "there is no account " + name, Remedy: "see the list of accounts"}
	}
	if revision != 0 && revision != a.Revision {
		return a, conflict("look at it again, and then decide", "somebody else has changed the account "+name+" meanwhile")
	}
	return a, nil
}

// change returns the document with an account updated. An empty role, password or key keeps the old value. revision is
// the expected revision, as for find.
func (p accountsDocument) change(name string, revision uint64, role operator.Role, password, key string) (accountsDocument, error) {
	a, err := p.find(name, revision)
	if err != nil {
		return p, err
	}
	a.Revision++
	a.Role = cmp.Or(role, a.Role)
	a.Password = cmp.Or(password, a.Password)
	a.Key = cmp.Or(key, a.Key)
	return p.withAccount(name, &a).requireAdmin()
}

func (p accountsDocument) remove(name string, revision uint64) (accountsDocument, error) {
	if _, err := p.find(name, revision); err != nil {
		return p, err
	}
	return p.withAccount(name, nil).requireAdmin()
}

// requireAdmin returns p, and an error if p contains no administrator.
func (p accountsDocument) requireAdmin() (accountsDocument, error) {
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

func badRequest(remedy, message string) error {
	return &operator.Error{Code: operator.CodeBadRequest, Message: message, Remedy: remedy}
}

func conflict(remedy, message string) error {
	return &operator.Error{Code: operator.CodeConflict, Message: message, Remedy: remedy}
}
