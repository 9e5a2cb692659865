package accounts

import (
	"context"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/server/audit"
	"github.com/qiao-tx/qiao/server/operator"
	"github.com/qiao-tx/qiao/storage"
	"github.com/qiao-tx/qiao/storage/memory"
)

// world is a test fixture that creates servers which share a store and a fake clock.
type world struct {
	*testing.T
	store *memory.Store
	now   time.Time
}

const (
	homeAddress, otherAddress = "10.0.0.7:4000", "10.0.0.8:4000"
	goodPassword              = "correct horse battery"
	otherPassword             = "another long password"
)

func newWorld(t *testing.T) *world {
	return &world{t, memory.New(), time.Date(2026, 12, 21, 8, 0, 0, 0, time.UTC)}
}

func (w *world) server(change ...func(*Config)) *Accounts {
	cfg := Config{
		Store: w.store, Logger: slog.New(slog.DiscardHandler), Idle: time.Hour, Longest: 12 * time.Hour,
		FirstToken: filepath.Join(w.TempDir(), "first"), Clock: func() time.Time { return w.now }, HashMemory: 8,
	}
	for _, c := range change {
		c(&cfg)
	}
	a := New(cfg)
	require.NoError(w, a.Begin(w.Context()))
	return a
}

// addAccounts adds an account for each name in roles. Each account has the password goodPassword.
func (w *world) addAccounts(a *Accounts, roles map[string]operator.Role) {
	for name, role := range roles {
		require.NoError(w, a.Add(w.Context(), By{"test", homeAddress}, operator.NewAccount{Name: name, Role: role, Password: goodPassword}))
	}
}

func (w *world) login(a *Accounts, name string) string {
	secret, err := a.Login(w.Context(), operator.Login{Name: name, Password: goodPassword}, homeAddress)
	require.NoError(w, err)
	return secret
}

// person logs in to the named account, and returns the authenticated user.
func (w *world) person(a *Accounts, name string) Person {
	p, err := a.Session(w.Context(), w.login(a, name), false)
	require.NoError(w, err)
	return p
}

// requireRefused checks that err is an API error with the given code, and that it has a remedy.
func requireRefused(t *testing.T, code string, err error) {
	t.Helper()
	var e *operator.Error
	require.ErrorAs(t, err, &e)
	require.Equal(t, code, e.Code, e.Message)
	require.NotEmpty(t, e.Remedy)
}

func TestFirstAccount(t *testing.T) {
	w := newWorld(t)
	one, two := w.server(), w.server()
	protected, err := one.Protected(t.Context())
	require.NoError(t, err)
	require.False(t, protected)
	read := func(a *Accounts) string {
		info, err := os.Stat(a.FirstToken())
		require.NoError(t, err)
		require.EqualValues(t, 0o600, info.Mode().Perm())
		text, err := os.ReadFile(a.FirstToken())
		require.NoError(t, err)
		return strings.TrimSpace(string(text))
	}
	token, file := read(one), one.FirstToken()
	first := operator.FirstAccount{Token: "guessed", Name: "Ann", Password: goodPassword}
	requireRefused(t, operator.CodeForbidden, one.AddFirst(t.Context(), first, homeAddress))
	first.Token = token
	requireRefused(t, operator.CodeForbidden, two.AddFirst(t.Context(), first, homeAddress))
	require.NoError(t, one.AddFirst(t.Context(), first, homeAddress))
	require.NoFileExists(t, file)
	require.Empty(t, one.FirstToken())
	requireRefused(t, operator.CodeRefused, one.AddFirst(t.Context(), first, homeAddress))
	first.Token, first.Name = read(two), "eve"
	requireRefused(t, operator.CodeRefused, two.AddFirst(t.Context(), first, homeAddress))

	who := w.person(two, "ann")
	require.True(t, who.Local())
	require.Equal(t, operator.Administer, who.Role)

	again := w.server()
	require.Empty(t, again.FirstToken())
	rescue := w.server(func(c *Config) { c.Recover = true })
	first.Token = read(rescue)
	require.NoError(t, rescue.AddFirst(t.Context(), first, homeAddress), "nobody knows a password any more")
	w.login(one, "eve")
}

// initiallyUnavailableStore is a store whose first few writes fail with ErrUnavailable.
type initiallyUnavailableStore struct {
	*memory.Store
	failuresLeft int
}

