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

// Person is who makes a request.
type Person struct {
	Name string
	Role operator.Role
	// Token: an access token says so, and not a session.
	Token bool
	// key is that of the person's account as it was when the person was recognized; see session.
	key string
}

// Local reports whether the person has an account here.
func (p Person) Local() bool { return p.key != "" }

// session is what the store keeps of one, under the digest of its secret.
type session struct {
	Name string `json:"name"`
	// Key is that of the person's account; it is empty, and Role is set, for who has logged in elsewhere.
	Key  string        `json:"key,omitempty"`
	Role operator.Role `json:"role,omitempty"`
	// Ends and Used are in seconds since 1970.
	Ends int64 `json:"ends"`
	Used int64 `json:"used"`
}

// maxSessions is how many a person has at most; the longest unused ends first.
const maxSessions = 20

// person is whose a session or token is, if the account is still as it was.
func (v *view) person(name, key string, role operator.Role) (Person, bool) {
	if key == "" {
		return Person{Name: name, Role: role}, true
	}
	a, there := v.people.Accounts[name]
	if !there || a.Key != key {
		return Person{}, false
	}
	if role == "" || !a.Role.Includes(role) {
		role = a.Role // a token has at most what its person has
	}
	return Person{Name: name, Role: role, key: key}, true
}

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

// Login opens a session and returns its secret.
func (a *Accounts) Login(ctx context.Context, l operator.Login, from string) (secret string, err error) {
	known, err := a.check(ctx, l.Name, l.Password, from)
	if err != nil {
		return "", err
	}
	return a.open(ctx, session{Name: known.name, Key: known.Key})
}

// LoginElsewhere opens a session for somebody whom a provider knows.
func (a *Accounts) LoginElsewhere(ctx context.Context, name string, role operator.Role) (secret string, err error) {
	return a.open(ctx, session{Name: name, Role: role})
}

// check reports whose name and password these are. The account may have changed when it answers.
func (a *Accounts) check(ctx context.Context, name, password, from string) (known named, err error) {
	known.name, err = nameOf(name)
	if err != nil {
		known.name = "" // nobody has it
	}
	if err := a.guesses.begin(a.cfg.Clock(), known.name, from); err != nil {
		return known, err
	}
	v, err := a.latest(ctx)
	if err != nil {
		a.guesses.cancelAttempt(known.name, from) // nobody has looked at the password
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

// open writes a new session, after it has removed those that are over.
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
	s.Used, s.Ends = now.Unix(), now.Add(a.cfg.Longest).Unix()
	if err := a.swap(ctx, storage.NoteSession, digest(secret), "", s); err != nil {
		return "", unavailable(err)
	}
	a.forget()
	return secret, nil
}

// overdue lists the sessions that are over, and the longest unused ones of the person who opens another one and has too many.
func overdue(v *view, next *session, now time.Time, idle time.Duration) (gone []string) {
	var own []string
	for _, key := range sorted(v.sessions) {
		switch s := v.sessions[key]; {
		case !s.valid(v, now, idle):
			gone = append(gone, key)
		case s.Name == next.Name && s.Key == next.Key:
			own = append(own, key)
		}
	}
	slices.SortStableFunc(own, func(a, b string) int { return cmp.Compare(v.sessions[a].Used, v.sessions[b].Used) })
	return append(gone, own[:max(0, len(own)-maxSessions+1)]...)
}

// end removes a session or token as it was seen. It is no error if somebody else has done so, or
// has renewed it meanwhile.
func (a *Accounts) end(ctx context.Context, v *view, kind, key string) error {
	if err := a.swap(ctx, kind, key, v.texts[key], nil); err != nil && !errors.Is(err, storage.ErrMoved) {
		return unavailable(err)
	}
	return nil
}

// Session reports whose session a secret opens. With active the person has just done something, which keeps the session
// from ending.
func (a *Accounts) Session(ctx context.Context, secret string, active bool) (Person, error) {
	key := digest(secret)
	v, err := a.viewWith(ctx, func(v *view) bool { _, there := v.sessions[key]; return there })
	if err != nil {
		return Person{}, err
	}
	s, there := v.sessions[key]
	now := a.cfg.Clock()
	if !there || !s.valid(v, now, a.cfg.Idle) || s.Key == "" && !a.cfg.SignOn {
		return Person{}, errEnded
	}
	if active && now.Unix()-s.Used > int64(a.cfg.Idle.Seconds())/10 {
		s.Used = now.Unix()
		a.renew(ctx, v, key, s)
	}
	p, _ := v.person(s.Name, s.Key, s.Role)
	return p, nil
}

// renew writes that a session is used. If it cannot, the next request tries again.
func (a *Accounts) renew(ctx context.Context, v *view, key string, s session) {
	err := a.swap(ctx, storage.NoteSession, key, v.texts[key], s)
	if err != nil && !errors.Is(err, storage.ErrMoved) {
		a.cfg.Logger.Warn("a session could not be renewed", "account", s.Name, "error", err)
	}
	a.forget()
}

// viewWith returns a view that has what is asked for, unless there is no such thing: another
// server may have written it a moment ago.
func (a *Accounts) viewWith(ctx context.Context, has func(*view) bool) (*view, error) {
	began := a.cfg.Clock()
	v, err := a.recent(ctx)
	if err == nil && !has(v) {
		v, err = a.viewAfter(ctx, began)
	}
	for end := time.Now().Add(lag); err == nil && !has(v) && a.cfg.Lags && time.Now().Before(end); {
		if sleep.For(ctx, lagStep) != nil {
			return nil, ctx.Err()
		}
		v, err = a.latest(ctx)
	}
	return v, err
}

// Logout ends the session that a secret opens.
func (a *Accounts) Logout(ctx context.Context, secret string) error {
	return a.revoke(ctx, storage.NoteSession, digest(secret))
}

// revoke removes a session or token, also one that is renewed at the same moment.
func (a *Accounts) revoke(ctx context.Context, kind, key string) error {
	for {
		v, err := a.latest(ctx)
		if err != nil || v.texts[key] == "" {
			return err
		}
		if err := a.end(ctx, v, kind, key); err != nil {
			return err
		}
	}
}

func sorted[T any](all map[string]T) []string { return slices.Sorted(maps.Keys(all)) }
