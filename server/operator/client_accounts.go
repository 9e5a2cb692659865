package operator

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"net/url"
	"strconv"
)

// doJSON encodes body as JSON, sends the request, and decodes the JSON response into result.
func (c *Client) doJSON(ctx context.Context, method, path string, body, result any) error {
	text, err := json.Marshal(body)
	if err != nil {
		return fmt.Errorf("encode the request: %w", err)
	}
	return c.do(ctx, method, path, nil, text, result)
}

// Self returns the identity and role of the client's user, as the server knows them.
func (c *Client) Self(ctx context.Context) (s Self, err error) {
	// get fills s through the pointer before the function returns. The other methods
	// use the same form.
	return s, c.get(ctx, "session", nil, &s)
}

// Login opens a session. The session is identified by a cookie, so c.HTTP needs a cookie jar to use it.
func (c *Client) Login(ctx context.Context, l Login) (s Self, err error) {
	return s, c.doJSON(ctx, http.MethodPost, "session", l, &s)
}

// Logout ends the client's session, or revokes its access token.
func (c *Client) Logout(ctx context.Context) error {
	return c.do(ctx, http.MethodDelete, "session", nil, nil, new(Done))
}

// SetPassword changes the password of the logged-in user.
func (c *Client) SetPassword(ctx context.Context, n NewPassword) error {
	return c.doJSON(ctx, http.MethodPut, "session/password", n, new(Done))
}

// AddFirst creates the first account.
func (c *Client) AddFirst(ctx context.Context, n FirstAccount) error {
	return c.doJSON(ctx, http.MethodPost, "accounts/first", n, new(Done))
}

// Accounts lists all accounts.
func (c *Client) Accounts(ctx context.Context) (page Page[Account], err error) {
	return page, c.get(ctx, "accounts", nil, &page)
}

// AddAccount creates an account.
func (c *Client) AddAccount(ctx context.Context, n NewAccount) error {
	return c.doJSON(ctx, http.MethodPost, "accounts", n, new(Done))
}

// ChangeAccount changes an account.
func (c *Client) ChangeAccount(ctx context.Context, name string, change AccountChange) error {
	return c.doJSON(ctx, http.MethodPatch, "accounts/"+url.PathEscape(name), change, new(Done))
}

// RemoveAccount removes an account. If revision is not 0, the account must still have that revision.
func (c *Client) RemoveAccount(ctx context.Context, name string, revision uint64) error {
	q := make(queryParams)
	if revision != 0 {
		q.set("revision", strconv.FormatUint(revision, 10))
	}
	return c.do(ctx, http.MethodDelete, "accounts/"+url.PathEscape(name), q, nil, new(Done))
}

// Tokens lists access tokens.
func (c *Client) Tokens(ctx context.Context) (page Page[Token], err error) {
	return page, c.get(ctx, "tokens", nil, &page)
}

// MakeToken creates an access token for the logged-in user.
func (c *Client) MakeToken(ctx context.Context, n NewToken) (made MadeToken, err error) {
	return made, c.doJSON(ctx, http.MethodPost, "tokens", n, &made)
}

// RemoveToken revokes an access token.
func (c *Client) RemoveToken(ctx context.Context, id string) error {
	return c.do(ctx, http.MethodDelete, "tokens/"+url.PathEscape(id), nil, nil, new(Done))
}