func (a *initiallyUnavailableStore) SwapNote(ctx context.Context, old string, n storage.Note) error {
	a.failuresLeft--
	if a.failuresLeft >= 0 {
		return storage.ErrUnavailable
	}
	return a.Store.SwapNote(ctx, old, n)
}

// A node that has just started may not be connected to its leader yet, so Begin must retry.
func TestTheFirstTokenWaitsForTheStore(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t)
		w.addAccounts(w.server(), map[string]operator.Role{"ann": operator.Administer})
		rescue := w.server(func(c *Config) { c.Recover, c.Store = true, &initiallyUnavailableStore{w.store, 3} })
		require.FileExists(t, rescue.FirstToken())
	})
}

// unreadableStore is a store whose reads fail after the first write of an account, a session or a token.
type unreadableStore struct {
	*memory.Store
	written bool
}

func (d *unreadableStore) SwapNote(ctx context.Context, old string, n storage.Note) error {
	d.written = d.written || n.Kind != storage.NoteAudit
	return d.Store.SwapNote(ctx, old, n)
}

func (d *unreadableStore) Notes(ctx context.Context, kind string) ([]storage.Note, error) {
	if d.written {
		return nil, storage.ErrUnavailable
	}
	return d.Store.Notes(ctx, kind)
}

// Once a change is written, the call must report success, even if the store fails immediately afterwards.
func TestAChangeThatWasMadeDoesNotFail(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t)
		store := &unreadableStore{Store: w.store}
		w.addAccounts(w.server(func(c *Config) { c.Store = store }), map[string]operator.Role{"ann": operator.Administer})
		store.written = false
		w.login(w.server(func(c *Config) { c.Store = store }), "ann")
	})
}

// A stored password hash must have the cost that OWASP recommends. So must the dummy hash that is checked for an
// unknown name.
func TestPasswordsAreHashed(t *testing.T) {
	w := newWorld(t)
	a := w.server(func(c *Config) { c.HashMemory = 0 })
	w.addAccounts(a, map[string]operator.Role{"ann": operator.Administer})
	w.login(a, "ann")
	v, err := a.reloadSnapshot(t.Context())
	require.NoError(t, err)
	const cost = "$argon2id$v=19$m=19456,t=2,p=1$"
	require.Contains(t, v.document.Accounts["ann"].Password, cost)
	require.Contains(t, a.hasher.dummyHash(), cost)
}

func TestSessions(t *testing.T) {
	w := newWorld(t)
	a, b := w.server(), w.server()
	w.addAccounts(a, map[string]operator.Role{"ann": operator.Administer, "bob": operator.Read})
	knows := func(s *Accounts, secret string, active bool) bool {
		p, err := s.Session(t.Context(), secret, active)
		if err != nil {
			requireRefused(t, operator.CodeLogin, err)
			return false
		}
		require.Equal(t, "bob", p.Name)
		return true
	}
	secret := w.login(a, "bob")
	require.True(t, knows(b, secret, false), "at another server at once")
	require.False(t, knows(b, secret+"x", false))
	for range 3 {
		w.now = w.now.Add(50 * time.Minute)
		require.True(t, knows(a, secret, true), "as long as it is used")
	}
	w.now = w.now.Add(50 * time.Minute)
	require.True(t, knows(b, secret, false), "a page that only looks")
	w.now = w.now.Add(11 * time.Minute)
	require.False(t, knows(a, secret, true), "unused for an hour")

	secret = w.login(a, "bob")
	for range 13 {
		w.now = w.now.Add(55 * time.Minute)
		require.True(t, knows(a, secret, true))
	}
	w.now = w.now.Add(10 * time.Minute)
	require.False(t, knows(a, secret, true), "after 12 hours")

	secret = w.login(a, "bob")
	require.True(t, knows(b, secret, false))
	require.NoError(t, a.Logout(t.Context(), secret))
	require.False(t, knows(a, secret, true))
	w.now = w.now.Add(maxSnapshotAge + 1)
	require.False(t, knows(b, secret, true), "a second later everywhere")

	first := w.login(a, "bob")
	for range maxSessions {
		w.now = w.now.Add(time.Second)
		w.login(a, "bob")
	}
	require.False(t, knows(a, first, true), "the oldest of too many")
	notes, err := w.store.Notes(t.Context(), storage.NoteSession)
	require.NoError(t, err)
	require.Len(t, notes, maxSessions)
	list, err := a.List(t.Context())
	require.NoError(t, err)
	require.Equal(t, maxSessions, list[1].Sessions)
}

