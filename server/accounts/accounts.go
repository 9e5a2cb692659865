package accounts

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"time"

	"github.com/qiao-tx/qiao/internal/sleep"
	"github.com/qiao-tx/qiao/server/audit"
	"github.com/qiao-tx/qiao/server/operator"
	"github.com/qiao-tx/qiao/storage"
)

// Store keeps the accounts. Several servers may share it; storage.Movable has the meaning of its
// methods. What Notes tells may be some moments old at a server that does not write itself.
type Store interface {
	Notes(ctx context.Context, kind string) ([]storage.Note, error)
	SwapNote(ctx context.Context, old string, n storage.Note) error
}

// Config is what Accounts work with. Fields without a default are required.
type Config struct {
	Store  Store
	Logger *slog.Logger
	// Idle ends a session in which nobody has done anything for so long, Longest any session.
	Idle, Longest time.Duration
	// FirstToken is the file for the token that makes the first account.
	FirstToken string
	// Recover leaves such a token although there are accounts.
	Recover bool
	// SignOn tells that people log in elsewhere, too: they have to, even if there is no account here. Without it the sessions and
	// tokens of such people are not valid at this server.
	SignOn bool
	// Lags tells that this server may learn with a delay what another one has written.
	Lags bool
	// Clock tells the time (time.Now).
	Clock func() time.Time
	// HashMemory is how many KiB the hash of a password takes (19 MiB, the least that OWASP recommends).
	// Tests that are not about it need no more than 8.
	HashMemory uint32
}

// Accounts are the people that one server knows.
type Accounts struct {
	cfg     Config
	hashing hasher
	guesses loginLimiter
	first   bootstrapToken

	mu   sync.Mutex
	seen *view
}

// New prepares Accounts; Begin makes them ready.
func New(cfg Config) *Accounts {
	if cfg.Clock == nil {
		cfg.Clock = time.Now
	}
	if cfg.HashMemory == 0 {
		cfg.HashMemory = hashMemory
	}
	return &Accounts{cfg: cfg, hashing: hasher{make(chan struct{}, 2), cfg.HashMemory}}
}

// view is what the store had at a moment.
type view struct {
	at     time.Time
	text   string // of the document
	people users
	// sessions and tokens are by the digests of their secrets.
	sessions map[string]session
	tokens   map[string]token
	// texts are those of both in the store.
	texts map[string]string
}

const (
	// fresh is how old a view may be: so long a session that was ended at another server goes on here.
	fresh = time.Second
	// lag is how long a server that only follows may take to learn what another one wrote.
	lag, lagStep = 500 * time.Millisecond, 20 * time.Millisecond
	// patience bounds the attempts to write what others change at once, or while no node leads.
	patience = 5 * time.Second
)

// viewAfter returns what the store has, read after the given moment.
func (a *Accounts) viewAfter(ctx context.Context, since time.Time) (*view, error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.seen != nil && a.seen.at.After(since) {
		return a.seen, nil
	}
	v := &view{at: a.cfg.Clock(), texts: make(map[string]string)}
	notes, err := a.cfg.Store.Notes(ctx, storage.NotePeople)
	if err != nil {
		return nil, unavailable(err)
	}
	for _, n := range notes {
		if n.Key == peopleKey {
			v.text = n.Value
		}
	}
	if v.people, err = readPeople(v.text); err != nil {
		return nil, err
	}
	if v.sessions, err = readAll[session](ctx, a.cfg.Store, storage.NoteSession, v.texts); err != nil {
		return nil, err
	}
	if v.tokens, err = readAll[token](ctx, a.cfg.Store, storage.NoteToken, v.texts); err != nil {
		return nil, err
	}
	a.seen = v
	return v, nil
}

func (a *Accounts) recent(ctx context.Context) (*view, error) {
	return a.viewAfter(ctx, a.cfg.Clock().Add(-fresh))
}

// latest reads the store again, also if somebody else has just done so: it is for who has
// written, or failed to.
func (a *Accounts) latest(ctx context.Context) (*view, error) {
	a.forget()
	return a.viewAfter(ctx, time.Time{})
}

func (a *Accounts) forget() {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.seen = nil
}

func readAll[T any](ctx context.Context, store Store, kind string, texts map[string]string) (map[string]T, error) {
	notes, err := store.Notes(ctx, kind)
	if err != nil {
		return nil, unavailable(err)
	}
	all := make(map[string]T, len(notes))
	for _, n := range notes {
		var v T
		if err := json.Unmarshal([]byte(n.Value), &v); err != nil {
			return nil, fmt.Errorf("read a %s in the store: %w", kind, err)
		}
		all[n.Key], texts[n.Key] = v, n.Value
	}
	return all, nil
}

// unavailable is an error of the store.
func unavailable(err error) error {
	return &operator.Error{
		Code: operator.CodeUnavailable, Message: "the store, which has the accounts, does not answer: " + err.Error(),
		Remedy: "if this persists, check the database, Redis or disk that holds the store; the server recovers by itself when the store answers",
	}
}

// swap writes one note as JSON, or removes it if the value is nil.
func (a *Accounts) swap(ctx context.Context, kind, key, old string, value any) error {
	n := storage.Note{Kind: kind, Key: key}
	if value != nil {
		text, err := json.Marshal(value)
		if err != nil {
			return fmt.Errorf("encode a %s: %w", kind, err)
		}
		n.Value = storage.ASCII(string(text))
	}
	return a.cfg.Store.SwapNote(ctx, old, n)
}

