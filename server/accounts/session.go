package accounts

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	"github.com/qiao-tx/qiao/internal/sleep"
	"github.com/qiao-tx/qiao/server/operator"
	"github.com/qiao-tx/qiao/storage"
)

// Person is the authenticated user who makes a request.
type Person struct {
	Name string
	Role operator.Role
	// Token is true if the user authenticated with an access token instead of a session.
	Token bool
	// key is the account's Key at the time of authentication. An account gets a new
	// random Key with each new password, so comparing keys detects a change of
	// password. key is empty for a user of an external identity provider.
	key string
}

// Local reports whether the user has a local account, as opposed to an identity at an external provider.
func (p Person) Local() bool { return p.key != "" }

// session is the stored form of a login session. It is kept in a note, a small
// key-value record in the coordinator's store. The note's key is the digest of the
// session's secret.
type session struct {
	Name string `json:"name"`
	// Key is the account's Key at login. For a user of an external identity provider, Key is empty and Role is set
	// instead.
	Key  string        `json:"key,omitempty"`
	Role operator.Role `json:"role,omitempty"`
	// Ends is the time at which the session expires, and Used is the time of its last recorded activity, both in Unix
	// seconds.
	Ends int64 `json:"ends"`
	Used int64 `json:"used"`
}

// maxSessions is the maximum number of sessions per user. Beyond it, the least recently used session is removed.
const maxSessions = 20

// person returns the user to whom a session or token with the given fields belongs. It returns false if the account has
// since been removed or its password has changed. An empty key means an external user, who has no account to check.
func (v *snapshot) person(name, key string, role operator.Role) (Person, bool) {
	if key == "" {
		return Person{Name: name, Role: role}, true
	}
	a, exists := v.document.Accounts[name]
	if !exists || a.Key != key {
		return Person{}, false
	}
	// A local session has no role of its own, and so takes the account's current role.
	if role == "" || !a.Role.Includes(role) {
		role = a.Role // a token never has a higher role than its owner
	}
	return Person{Name: name, Role: role, key: key}, true
}

// valid reports whether the session's user still exists with the same password, and the session has reached neither its
// maximum lifetime nor its idle timeout.
func (s session) valid(v *snapshot, now time.Time, idle time.Duration) bool {
	_, userExists := v.person(s.Name, s.Key, s.Role)
	return userExists && now.Unix() < s.Ends && now.Unix() < s.Used+int64(idle.Seconds())
}

var (
	errSessionEnded = &operator.Error{Code: operator.CodeLogin, Message: "the session has ended", Remedy: "log in again"}
	errInvalidToken = &operator.Error{
		Code: operator.CodeLogin, Message: "the access token is unknown or has ended, or its person's password was changed",
		Remedy: "make another one at the console, or with qiao login",
	}
	errWrongCredentials = &operator.Error{Code: operator.CodeLogin, Message: "the name or the password is wrong", Remedy: "try again; an administrator can set another password"}
)

// Login verifies a name and password, opens a session, and returns the session's secret. from is the client's address.
func (a *Accounts) Login(ctx context.Context, l operator.Login, from string) (secret string, err error) {
	verified, err := a.verifyPassword(ctx, l.Name, l.Password, from)
	if err != nil {
		return "", err
	}
	return a.openSession(ctx, session{Name: verified.name, Key: verified.Key})
}

// LoginElsewhere opens a session for a user whom an external identity provider has authenticated, and returns the
// session's secret.
func (a *Accounts) LoginElsewhere(ctx context.Context, name string, role operator.Role) (secret string, err error) {
	return a.openSession(ctx, session{Name: name, Role: role})
}

// verifyPassword verifies a name and password, subject to the login rate limit, and returns the account. The account
// may have been modified by the time it returns.
func (a *Accounts) verifyPassword(ctx context.Context, name, password, from string) (user namedAccount, err error) {
	user.name, err = canonicalName(name)
	if err != nil {
		user.name = "" // no account has an invalid name
	}
	if err := a.limiter.begin(a.cfg.Clock(), user.name, from); err != nil {
		return user, err
	}
	v, err := a.reloadSnapshot(ctx)
	if err != nil {
		a.limiter.cancelAttempt(user.name, from) // the password was not checked
		return user, err
	}
	stored, exists := v.document.Accounts[user.name]
	passwordMatches, err := a.hasher.matches(ctx, cmp.Or(stored.Password, a.hasher.dummyHash()), password)
	if err != nil {
		return user, err
	}
	if !passwordMatches || !exists {
		a.cfg.Logger.Warn("a login failed", "account", user.name, "from", from)
		return user, errWrongCredentials
	}
	a.limiter.succeeded(user.name, from)
	user.account = stored
	return user, nil
}

// openSession stores a new session and returns its secret. It first deletes expired sessions and tokens.
func (a *Accounts) openSession(ctx context.Context, s session) (secret string, err error) {
	v, err := a.recentSnapshot(ctx)
	if err != nil {
		return "", err
	}
	now := a.cfg.Clock()
	for _, key := range sessionsToEvict(v, &s, now, a.cfg.Idle) {
		if err := a.deleteIfUnchanged(ctx, v, storage.NoteSession, key); err != nil {
			return "", err
		}
	}
	for key, t := range v.tokens {
		if !t.valid(v, now) {
			if err := a.deleteIfUnchanged(ctx, v, storage.NoteToken, key); err != nil {
				return "", err
			}
		}
	}
	secret = newSecret()
	s.Used = now.Unix()
	s.Ends = now.Add(a.cfg.Longest).Unix()
	if err := a.swap(ctx, storage.NoteSession, digest(secret), "" /* old */, s); err != nil {
		return "", unavailable(err)
	}
	a.invalidateCache()
	return secret, nil
}