// Changing a password invalidates all sessions and tokens that were created with the old password.
func TestChangedPassword(t *testing.T) {
	w := newWorld(t)
	a := w.server()
	w.addAccounts(a, map[string]operator.Role{"ann": operator.Administer, "bob": operator.Operate})
	secret := w.login(a, "bob")
	bob, err := a.Session(t.Context(), secret, true)
	require.NoError(t, err)
	token, err := a.MakeToken(t.Context(), bob, homeAddress, operator.NewToken{About: "a script"})
	require.NoError(t, err)
	requireRefused(t, operator.CodeLogin, a.SetPassword(t.Context(), By{"bob", homeAddress}, operator.NewPassword{Old: otherPassword, New: otherPassword}))
	requireRefused(t, operator.CodeBadRequest, a.SetPassword(t.Context(), By{"bob", homeAddress}, operator.NewPassword{Old: goodPassword, New: "short"}))
	_, err = a.Token(t.Context(), token.Secret)
	require.NoError(t, err)
	require.NoError(t, a.SetPassword(t.Context(), By{"bob", homeAddress}, operator.NewPassword{Old: goodPassword, New: otherPassword}))
	_, err = a.Token(t.Context(), token.Secret)
	requireRefused(t, operator.CodeLogin, err)
	_, err = a.Session(t.Context(), secret, true)
	requireRefused(t, operator.CodeLogin, err)
	_, err = a.Login(t.Context(), operator.Login{Name: "bob", Password: otherPassword}, homeAddress)
	require.NoError(t, err)
}

// A login or a password change that uses the old password, and races with a change of that password, must not give
// lasting access.
func TestAPasswordThatChangesMeanwhile(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t)
		a, b := w.server(), w.server()
		w.addAccounts(a, map[string]operator.Role{"ann": operator.Administer, "bob": operator.Operate})
		bob := w.person(a, "bob")
		for range cap(a.hasher.slots) {
			a.hasher.slots <- struct{}{}
		}
		secret := ""
		var login, change error
		go func() {
			secret, login = a.Login(t.Context(), operator.Login{Name: "bob", Password: goodPassword}, homeAddress)
		}()
		go func() {
			change = a.SetPassword(t.Context(), By{"bob", homeAddress}, operator.NewPassword{Old: goodPassword, New: goodPassword + "2"})
		}()
		synctest.Wait() // until both goroutines have read the stored password hash
		require.NoError(t, b.Change(t.Context(), By{"ann", homeAddress}, "bob", operator.AccountChange{Password: otherPassword}))
		w.now = w.now.Add(maxSnapshotAge + 1) // makes server a read the store again
		for range cap(a.hasher.slots) {
			<-a.hasher.slots
		}
		synctest.Wait()
		require.NoError(t, login)
		requireRefused(t, operator.CodeConflict, change)
		_, err := b.Session(t.Context(), secret, false)
		requireRefused(t, operator.CodeLogin, err)
		_, err = a.MakeToken(t.Context(), bob, homeAddress, operator.NewToken{About: "a longer life"})
		requireRefused(t, operator.CodeLogin, err)
		require.NoError(t, a.Remove(t.Context(), By{"ann", homeAddress}, "bob", 0))
		_, err = a.MakeToken(t.Context(), bob, homeAddress, operator.NewToken{About: "a longer life"})
		requireRefused(t, operator.CodeLogin, err)
	})
}

// The logins of an external user must not evict the sessions of a local account with the same name.
func TestTheSameNameElsewhere(t *testing.T) {
	w := newWorld(t)
	a := w.server(func(c *Config) { c.SignOn = true })
	w.addAccounts(a, map[string]operator.Role{"ann": operator.Administer})
	secret := w.login(a, "ann")
	for range maxSessions {
		w.now = w.now.Add(time.Second)
		_, err := a.LoginElsewhere(t.Context(), "ann", operator.Read)
		require.NoError(t, err)
	}
	_, err := a.Session(t.Context(), secret, false)
	require.NoError(t, err)
}

// A login that fails because the store is unavailable must not count towards the login rate limit.
func TestLoginsWithoutTheStoreAreNoGuesses(t *testing.T) {
	w := newWorld(t)
	store := &unreadableStore{Store: w.store}
	a := w.server(func(c *Config) { c.Store = store })
	w.addAccounts(w.server(), map[string]operator.Role{"ann": operator.Administer})
	store.written = true
	for range freeFailuresPerAddress + 1 {
		_, err := a.Login(t.Context(), operator.Login{Name: "ann", Password: goodPassword}, homeAddress)
		requireRefused(t, operator.CodeUnavailable, err)
	}
	store.written = false
	w.login(a, "ann")
}