// edit changes the people, and records that, also if who asks does not wait for it. It begins again if somebody else changes
// them at the same time.
func (a *Accounts) edit(asked context.Context, r operator.Record, change func(users) (users, error)) error {
	whole := context.WithoutCancel(asked)
	ctx, cancel := context.WithTimeout(whole, patience)
	defer cancel()
	r.At = a.now()
	for {
		v, err := a.latest(ctx)
		if err != nil {
			return err
		}
		next, err := change(v.people)
		if err == nil {
			err = a.flushAudit(ctx, v.people)
		}
		if err != nil {
			return err
		}
		r.Before, r.After = string(v.people.Accounts[r.Account].Role), string(next.Accounts[r.Account].Role)
		next.Last = &r
		n, err := next.note()
		if err != nil {
			return err
		}
		err = withRetry(ctx, func(ctx context.Context) error { return a.cfg.Store.SwapNote(ctx, v.text, n) })
		if err == nil {
			if err := a.flushAudit(whole, next); err != nil {
				a.cfg.Logger.Warn("a change of an account is not in the audit record yet; the next change or start writes it", "account", r.Account, "error", err)
			}
			a.forget()
			return nil
		}
		if !errors.Is(err, storage.ErrMoved) {
			return unavailable(err)
		}
		if sleep.For(ctx, lagStep) != nil {
			return unavailable(err)
		}
	}
}

// withRetry is audit.Insist for as long as a person waits.
func withRetry(ctx context.Context, write func(context.Context) error) error {
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	return audit.Insist(ctx, lagStep, write)
}

// Protected reports whether people have to log in: there are accounts, or they log in elsewhere.
func (a *Accounts) Protected(ctx context.Context) (bool, error) {
	if a.cfg.SignOn {
		return true, nil
	}
	v, err := a.recent(ctx)
	if err != nil {
		return true, err
	}
	return len(v.people.Accounts) > 0, nil
}

// List returns the accounts in the order of their names.
func (a *Accounts) List(ctx context.Context) ([]operator.Account, error) {
	v, err := a.latest(ctx)
	if err != nil {
		return nil, err
	}
	open := make(map[string]int)
	for _, s := range v.sessions {
		if s.valid(v, a.cfg.Clock(), a.cfg.Idle) && s.Key != "" {
			open[s.Name]++
		}
	}
	list := []operator.Account{}
	for _, name := range sorted(v.people.Accounts) {
		of := v.people.Accounts[name]
		list = append(list, operator.Account{Name: name, Role: of.Role, Revision: of.Revision, Sessions: open[name]})
	}
	return list, nil
}

// Add makes an account.
func (a *Accounts) Add(ctx context.Context, by By, n operator.NewAccount) error {
	made, err := a.newAccount(ctx, n)
	if err != nil {
		return err
	}
	err = a.edit(ctx, by.auditRecord(operator.AddAccount, made.name), func(p users) (users, error) { return p.add(made.name, made.account) })
	return a.logChange(err, "an account was added", "account", made.name, "role", n.Role, "by", by.Name)
}

// named is an account with its name.
type named struct {
	name string
	account
}

func (a *Accounts) newAccount(ctx context.Context, n operator.NewAccount) (made named, err error) {
	if made.name, err = nameOf(n.Name); err != nil {
		return made, err
	}
	if made.name == "." || made.name == ".." {
		return made, bad("add a letter or a digit", "no address in a URL can end with the name "+made.name+", so nobody could remove the account")
	}
	if err := checkRole(n.Role); err != nil {
		return made, err
	}
	made.Role, made.Key = n.Role, newSecret()[:keyLength]
	made.Password, err = a.hashing.hash(ctx, n.Password)
	return made, err
}

// keyLength tells two passwords of an account apart. It is no secret.
const keyLength = 10

// Change changes an account's role, its password, or both.
func (a *Accounts) Change(ctx context.Context, by By, name string, c operator.AccountChange) error {
	name, err := nameOf(name)
	if err != nil {
		return err
	}
	if c.Role == "" && c.Password == "" {
		return bad("give a role, a password or both", "there is nothing to change")
	}
	if c.Role != "" {
		if err := checkRole(c.Role); err != nil {
			return err
		}
	}
	hash, key, kind := "", "", operator.ChangeRole
	if c.Password != "" {
		if hash, err = a.hashing.hash(ctx, c.Password); err != nil {
			return err
		}
		key, kind = newSecret()[:keyLength], operator.ChangePassword
	}
	err = a.edit(ctx, by.auditRecord(kind, name), func(p users) (users, error) { return p.change(name, c.Revision, c.Role, hash, key) })
	return a.logChange(err, "an account was changed", "account", name, "role", c.Role, "password", c.Password != "", "by", by.Name)
}

// SetPassword replaces the password of a person who knows it. All sessions and tokens of the
// person end.
func (a *Accounts) SetPassword(ctx context.Context, by By, n operator.NewPassword) error {
	known, err := a.check(ctx, by.Name, n.Old, by.From)
	if err != nil {
		return err
	}
	return a.Change(ctx, by, by.Name, operator.AccountChange{Password: n.New, Revision: known.Revision})
}

// Remove removes an account, and with it the person's sessions and tokens.
func (a *Accounts) Remove(ctx context.Context, by By, name string, revision uint64) error {
	name, err := nameOf(name)
	if err != nil {
		return err
	}
	err = a.edit(ctx, by.auditRecord(operator.RemoveAccount, name), func(p users) (users, error) { return p.remove(name, revision) })
	return a.logChange(err, "an account was removed", "account", name, "by", by.Name)
}

// logChange logs what was done.
func (a *Accounts) logChange(err error, what string, about ...any) error {
	if err == nil {
		a.cfg.Logger.Info(what, about...)
	}
	return err
}
