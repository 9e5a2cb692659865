package accounts

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/qiao-tx/qiao/server/operator"
	"github.com/qiao-tx/qiao/storage"
)

// token is the stored form of an access token, the credential that commands and
// scripts use. It is kept in a note, a small key-value record in the coordinator's
// store. The note's key is the digest of the token's secret.
//
// Name is the owner's name. Key is a copy of the random value that the owner's
// account gets with each new password, so a change of password invalidates the
// token. Key is empty for a user of an external identity provider. Made and Ends are
// in Unix seconds.
type token struct {
	Name  string        `json:"name"`
	Key   string        `json:"key,omitempty"`
	Role  operator.Role `json:"role"`
	About string        `json:"about"`
	Made  int64         `json:"made"`
	Ends  int64         `json:"ends"`
}

const (
	// tokenPrefix starts every token, so that secret scanners can recognize leaked tokens.
	tokenPrefix = "qiao_"
	// idLength is the number of leading characters of the digest that form a token's public id.
	idLength = 12

	// The default and the maximum lifetime of a token.
	defaultTokenDays = 90
	maxTokenDays     = 366

	maxTokens     = 50  // per user
	maxAboutBytes = 200 // limits the description in token.About
)

// valid reports whether the token's owner still exists with the same password, and the token has not expired.
func (t token) valid(v *snapshot, now time.Time) bool {
	_, ownerExists := v.person(t.Name, t.Key, t.Role)
	return ownerExists && now.Unix() < t.Ends
}

// toAPI converts the token stored under key to its API representation.
func (t token) toAPI(key string) operator.Token {
	return operator.Token{ID: key[:idLength], About: t.About, Name: t.Name, Role: t.Role, Made: time.Unix(t.Made, 0).UTC(), Ends: time.Unix(t.Ends, 0).UTC()}
}

// Token returns the user who owns the access token with the given secret.
func (a *Accounts) Token(ctx context.Context, secret string) (Person, error) {
	key := digest(secret)
	v, err := a.awaitSnapshot(ctx, func(v *snapshot) bool {
		_, found := v.tokens[key]
		return found
	})
	if err != nil {
		return Person{}, err
	}
	t, found := v.tokens[key]
	if !found || !t.valid(v, a.cfg.Clock()) {
		return Person{}, errInvalidToken
	}
	if isExternal := t.Key == ""; isExternal && !a.cfg.SignOn {
		return Person{}, errInvalidToken
	}
	p, _ := v.person(t.Name, t.Key, t.Role)
	p.Token = true
	return p, nil
}

// MakeToken creates an access token for p. The token's role cannot exceed p's role. from is the client's address, for
// the audit log.
func (a *Accounts) MakeToken(ctx context.Context, p Person, from string, n operator.NewToken) (made operator.MadeToken, err error) {
	role := cmp.Or(n.Role, p.Role)
	days := cmp.Or(n.Days, defaultTokenDays)
	if err := checkRole(role); err != nil {
		return made, err
	}
	switch {
	case !p.Role.Includes(role):
		return made, &operator.Error{Code: operator.CodeForbidden, Message: fmt.Sprintf("your role is %s, and a token cannot have more", p.Role), Remedy: "make one with your role"}
	case days < 1 || days > maxTokenDays:
		return made, badRequest(fmt.Sprintf("choose 1 to %d days", maxTokenDays), fmt.Sprintf("a token cannot be valid for %d days", days))
	case strings.TrimSpace(n.About) == "" || len(n.About) > maxAboutBytes || !utf8.ValidString(n.About):
		return made, badRequest(fmt.Sprintf("describe the purpose of the token in up to %d bytes", maxAboutBytes), "the token does not say what it is for")
	}

	v, err := a.recentSnapshot(ctx)
	if err != nil {
		return made, err
	}
	if _, exists := v.person(p.Name, p.key, role); !exists {
		return made, errSessionEnded
	}
	t := token{Name: p.Name, Key: p.key, Role: role, About: n.About, Made: a.cfg.Clock().Unix(), Ends: a.cfg.Clock().AddDate(0, 0, days).Unix()}
	tokenCount := 0
	for _, other := range v.tokens {
		if other.Name == p.Name && other.Key == p.key && other.valid(v, a.cfg.Clock()) {
			tokenCount++
		}
	}
	if tokenCount >= maxTokens {
		return made, &operator.Error{Code: operator.CodeRefused, Message: fmt.Sprintf("you have %d access tokens, and no more are possible", tokenCount), Remedy: "remove those that nothing uses"}
	}

	made.Secret = tokenPrefix + newSecret()
	key := digest(made.Secret)
	made.Token = t.toAPI(key)
	if err := a.recordToken(ctx, By{p.Name, from}, operator.AddToken, t, made.ID); err != nil {
		return made, err
	}
	if err := a.swap(ctx, storage.NoteToken, key, "" /* old */, t); err != nil {
		return made, unavailable(err)
	}
	a.invalidateCache()
	return made, a.logChange(nil, "an access token was made", "account", p.Name, "token", made.ID, "role", role, "ends", made.Ends)
}