// A client that guesses passwords has to wait. The account's owner, who uses another address, can still log in.
func TestGuessing(t *testing.T) {
	w := newWorld(t)
	a := w.server()
	w.addAccounts(a, map[string]operator.Role{"ann": operator.Administer})
	guess := func(name string) error {
		_, err := a.Login(t.Context(), operator.Login{Name: name, Password: otherPassword}, otherAddress)
		return err
	}
	for range freeFailuresPerAccount {
		requireRefused(t, operator.CodeLogin, guess("ann"))
	}
	requireRefused(t, operator.CodeTooMany, guess("ann"))
	w.login(a, "ann")
	w.now = w.now.Add(time.Second)
	requireRefused(t, operator.CodeLogin, guess("ann"))
	w.now = w.now.Add(time.Second)
	requireRefused(t, operator.CodeTooMany, guess("ann"))
	for i := range freeFailuresPerAddress - freeFailuresPerAccount - 1 {
		requireRefused(t, operator.CodeLogin, guess(fmt.Sprint("nobody", i)))
	}
	requireRefused(t, operator.CodeTooMany, guess("one more"))
	w.now = w.now.Add(failureTTL + 1)
	requireRefused(t, operator.CodeLogin, guess("ann"))

	for i := range maxCounters {
		require.NoError(t, a.limiter.begin(w.now, "x", fmt.Sprintf("[2001:db8:%x::1]:1", i)))
	}
	require.LessOrEqual(t, len(a.limiter.counters), maxCounters+1)
}

// Users may share an address, for example behind a proxy. Their successful logins must not keep that address's old
// failures from expiring.
func TestFailuresAreForgottenWherePeopleLogIn(t *testing.T) {
	w := newWorld(t)
	a := w.server()
	w.addAccounts(a, map[string]operator.Role{"ann": operator.Administer})
	mistype := func(name string) {
		_, err := a.Login(t.Context(), operator.Login{Name: name, Password: otherPassword}, homeAddress)
		requireRefused(t, operator.CodeLogin, err)
	}
	for i := range freeFailuresPerAddress - 1 {
		mistype(fmt.Sprint("nobody", i))
	}
	for range 3 {
		w.now = w.now.Add(failureTTL - time.Minute)
		w.login(a, "ann")
	}
	mistype("bob")
	w.login(a, "ann")
}

func TestTokens(t *testing.T) {
	w := newWorld(t)
	a := w.server(func(c *Config) { c.SignOn = true })
	w.addAccounts(a, map[string]operator.Role{"ann": operator.Administer, "bob": operator.Operate})
	ann, bob := w.person(a, "ann"), w.person(a, "bob")
	guest := Person{Name: "bob", Role: operator.Read} // an external user with the same name as a local account
	make := func(p Person, n operator.NewToken) operator.MadeToken {
		n.About = "a script"
		made, err := a.MakeToken(t.Context(), p, homeAddress, n)
		require.NoError(t, err)
		return made
	}
	for _, wrong := range []operator.NewToken{{}, {About: "x", Days: -1}, {About: "x", Days: 367}, {About: "x", Role: "root"}} {
		_, err := a.MakeToken(t.Context(), bob, homeAddress, wrong)
		requireRefused(t, operator.CodeBadRequest, err)
	}
	_, err := a.MakeToken(t.Context(), bob, homeAddress, operator.NewToken{About: "x", Role: operator.Administer})
	requireRefused(t, operator.CodeForbidden, err)

	acting := make(bob, operator.NewToken{Days: 2})
	reading := make(bob, operator.NewToken{Role: operator.Read})
	guests := make(guest, operator.NewToken{})
	who := func(m operator.MadeToken) operator.Role {
		p, err := a.Token(t.Context(), m.Secret)
		if err != nil {
			requireRefused(t, operator.CodeLogin, err)
		}
		return p.Role
	}
	require.Equal(t, []operator.Role{operator.Operate, operator.Read, operator.Read}, []operator.Role{who(acting), who(reading), who(guests)})
	count := func(p Person) int {
		list, err := a.Tokens(t.Context(), p)
		require.NoError(t, err)
		return len(list)
	}
	require.Equal(t, []int{3, 2, 1}, []int{count(ann), count(bob), count(guest)})
	requireRefused(t, operator.CodeNotFound, a.RemoveToken(t.Context(), guest, homeAddress, acting.ID))
	script, err := a.Token(t.Context(), reading.Secret)
	require.NoError(t, err)
	require.Equal(t, 1, count(script))
	requireRefused(t, operator.CodeNotFound, a.RemoveToken(t.Context(), script, homeAddress, acting.ID))
	_, err = w.server().Token(t.Context(), guests.Secret)
	requireRefused(t, operator.CodeLogin, err) // a server without SignOn rejects an external user's token
	require.NoError(t, a.Change(t.Context(), By{"ann", homeAddress}, "bob", operator.AccountChange{Role: operator.Read}))
	require.Equal(t, operator.Read, who(acting), "no more than its person")
	w.now = w.now.AddDate(0, 0, 2)
	require.Empty(t, who(acting), "it has ended")
	require.NoError(t, a.RemoveToken(t.Context(), ann, homeAddress, guests.ID))
	require.Empty(t, who(guests))
	require.NoError(t, a.Remove(t.Context(), By{"ann", homeAddress}, "bob", 0))
	w.addAccounts(a, map[string]operator.Role{"bob": operator.Operate})
	require.Empty(t, who(reading), "it was another Bob's")
}

