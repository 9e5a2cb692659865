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

// Store is the part of the coordinator's store that holds the accounts. Several servers may share it. See
// storage.Movable for the semantics of the methods. On a server that does not perform the writes itself, such as a
// follower in a cluster, Notes may return slightly stale data.
type Store interface {
	Notes(ctx context.Context, kind string) ([]storage.Note, error)
	SwapNote(ctx context.Context, old string, n storage.Note) error
}

// Config holds the dependencies and settings of Accounts. Fields without a default are required.
type Config struct {
	Store  Store
	Logger *slog.Logger
	// Idle is the period of inactivity after which a session expires. Longest is the maximum lifetime of a session,
	// even if it is active.
	Idle, Longest time.Duration
	// FirstToken is the path of the file for the bootstrap token, the secret that is needed to create the first
	// account.
	FirstToken string
	// Recover makes the server write a bootstrap token even if accounts exist, so that an operator who is locked out
	// can create another administrator.
	Recover bool
	// SignOn is true if users can also log in through an external identity provider. Login is then required even if
	// there is no local account. If SignOn is false, this server rejects the sessions and tokens of external users.
	SignOn bool
	// Lags is true if this server may see another server's writes only after a delay.
	Lags bool
	// Clock returns the current time. The default is time.Now.
	Clock func() time.Time
	// HashMemory is the memory cost of a password hash, in KiB. The default is 19 MiB, the minimum that OWASP
	// recommends. Tests that are not about hashing can use 8.
	HashMemory uint32
}

// Accounts manages the user accounts, sessions and access tokens for one server. The store is the source of truth;
// Accounts caches a snapshot of it for up to a second, so that most requests are authenticated without a read. It is
// safe for concurrent use.
type Accounts struct {
	cfg     Config
	hashing hasher
	guesses loginLimiter
	first   bootstrapToken

	mu sync.Mutex
	// cached is the cached snapshot, or nil. It is guarded by mu.
	seen *view
}

// New returns an Accounts for cfg. Call Begin before using it.
func New(cfg Config) *Accounts {
	if cfg.Clock == nil {
		cfg.Clock = time.Now
	}
	if cfg.HashMemory == 0 {
		cfg.HashMemory = hashMemory
	}
	const maxConcurrentHashes = 2
	return &Accounts{cfg: cfg, hashing: hasher{places: make(chan struct{}, maxConcurrentHashes), memory: cfg.HashMemory}}
}

// view is an immutable snapshot of the accounts, sessions and tokens in the store.
type view struct {
	at     time.Time
	text   string // the stored JSON of document, for compare-and-swap
	people users
	// sessions and tokens are keyed by the digest of their secret.
	sessions map[string]session
	tokens   map[string]token
	// rawNotes holds the stored JSON of each session and token under the same key, for compare-and-swap.
	texts map[string]string
}

const (
	// maxSnapshotAge is the maximum age of a cached snapshot. A session that is revoked on another server stays valid
	// here for up to this long.
	fresh = time.Second
	// maxFollowerLag is how long a follower may take to see another server's write.
	lag = 500 * time.Millisecond
	// retryDelay is the delay between retries of a read or a write.
	lagStep = 20 * time.Millisecond
	// writeTimeout limits how long a write is retried, either after conflicts with concurrent changes or while the
	// cluster has no leader.
	patience = 5 * time.Second
)

// viewAfter returns a snapshot that was read after since. It uses the cached snapshot if that is new enough, and
// otherwise reads the store.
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
	v.people, err = readPeople(v.text)
	if err != nil {
		return nil, err
	}
	v.sessions, err = readAll[session](ctx, a.cfg.Store, storage.NoteSession, v.texts)
	if err != nil {
		return nil, err
	}
	v.tokens, err = readAll[token](ctx, a.cfg.Store, storage.NoteToken, v.texts)
	if err != nil {
		return nil, err
	}
	a.seen = v
	return v, nil
}

// recentSnapshot returns a snapshot that is at most a second old (see maxSnapshotAge).
func (a *Accounts) recent(ctx context.Context) (*view, error) {
	return a.viewAfter(ctx, a.cfg.Clock().Add(-fresh))
}

// latest discards the cached snapshot, however new it is, and reads the store again. Use it when the cache may be
// stale, for example after a write or a failed compare-and-swap.
func (a *Accounts) latest(ctx context.Context) (*view, error) {
	a.forget()
	return a.viewAfter(ctx, time.Time{})
}

// forget discards the cached snapshot.
func (a *Accounts) forget() {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.seen = nil
}

