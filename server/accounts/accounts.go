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

// Store is the part of the coordinator's store that holds the accounts. Several
// servers may share it. It stores notes, which are small key-value records that are
// grouped by kind. One note, the accounts document, holds all accounts as JSON. Each
// session and each access token has a note of its own.
//
// Notes lists the notes of a kind, and SwapNote is a compare-and-swap of one note
// (see storage.Movable). On a server that does not perform the writes itself, such
// as a follower in a cluster, Notes may return slightly stale data.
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
	cfg       Config
	hasher    hasher
	limiter   loginLimiter
	bootstrap bootstrapToken

	mu sync.Mutex
	// cached is the cached snapshot, or nil. It is guarded by mu.
	cached *snapshot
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
	return &Accounts{cfg: cfg, hasher: hasher{slots: make(chan struct{}, maxConcurrentHashes), memory: cfg.HashMemory}}
}

// snapshot is an immutable snapshot of the accounts, sessions and tokens in the store.
type snapshot struct {
	readAt      time.Time
	rawDocument string // the stored JSON of document, for compare-and-swap
	document    accountsDocument
	// sessions and tokens are keyed by the digest of their secret.
	sessions map[string]session
	tokens   map[string]token
	// rawNotes holds the stored JSON of each session and token under the same key, for compare-and-swap.
	rawNotes map[string]string
}

const (
	// maxSnapshotAge is the maximum age of a cached snapshot. A session that is revoked on another server stays valid
	// here for up to this long.
	maxSnapshotAge = time.Second
	// maxFollowerLag is how long a follower may take to see another server's write.
	maxFollowerLag = 500 * time.Millisecond
	// retryDelay is the delay between retries of a read or a write.
	retryDelay = 20 * time.Millisecond
	// writeTimeout limits how long a write is retried, either after conflicts with concurrent changes or while the
	// cluster has no leader.
	writeTimeout = 5 * time.Second
)

// snapshotAfter returns a snapshot that was read after since. It uses the cached snapshot if that is new enough, and
// otherwise reads the store.
func (a *Accounts) snapshotAfter(ctx context.Context, since time.Time) (*snapshot, error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.cached != nil && a.cached.readAt.After(since) {
		return a.cached, nil
	}
	v := &snapshot{readAt: a.cfg.Clock(), rawNotes: make(map[string]string)}
	notes, err := a.cfg.Store.Notes(ctx, storage.NotePeople)
	if err != nil {
		return nil, unavailable(err)
	}
	for _, n := range notes {
		if n.Key == documentKey {
			v.rawDocument = n.Value
		}
	}
	v.document, err = decodeDocument(v.rawDocument)
	if err != nil {
		return nil, err
	}
	v.sessions, err = decodeNotes[session](ctx, a.cfg.Store, storage.NoteSession, v.rawNotes)
	if err != nil {
		return nil, err
	}
	v.tokens, err = decodeNotes[token](ctx, a.cfg.Store, storage.NoteToken, v.rawNotes)
	if err != nil {
		return nil, err
	}
	a.cached = v
	return v, nil
}

// recentSnapshot returns a snapshot that is at most a second old (see maxSnapshotAge).
func (a *Accounts) recentSnapshot(ctx context.Context) (*snapshot, error) {
	return a.snapshotAfter(ctx, a.cfg.Clock().Add(-maxSnapshotAge))
}

// reloadSnapshot discards the cached snapshot, however new it is, and reads the store again. Use it when the cache may be
// stale, for example after a write or a failed compare-and-swap.
func (a *Accounts) reloadSnapshot(ctx context.Context) (*snapshot, error) {
	a.invalidateCache()
	return a.snapshotAfter(ctx, time.Time{})
}

// invalidateCache discards the cached snapshot.
func (a *Accounts) invalidateCache() {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.cached = nil
}