func TestChangesOfAccounts(t *testing.T) {
	w := newWorld(t)
	a, b := w.server(), w.server()
	w.addAccounts(a, map[string]operator.Role{"ann": operator.Administer})
	add := func(n operator.NewAccount) error { return a.Add(t.Context(), By{"ann", homeAddress}, n) }
	requireRefused(t, operator.CodeConflict, add(operator.NewAccount{Name: "ANN", Role: operator.Read, Password: goodPassword}))
	requireRefused(t, operator.CodeBadRequest, add(operator.NewAccount{Name: "bob", Role: "boss", Password: goodPassword}))
	requireRefused(t, operator.CodeBadRequest, add(operator.NewAccount{Name: "bob", Role: operator.Read, Password: "short"}))
	for _, name := range []string{"", "a b", "a\x1b[1m", strings.Repeat("a", 65)} {
		requireRefused(t, operator.CodeBadRequest, add(operator.NewAccount{Name: name, Role: operator.Read, Password: goodPassword}))
	}
	requireRefused(t, operator.CodeRefused, a.Change(t.Context(), By{"ann", homeAddress}, "ann", operator.AccountChange{Role: operator.Read}))
	requireRefused(t, operator.CodeRefused, a.Remove(t.Context(), By{"ann", homeAddress}, "ann", 0))
	requireRefused(t, operator.CodeNotFound, a.Remove(t.Context(), By{"ann", homeAddress}, "zoe", 0))
	requireRefused(t, operator.CodeBadRequest, a.Change(t.Context(), By{"ann", homeAddress}, "ann", operator.AccountChange{}))

	w.addAccounts(a, map[string]operator.Role{"王伟": operator.Administer})
	require.NoError(t, a.Change(t.Context(), By{"ann", homeAddress}, "王伟", operator.AccountChange{Role: operator.Operate, Revision: 1}))
	requireRefused(t, operator.CodeConflict, b.Change(t.Context(), By{"ann", homeAddress}, "王伟", operator.AccountChange{Role: operator.Read, Revision: 1}))

	// Two administrators demote each other at the same time. One of them must remain an administrator.
	require.NoError(t, a.Change(t.Context(), By{"ann", homeAddress}, "王伟", operator.AccountChange{Role: operator.Administer}))
	outcomes := make(chan error, 2)
	go func() {
		outcomes <- a.Change(t.Context(), By{"ann", homeAddress}, "王伟", operator.AccountChange{Role: operator.Read})
	}()
	go func() {
		outcomes <- b.Change(t.Context(), By{"王伟", homeAddress}, "ann", operator.AccountChange{Role: operator.Read})
	}()
	first, second := <-outcomes, <-outcomes
	if first == nil {
		first, second = second, first
	}
	require.NoError(t, second)
	requireRefused(t, operator.CodeRefused, first)
}

// auditFailingStore is a store that rejects new audit records while fails is true.
type auditFailingStore struct {
	*memory.Store
	fails bool
}

