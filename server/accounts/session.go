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
	// key is the account's Key at the time of authentication. It is empty for a user of an external identity provider.
	key string
}

// Local reports whether the user has a local account, as opposed to an identity at an external provider.
func (p Person) Local() bool { return p.key != "" }

// session is the stored form of a login session. Its note is keyed by the digest of the session's secret.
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
func (v *view) person(name, key string, role operator.Role) (Person, bool) {
	if key == "" {
		return Person{Name: name, Role: role}, true
	}
	a, there := v.people.Accounts[name]
	if !there || a.Key != key {
		return Person{}, false
	}
	if role == "" || !a.Role.Includes(role) {
		role = a.Role // a token never has a higher role than its owner
	}
	return Person{Name: name, Role: role, key: key}, true
}

// valid reports whether the session's user still exists with the same password, and the session has reached neither its
// maximum lifetime nor its idle timeout.
func (s session) valid(v *view, now time.Time, idle time.Duration) bool {
	_, there := v.person(s.Name, s.Key, s.Role)
	return there && now.Unix() < s.Ends && now.Unix() < s.Used+int64(idle.Seconds())
}

var (
	errEnded = &operator.Error{Code: operator.CodeLogin, Message: "the session has ended", Remedy: "log in again"}
	errToken = &operator.Error{
		Code: operator.CodeLogin, Message: "the access token is unknown or has ended, or its person's password was changed",
		Remedy: "make another one at the console, or with qiao login",
	}
	errWrong = &operator.Error{Code: operator.CodeLogin, Message: "the name or the password is wrong", Remedy: "try again; an administrator can set another password"}
)

// Login verifies a name and password, opens a session, and returns the session's secret. from is the client's address.
func (a *Accounts) Login(ctx context.Context, l operator.Login, from string) (secret string, err error) {
	known, err := a.check(ctx, l.Name, l.Password, from)
	if err != nil {
		return "", err
	}
	return a.open(ctx, session{Name: known.name, Key: known.Key})
}

// LoginElsewhere opens a session for a user whom an external identity provider has authenticated, and returns the
// session's secret.
func (a *Accounts) LoginElsewhere(ctx context.Context, name string, role operator.Role) (secret string, err error) {
	return a.open(ctx, session{Name: name, Role: role})
}

// verifyPassword verifies a name and password, subject to the login rate limit, and returns the account. The account
// may have been modified by the time it returns.
func (a *Accounts) check(ctx context.Context, name, password, from string) (known named, err error) {
	known.name, err = nameOf(name)
	if err != nil {
		known.name = "" // no account has an invalid name
	}
	if err := a.guesses.begin(a.cfg.Clock(), known.name, from); err != nil {
		return known, err
	}
	v, err := a.latest(ctx)
	if err != nil {
		a.guesses.cancelAttempt(known.name, from) // the password was not checked
		return known, err
	}
	of, there := v.people.Accounts[known.name]
	right, err := a.hashing.matches(ctx, cmp.Or(of.Password, a.hashing.dummyHash()), password)
	if err != nil {
		return known, err
	}
	if !right || !there {
		a.cfg.Logger.Warn("a login failed", "account", known.name, "from", from)
		return known, errWrong
	}
	a.guesses.succeeded(known.name, from)
	known.account = of
	return known, nil
}

// open stores a new session and returns its secret. It first deletes expired sessions and tokens.
func (a *Accounts) open(ctx context.Context, s session) (secret string, err error) {
	v, err := a.recent(ctx)
	if err != nil {
		return "", err
	}
	now := a.cfg.Clock()
	for _, key := range overdue(v, &s, now, a.cfg.Idle) {
		if err := a.end(ctx, v, storage.NoteSession, key); err != nil {
			return "", err
		}
	}
	for key, t := range v.tokens {
		if !t.valid(v, now) {
			if err := a.end(ctx, v, storage.NoteToken, key); err != nil {
				return "", err
			}
		}
	}
	secret = newSecret()
	s.Used = now.Unix()
	s.Ends = now.Add(a.cfg.Longest).Unix()
	if err := a.swap(ctx, storage.NoteSession, digest(secret), "", s); err != nil {
		return "", unavailable(err)
	}
	a.forget()
	return secret, nil
}