// decodeNotes decodes all notes of a kind, and returns them by key. It also adds their raw JSON to rawNotes.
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
		all[n.Key] = v
		texts[n.Key] = n.Value
	}
	return all, nil
}

// unavailable converts an error from the store to an API error.
func unavailable(err error) error {
	return &operator.Error{
		Code: operator.CodeUnavailable, Message: "the store, which has the accounts, does not answer: " + err.Error(),
		Remedy: "if this persists, check the database, Redis or disk that holds the store; the server recovers by itself when the store answers",
	}
}

// swap stores value as a JSON note, or deletes the note if value is nil. It is a compare-and-swap, which fails with
// storage.ErrMoved unless the note's current text is old.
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

// edit applies change to the accounts document, and writes r to the audit log. If the document is modified
// concurrently, edit reads it again and repeats change. It continues even if the caller's context is cancelled, so that
// a client that disconnects does not leave the change half recorded.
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
		if err != nil {
			return err
		}
		// The new document replaces the previous change's audit record, so that record must be in the audit log first.
		if err := a.flushAudit(ctx, v.people); err != nil {
			return err
		}

		r.Before = string(v.people.Accounts[r.Account].Role)
		r.After = string(next.Accounts[r.Account].Role)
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
		// Another change has won the compare-and-swap. Try again, unless the timeout has expired.
		if sleep.For(ctx, lagStep) != nil {
			return unavailable(err)
		}
	}
}

// withRetry calls audit.Insist with a timeout that is short enough for a waiting user.
func withRetry(ctx context.Context, write func(context.Context) error) error {
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	return audit.Insist(ctx, lagStep, write)
}

// Protected reports whether users must log in. That is the case if an account exists, or if an external identity
// provider is configured.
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

// List returns the accounts, sorted by name.
func (a *Accounts) List(ctx context.Context) ([]operator.Account, error) {
	v, err := a.latest(ctx)
	if err != nil {
		return nil, err
	}
	open := make(map[string]int)
	for _, s := range v.sessions {
		isLocal := s.Key != ""
		if s.valid(v, a.cfg.Clock(), a.cfg.Idle) && isLocal {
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

// Add creates an account.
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

// newAccount validates n and hashes its password. It does not store the account.
func (a *Accounts) newAccount(ctx context.Context, n operator.NewAccount) (made named, err error) {
	made.name, err = nameOf(n.Name)
	if err != nil {
		return made, err
	}
	if made.name == "." || made.name == ".." {
		return made, bad("add a letter or a digit", "no address in a URL can end with the name "+made.name+", so nobody could remove the account")
	}
	if err := checkRole(n.Role); err != nil {
		return made, err
	}
	made.Role = n.Role
	made.Key = newSecret()[:keyLength]
	made.Password, err = a.hashing.hash(ctx, n.Password)
	return made, err
}

// keyLength is the length of account.Key. The key only distinguishes successive passwords of an account, and is not
// secret.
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
	hash := ""
	key := ""
	kind := operator.ChangeRole
	if c.Password != "" {
		hash, err = a.hashing.hash(ctx, c.Password)
		if err != nil {
			return err
		}
		key = newSecret()[:keyLength]
		kind = operator.ChangePassword
	}
	err = a.edit(ctx, by.auditRecord(kind, name), func(p users) (users, error) { return p.change(name, c.Revision, c.Role, hash, key) })
	return a.logChange(err, "an account was changed", "account", name, "role", c.Role, "password", c.Password != "", "by", by.Name)
}

// SetPassword changes the caller's own password, after verifying the old password. This invalidates all of the user's
// sessions and tokens.
func (a *Accounts) SetPassword(ctx context.Context, by By, n operator.NewPassword) error {
	known, err := a.check(ctx, by.Name, n.Old, by.From)
	if err != nil {
		return err
	}
	return a.Change(ctx, by, by.Name, operator.AccountChange{Password: n.New, Revision: known.Revision})
}

// Remove deletes an account, which invalidates its sessions and tokens. Unless revision is 0, it must match the
// account's current revision.
func (a *Accounts) Remove(ctx context.Context, by By, name string, revision uint64) error {
	name, err := nameOf(name)
	if err != nil {
		return err
	}
	err = a.edit(ctx, by.auditRecord(operator.RemoveAccount, name), func(p users) (users, error) { return p.remove(name, revision) })
	return a.logChange(err, "an account was removed", "account", name, "by", by.Name)
}

// logChange logs a change if err is nil. It returns err.
func (a *Accounts) logChange(err error, what string, about ...any) error {
	if err == nil {
		a.cfg.Logger.Info(what, about...)
	}
	return err
}