// decodeNotes decodes all notes of a kind, and returns them by key. It also adds their raw JSON to rawNotes.
func decodeNotes[T any](ctx context.Context, store Store, kind string, rawNotes map[string]string) (map[string]T, error) {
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
		rawNotes[n.Key] = n.Value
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
func (a *Accounts) edit(callerCtx context.Context, r operator.Record, change func(accountsDocument) (accountsDocument, error)) error {
	detachedCtx := context.WithoutCancel(callerCtx)
	ctx, cancel := context.WithTimeout(detachedCtx, writeTimeout)
	defer cancel()
	r.At = a.now()
	for {
		v, err := a.reloadSnapshot(ctx)
		if err != nil {
			return err
		}
		next, err := change(v.document)
		if err != nil {
			return err
		}
		// The document carries the audit record of its latest change in the field
		// Last, so that a crash cannot lose that record. The new document replaces
		// it, so the previous record must be in the audit log first.
		if err := a.flushAudit(ctx, v.document); err != nil {
			return err
		}

		r.Before = string(v.document.Accounts[r.Account].Role)
		r.After = string(next.Accounts[r.Account].Role)
		next.Last = &r
		n, err := next.note()
		if err != nil {
			return err
		}
		err = withRetry(ctx, func(ctx context.Context) error { return a.cfg.Store.SwapNote(ctx, v.rawDocument, n) })
		if err == nil {
			if err := a.flushAudit(detachedCtx, next); err != nil {
				a.cfg.Logger.Warn("a change of an account is not in the audit record yet; the next change or start writes it", "account", r.Account, "error", err)
			}
			a.invalidateCache()
			return nil
		}
		if !errors.Is(err, storage.ErrMoved) {
			return unavailable(err)
		}
		// Another change has won the compare-and-swap. Try again, unless the timeout has expired.
		if sleep.For(ctx, retryDelay) != nil {
			return unavailable(err)
		}
	}
}

// withRetry calls write, and repeats it while the store is temporarily unable to
// write (see audit.Insist). Its timeout is short enough for a waiting user.
func withRetry(ctx context.Context, write func(context.Context) error) error {
	ctx, cancel := context.WithTimeout(ctx, writeTimeout)
	defer cancel()
	return audit.Insist(ctx, retryDelay, write)
}

// Protected reports whether users must log in. That is the case if an account exists, or if an external identity
// provider is configured.
func (a *Accounts) Protected(ctx context.Context) (bool, error) {
	if a.cfg.SignOn {
		return true, nil
	}
	v, err := a.recentSnapshot(ctx)
	if err != nil {
		return true, err
	}
	return len(v.document.Accounts) > 0, nil
}

// List returns the accounts, sorted by name.
func (a *Accounts) List(ctx context.Context) ([]operator.Account, error) {
	v, err := a.reloadSnapshot(ctx)
	if err != nil {
		return nil, err
	}
	sessionCounts := make(map[string]int)
	for _, s := range v.sessions {
		isLocal := s.Key != "" // the session of a user of an external identity provider has no Key
		if s.valid(v, a.cfg.Clock(), a.cfg.Idle) && isLocal {
			sessionCounts[s.Name]++
		}
	}
	list := []operator.Account{}
	for _, name := range sortedKeys(v.document.Accounts) {
		stored := v.document.Accounts[name]
		list = append(list, operator.Account{Name: name, Role: stored.Role, Revision: stored.Revision, Sessions: sessionCounts[name]})
	}
	return list, nil
}

// Add creates an account.
func (a *Accounts) Add(ctx context.Context, by By, n operator.NewAccount) error {
	created, err := a.newAccount(ctx, n)
	if err != nil {
		return err
	}
	err = a.edit(ctx, by.auditRecord(operator.AddAccount, created.name), func(p accountsDocument) (accountsDocument, error) { return p.add(created.name, created.account) })
	return a.logChange(err, "an account was added", "account", created.name, "role", n.Role, "by", by.Name)
}

// namedAccount is an account with its name.
type namedAccount struct {
	name string
	account
}

// newAccount validates n and hashes its password. It does not store the account.
func (a *Accounts) newAccount(ctx context.Context, n operator.NewAccount) (created namedAccount, err error) {
	created.name, err = canonicalName(n.Name)
	if err != nil {
		return created, err
	}
	if created.name == "." || created.name == ".." {
		return created, badRequest("add a letter or a digit", "no address in a URL can end with the name "+created.name+", so nobody could remove the account")
	}
	if err := checkRole(n.Role); err != nil {
		return created, err
	}
	created.Role = n.Role
	created.Key = newSecret()[:keyLength]
	created.Password, err = a.hasher.hash(ctx, n.Password)
	return created, err
}

// keyLength is the length of account.Key. The key only distinguishes successive passwords of an account, and is not
// secret.
const keyLength = 10

// Change changes an account's role, its password, or both.
func (a *Accounts) Change(ctx context.Context, by By, name string, c operator.AccountChange) error {
	name, err := canonicalName(name)
	if err != nil {
		return err
	}
	if c.Role == "" && c.Password == "" {
		return badRequest("give a role, a password or both", "there is nothing to change")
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
		hash, err = a.hasher.hash(ctx, c.Password)
		if err != nil {
			return err
		}
		key = newSecret()[:keyLength]
		kind = operator.ChangePassword
	}
	err = a.edit(ctx, by.auditRecord(kind, name), func(p accountsDocument) (accountsDocument, error) {
		return p.change(name, c.Revision, c.Role, hash, key)
	})
	return a.logChange(err, "an account was changed", "account", name, "role", c.Role, "password", c.Password != "", "by", by.Name)
}

// SetPassword changes the caller's own password, after verifying the old password. This invalidates all of the user's
// sessions and tokens.
func (a *Accounts) SetPassword(ctx context.Context, by By, n operator.NewPassword) error {
	verified, err := a.verifyPassword(ctx, by.Name, n.Old, by.From)
	if err != nil {
		return err
	}
	return a.Change(ctx, by, by.Name, operator.AccountChange{Password: n.New, Revision: verified.Revision})
}

// Remove deletes an account, which invalidates its sessions and tokens. Unless revision is 0, it must match the
// account's current revision.
func (a *Accounts) Remove(ctx context.Context, by By, name string, revision uint64) error {
	name, err := canonicalName(name)
	if err != nil {
		return err
	}
	err = a.edit(ctx, by.auditRecord(operator.RemoveAccount, name), func(p accountsDocument) (accountsDocument, error) { return p.remove(name, revision) })
	return a.logChange(err, "an account was removed", "account", name, "by", by.Name)
}

// logChange logs a change if err is nil. It returns err.
func (a *Accounts) logChange(err error, message string, attrs ...any) error {
	if err == nil {
		a.cfg.Logger.Info(message, attrs...)
	}
	return err
}