// sessionsToEvict returns the keys of the sessions to delete before next is opened. These are all invalid sessions, and as many
// of the same user's least recently used sessions as is necessary to stay within maxSessions.
func sessionsToEvict(v *snapshot, next *session, now time.Time, idle time.Duration) (evicted []string) {
	var sameUser []string
	for _, key := range sortedKeys(v.sessions) {
		s := v.sessions[key]
		switch {
		case !s.valid(v, now, idle):
			evicted = append(evicted, key)
		case s.Name == next.Name && s.Key == next.Key:
			sameUser = append(sameUser, key)
		}
	}
	slices.SortStableFunc(sameUser, func(a, b string) int { return cmp.Compare(v.sessions[a].Used, v.sessions[b].Used) })
	excess := max(0, len(sameUser)+1-maxSessions) // the 1 stands for next
	return append(evicted, sameUser[:excess]...)
}

// deleteIfUnchanged deletes a session or token if it is unchanged since the snapshot
// v. If it has been deleted or renewed in the meantime, the compare-and-swap fails
// with storage.ErrMoved, which is ignored.
func (a *Accounts) deleteIfUnchanged(ctx context.Context, v *snapshot, kind, key string) error {
	if err := a.swap(ctx, kind, key, v.rawNotes[key], nil /* value */); err != nil && !errors.Is(err, storage.ErrMoved) {
		return unavailable(err)
	}
	return nil
}

// Session returns the user of the session with the given secret. If active is true, the request counts as user activity
// and postpones the session's idle timeout.
func (a *Accounts) Session(ctx context.Context, secret string, active bool) (Person, error) {
	key := digest(secret)
	v, err := a.awaitSnapshot(ctx, func(v *snapshot) bool {
		_, found := v.sessions[key]
		return found
	})
	if err != nil {
		return Person{}, err
	}
	s, found := v.sessions[key]
	now := a.cfg.Clock()
	if !found || !s.valid(v, now, a.cfg.Idle) {
		return Person{}, errSessionEnded
	}
	if isExternal := s.Key == ""; isExternal && !a.cfg.SignOn {
		return Person{}, errSessionEnded
	}

	// Store the activity only after a tenth of the idle timeout has passed, so that most requests need no write.
	renewAfterSeconds := int64(a.cfg.Idle.Seconds()) / 10
	if active && now.Unix()-s.Used > renewAfterSeconds {
		s.Used = now.Unix()
		a.renew(ctx, v, key, s)
	}
	p, _ := v.person(s.Name, s.Key, s.Role)
	return p, nil
}

// renew stores a session's new activity time. A failure is only logged, because the next request tries again.
func (a *Accounts) renew(ctx context.Context, v *snapshot, key string, s session) {
	err := a.swap(ctx, storage.NoteSession, key, v.rawNotes[key], s)
	if err != nil && !errors.Is(err, storage.ErrMoved) {
		a.cfg.Logger.Warn("a session could not be renewed", "account", s.Name, "error", err)
	}
	a.invalidateCache()
}

// awaitSnapshot returns a snapshot that satisfies has, if it can get one. Another server may have created a session or
// token a moment ago, so a miss in the cached snapshot makes it read the store again. If Config.Lags is set, it keeps
// polling for up to maxFollowerLag. In the end it returns the last snapshot even if has is false.
func (a *Accounts) awaitSnapshot(ctx context.Context, has func(*snapshot) bool) (*snapshot, error) {
	began := a.cfg.Clock()
	v, err := a.recentSnapshot(ctx)
	if err != nil {
		return nil, err
	}
	if has(v) {
		return v, nil
	}

	v, err = a.snapshotAfter(ctx, began)
	if err != nil {
		return nil, err
	}
	if !a.cfg.Lags {
		return v, nil
	}

	deadline := time.Now().Add(maxFollowerLag)
	for !has(v) && time.Now().Before(deadline) {
		if sleep.For(ctx, retryDelay) != nil {
			return nil, ctx.Err()
		}
		v, err = a.reloadSnapshot(ctx)
		if err != nil {
			return nil, err
		}
	}
	return v, nil
}

// Logout ends the session with the given secret.
func (a *Accounts) Logout(ctx context.Context, secret string) error {
	return a.revoke(ctx, storage.NoteSession, digest(secret))
}

// revoke deletes a session or token. It repeats until the note is gone, so that a concurrent renewal cannot keep a
// session alive.
func (a *Accounts) revoke(ctx context.Context, kind, key string) error {
	for {
		v, err := a.reloadSnapshot(ctx)
		if err != nil {
			return err
		}
		if v.rawNotes[key] == "" {
			return nil // the note is gone
		}
		if err := a.deleteIfUnchanged(ctx, v, kind, key); err != nil {
			return err
		}
	}
}

func sortedKeys[T any](all map[string]T) []string { return slices.Sorted(maps.Keys(all)) }