// overdue returns the keys of the sessions to delete before next is opened. These are all invalid sessions, and as many
// of the same user's least recently used sessions as is necessary to stay within maxSessions.
func overdue(v *view, next *session, now time.Time, idle time.Duration) (gone []string) {
	var own []string
	for _, key := range sorted(v.sessions) {
		s := v.sessions[key]
		switch {
		case !s.valid(v, now, idle):
			gone = append(gone, key)
		case s.Name == next.Name && s.Key == next.Key:
			own = append(own, key)
		}
	}
	slices.SortStableFunc(own, func(a, b string) int { return cmp.Compare(v.sessions[a].Used, v.sessions[b].Used) })
	excess := max(0, len(own)+1-maxSessions) // the 1 stands for next
	return append(gone, own[:excess]...)
}

// end deletes a session or token if it is unchanged since the snapshot v. It is not an error if it has been deleted or
// renewed in the meantime.
func (a *Accounts) end(ctx context.Context, v *view, kind, key string) error {
	if err := a.swap(ctx, kind, key, v.texts[key], nil); err != nil && !errors.Is(err, storage.ErrMoved) {
		return unavailable(err)
	}
	return nil
}

// Session returns the user of the session with the given secret. If active is true, the request counts as user activity
// and postpones the session's idle timeout.
func (a *Accounts) Session(ctx context.Context, secret string, active bool) (Person, error) {
	key := digest(secret)
	v, err := a.viewWith(ctx, func(v *view) bool {
		_, found := v.sessions[key]
		return found
	})
	if err != nil {
		return Person{}, err
	}
	s, found := v.sessions[key]
	now := a.cfg.Clock()
	if !found || !s.valid(v, now, a.cfg.Idle) {
		return Person{}, errEnded
	}
	if isExternal := s.Key == ""; isExternal && !a.cfg.SignOn {
		return Person{}, errEnded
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
func (a *Accounts) renew(ctx context.Context, v *view, key string, s session) {
	err := a.swap(ctx, storage.NoteSession, key, v.texts[key], s)
	if err != nil && !errors.Is(err, storage.ErrMoved) {
		a.cfg.Logger.Warn("a session could not be renewed", "account", s.Name, "error", err)
	}
	a.forget()
}

// awaitSnapshot returns a snapshot that satisfies has, if it can get one. Another server may have created a session or
// token a moment ago, so a miss in the cached snapshot makes it read the store again. If Config.Lags is set, it keeps
// polling for up to maxFollowerLag. In the end it returns the last snapshot even if has is false.
func (a *Accounts) viewWith(ctx context.Context, has func(*view) bool) (*view, error) {
	began := a.cfg.Clock()
	v, err := a.recent(ctx)
	if err != nil {
		return nil, err
	}
	if has(v) {
		return v, nil
	}

	v, err = a.viewAfter(ctx, began)
	if err != nil {
		return nil, err
	}
	if !a.cfg.Lags {
		return v, nil
	}

	deadline := time.Now().Add(lag)
	for !has(v) && time.Now().Before(deadline) {
		if sleep.For(ctx, lagStep) != nil {
			return nil, ctx.Err()
		}
		v, err = a.latest(ctx)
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
		v, err := a.latest(ctx)
		if err != nil {
			return err
		}
		if v.texts[key] == "" {
			return nil // the note is gone
		}
		if err := a.end(ctx, v, kind, key); err != nil {
			return err
		}
	}
}

func sorted[T any](all map[string]T) []string { return slices.Sorted(maps.Keys(all)) }