func (f *auditFailingStore) SwapNote(ctx context.Context, old string, n storage.Note) error {
	if f.fails && n.Kind == storage.NoteAudit && f.Note(n.Kind, n.Key) == "" {
		return storage.ErrUnavailable
	}
	return f.Store.SwapNote(ctx, old, n)
}

// The audit log records every change with its author, and without any secret. This holds even if the server dies
// immediately after a change.
func TestChangesAreOnRecord(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t)
		store := &auditFailingStore{Store: w.store}
		a := w.server(func(c *Config) { c.Store = store })
		ann := By{"ann", homeAddress}
		token, err := os.ReadFile(a.FirstToken())
		require.NoError(t, err)
		require.NoError(t, a.AddFirst(t.Context(), operator.FirstAccount{Token: strings.TrimSpace(string(token)), Name: "ann", Password: goodPassword}, homeAddress))
		require.NoError(t, a.Add(t.Context(), ann, operator.NewAccount{Name: "bob", Role: operator.Read, Password: goodPassword}))
		require.NoError(t, a.Change(t.Context(), ann, "bob", operator.AccountChange{Role: operator.Operate}))
		made, err := a.MakeToken(t.Context(), w.person(a, "bob"), otherAddress, operator.NewToken{About: "nightly report", Role: operator.Read})
		require.NoError(t, err)
		require.NoError(t, a.EndToken(t.Context(), made.Secret, otherAddress))
		require.NoError(t, a.SetPassword(t.Context(), By{"bob", otherAddress}, operator.NewPassword{Old: goodPassword, New: otherPassword}))
		requireRefused(t, operator.CodeRefused, a.Remove(t.Context(), ann, "ann", 0))
		store.fails = true
		require.NoError(t, a.Remove(t.Context(), ann, "bob", 0))
		store.fails = false
		w.server()

		records, err := audit.List(t.Context(), store, "")
		require.NoError(t, err)
		var got []string
		for _, r := range records {
			require.Equal(t, w.now, r.At)
			got = append(got, fmt.Sprint(r.Who, " ", r.From, " ", r.Kind, " ", r.Account, " ", r.Before, ">", r.After, " ", r.Reason))
		}
		require.ElementsMatch(t, []string{
			"ann 10.0.0.7:4000 add-account ann >administer ", "ann 10.0.0.7:4000 add-account bob >read ",
			"ann 10.0.0.7:4000 change-role bob read>operate ", "bob 10.0.0.8:4000 change-password bob operate>operate ",
			"bob 10.0.0.8:4000 add-token bob >read nightly report", "bob 10.0.0.8:4000 remove-token bob read> nightly report",
			"ann 10.0.0.7:4000 remove-account bob operate> ",
		}, got)
		notes, err := store.Notes(t.Context(), storage.NoteAudit)
		require.NoError(t, err)
		text := fmt.Sprint(notes)
		for _, secret := range []string{goodPassword, otherPassword, made.Secret, digest(made.Secret), "argon2"} {
			require.NotContains(t, text, secret)
		}
	})
}

// leaderChangingStore simulates a cluster whose leader changes after each new write. The write succeeds, but its reply
// is lost.
type leaderChangingStore struct {
	*memory.Store
	seenWrites       map[string]bool
	disconnectCaller func()
}

func (r *leaderChangingStore) SwapNote(ctx context.Context, old string, n storage.Note) error {
	if ctx.Err() != nil {
		return ctx.Err()
	}
	err := r.Store.SwapNote(ctx, old, n)
	if text := n.Key + n.Value; !r.seenWrites[text] {
		r.seenWrites[text] = true
		r.disconnectCaller()
		return storage.ErrUnknown
	}
	return err
}

// A change is made and audited even if the leader changes during the write and the caller disconnects.
func TestChangesAreOnRecordWhoeverLeads(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t)
		w.addAccounts(w.server(), map[string]operator.Role{"ann": operator.Administer, "bob": operator.Read})
		store := &leaderChangingStore{w.store, make(map[string]bool), func() {}}
		a := w.server(func(c *Config) { c.Store = store })
		var ctx context.Context
		ctx, store.disconnectCaller = context.WithCancel(t.Context())
		require.NoError(t, a.Change(ctx, By{"ann", homeAddress}, "bob", operator.AccountChange{Role: operator.Operate}))
		require.Error(t, ctx.Err())
		records, err := audit.List(t.Context(), w.store, "")
		require.NoError(t, err)
		require.Len(t, records, 3)
	})
}