// Tokens lists the valid access tokens that p may remove, sorted by expiry time. An administrator sees all tokens.
// Other users see only the tokens that they created. If a non-administrator authenticated with an access token, tokens
// with a higher role than that token are left out.
func (a *Accounts) Tokens(ctx context.Context, p Person) ([]operator.Token, error) {
	v, err := a.reloadSnapshot(ctx)
	if err != nil {
		return nil, err
	}
	list := []operator.Token{}
	for key, t := range v.tokens {
		if t.valid(v, a.cfg.Clock()) && v.mayRemove(p, t) {
			list = append(list, t.toAPI(key))
		}
	}
	slices.SortFunc(list, func(a, b operator.Token) int { return cmp.Or(a.Ends.Compare(b.Ends), cmp.Compare(a.ID, b.ID)) })
	return list, nil
}

// mayRemove reports whether p may remove the token t. Tokens describes the rule.
func (v *snapshot) mayRemove(p Person, t token) bool {
	if p.Role == operator.Administer {
		return true
	}
	if p.Name != t.Name || p.key != t.Key {
		return false // the token belongs to another user
	}
	if !p.Token {
		return true
	}
	// A user who has authenticated with a token may not remove a token with a higher role.
	holder, _ := v.person(t.Name, t.Key, t.Role)
	return p.Role.Includes(holder.Role)
}

// EndToken revokes the access token with the given secret. An unknown secret is not an error.
func (a *Accounts) EndToken(ctx context.Context, secret, from string) error {
	key := digest(secret)
	v, err := a.reloadSnapshot(ctx)
	if err != nil {
		return err
	}
	t, found := v.tokens[key]
	if !found {
		return nil
	}
	return a.endToken(ctx, By{t.Name, from}, key, t)
}

func (a *Accounts) endToken(ctx context.Context, by By, key string, t token) error {
	if err := a.recordToken(ctx, by, operator.RemoveToken, t, key[:idLength]); err != nil {
		return err
	}
	err := a.revoke(ctx, storage.NoteToken, key)
	return a.logChange(err, "an access token was removed", "account", t.Name, "token", key[:idLength], "by", by.Name)
}

// RemoveToken revokes the access token with the given public id, if p may remove it. from is the client's address, for
// the audit log.
func (a *Accounts) RemoveToken(ctx context.Context, p Person, from, id string) error {
	v, err := a.reloadSnapshot(ctx)
	if err != nil {
		return err
	}
	for key, t := range v.tokens {
		if key[:idLength] == id && v.mayRemove(p, t) {
			return a.endToken(ctx, By{p.Name, from}, key, t)
		}
	}
	return &operator.Error{Code: operator.CodeNotFound, Message: fmt.Sprintf("there is no access token %.40q", id), Remedy: "see the list of tokens"}
}
