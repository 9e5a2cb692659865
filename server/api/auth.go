package api

import (
	"context"
	"errors"
	"net/http"
	"net/url"
	"strings"

	"github.com/qiao-tx/qiao/server/accounts"
	"github.com/qiao-tx/qiao/server/operator"
)

// cookie is the name of the cookie that holds the secret of a browser session.
const cookie = "qiao_session"

// headActive is the header that the console sets after the user has interacted with the page. A GET request without it
// does not count as activity, so a page that merely refreshes itself does not keep the session alive.
const headActive = "Qiao-Active"

// credentials holds a request's authentication headers. They are forwarded so that another node can authenticate the
// same user.
type credentials struct{ authorization, cookie string }

type credentialsKey struct{}

// withCredentials stores the caller's credentials in the request's context, so that requests to other nodes can be made
// on the caller's behalf.
func withCredentials(h *http.Request) *http.Request {
	c := credentials{authorization: h.Header.Get("Authorization")}
	if own, err := h.Cookie(cookie); err == nil {
		c.cookie = own.String()
	}
	return h.WithContext(context.WithValue(h.Context(), credentialsKey{}, c))
}

// forwardCredentials copies the credentials from r's context to the headers of r, an outgoing request to another node.
func forwardCredentials(r *http.Request) {
	c, _ := r.Context().Value(credentialsKey{}).(credentials)
	if c.authorization != "" {
		r.Header.Set("Authorization", c.authorization)
	}
	if c.cookie != "" {
		r.Header.Set("Cookie", c.cookie)
	}
}

// Admitted reports whether the caller has requiredRole. If not, it writes an error response to w. If the server does
// not require a login, every caller is admitted.
func (s *Server) Admitted(w http.ResponseWriter, h *http.Request, needs operator.Role) bool {
	if s.cfg.Accounts == nil {
		return true
	}
	protected, err := s.cfg.Accounts.Protected(h.Context())
	if err != nil {
		s.fail(w, err)
		return false
	}
	if !protected {
		return true
	}
	if _, err := s.authorize(h, needs); err != nil {
		s.fail(w, err)
		return false
	}
	return true
}

// authorize identifies the caller and checks that the caller has requiredRole. All access decisions for operators go
// through it. If the server does not require a login, the decision is left to authorizeWithoutAccounts, and the
// returned Person may be empty. The error explains why access is denied.
func (s *Server) authorize(h *http.Request, needs operator.Role) (accounts.Person, error) {
	if s.cfg.Accounts == nil {
		return accounts.Person{}, s.allow(h, needs)
	}
	protected, err := s.cfg.Accounts.Protected(h.Context())
	if err != nil && needs != anyone {
		return accounts.Person{}, err
	}
	if !protected && needs != anyone {
		return accounts.Person{}, s.allow(h, needs)
	}

	who, err := s.authenticate(h)
	switch {
	case needs == anyone: // the route requires no login, so a failed authentication does not matter
		return who, sameSite(h)
	case err != nil:
		return who, err
	case !who.Role.Includes(needs):
		return who, failed(operator.CodeForbidden, "ask an administrator for the role "+string(needs),
			"this needs the role "+string(needs)+", and "+who.Name+" has "+string(who.Role))
	}
	return who, sameSite(h)
}

// sameSite protects against cross-site request forgery: it rejects a state-changing request that a browser sends for
// another site's page. Requests with a bearer token come from programs, and are exempt.
func sameSite(h *http.Request) error {
	if bearer(h) == "" && new(http.CrossOriginProtection).Check(h) != nil {
		return failed(operator.CodeForbidden, "use the console of this server, or the command qiao", "actions are not taken from other web pages")
	}
	return nil
}

// bearerToken returns the token in the request's Authorization header, or "" if there is none.
func bearer(h *http.Request) string {
	kind, secret, _ := strings.Cut(h.Header.Get("Authorization"), " ")
	if !strings.EqualFold(kind, "Bearer") {
		return ""
	}
	return strings.TrimSpace(secret)
}

// authenticate identifies the caller by the bearer token, or else by the session cookie.
func (s *Server) authenticate(h *http.Request) (who accounts.Person, err error) {
	if secret := bearer(h); secret != "" {
		return s.cfg.Accounts.Token(h.Context(), secret)
	}
	own, err := h.Cookie(cookie)
	if err != nil || own.Value == "" {
		return who, failed(operator.CodeLogin, "log in at the console, or with qiao login", "this server requires a login")
	}
	countsAsActivity := h.Method != http.MethodGet || h.Header.Get(headActive) != ""
	return s.cfg.Accounts.Session(h.Context(), own.Value, countsAsActivity)
}

// secure reports whether the browser connects over TLS, either to this server or to a proxy in front of it.
func (s *Server) secure(h *http.Request) bool {
	return s.cfg.Secure || h.Header.Get("X-Forwarded-Proto") == "https"
}

// sessionCookie returns the Set-Cookie value for a session. If secret is empty, the value deletes the cookie.
func (s *Server) sessionCookie(h *http.Request, secret string) string {
	c := http.Cookie{
		Name: cookie, Value: secret, Path: "/", HttpOnly: true, SameSite: http.SameSiteStrictMode,
		Secure: s.secure(h),
	}
	if secret == "" {
		c.MaxAge = -1
	}
	return c.String()
}

// self returns the caller's identity and the ways to log in to this server.
func (s *Server) self(ctx context.Context, q *request) (any, error) {
	if s.cfg.Accounts == nil {
		return operator.Self{}, nil
	}
	protected, err := s.cfg.Accounts.Protected(ctx)
	if err != nil {
		return nil, err
	}
	return operator.Self{
		Protected: protected, SignOn: s.signOnPage(), Name: q.who.Name, Role: q.who.Role, Local: q.who.Local(), FirstToken: s.cfg.Accounts.FirstToken(),
	}, nil
}

func (s *Server) login(ctx context.Context, q *request) (any, error) {
	secret, err := s.cfg.Accounts.Login(ctx, *q.body.(*operator.Login), q.from)
	if err != nil {
		return nil, err
	}
	q.reply.Set("Set-Cookie", s.sessionCookie(q.request, secret))
	q.who, err = s.cfg.Accounts.Session(ctx, secret, false)
	if err != nil {
		return nil, err
	}
	return s.self(ctx, q)
}

func (s *Server) logout(ctx context.Context, q *request) (any, error) {
	if secret := bearer(q.request); secret != "" {
		return done(s.cfg.Accounts.EndToken(ctx, secret, q.from))
	}
	q.reply.Set("Set-Cookie", s.sessionCookie(q.request, ""))
	own, err := q.request.Cookie(cookie)
	if err != nil {
		return operator.Done{Done: true}, nil
	}
	return done(s.cfg.Accounts.Logout(ctx, own.Value))
}

// by returns the caller's name and address, for the audit log.
func (q *request) by() accounts.By { return accounts.By{Name: q.who.Name, From: q.from} }

// doneOrError returns the handler result of an action that has no response data: operator.Done, unless err is not nil.
func done(err error) (any, error) {
	if err != nil {
		return nil, err
	}
	return operator.Done{Done: true}, nil
}

func (s *Server) setPassword(ctx context.Context, q *request) (any, error) {
	if !q.who.Local() || q.who.Token {
		return nil, failed(operator.CodeForbidden, "log in with the name and the password of an account at this server", "only a person who logged in with a password can change it")
	}
	return done(s.cfg.Accounts.SetPassword(ctx, q.by(), *q.body.(*operator.NewPassword)))
}

func (s *Server) addFirst(ctx context.Context, q *request) (any, error) {
	return done(s.cfg.Accounts.AddFirst(ctx, *q.body.(*operator.FirstAccount), q.from))
}

func (s *Server) accounts(ctx context.Context, _ *request) (any, error) {
	list, err := s.cfg.Accounts.List(ctx)
	return operator.Page[operator.Account]{Items: list}, err
}

// errNoAccount is returned to an anonymous caller who tries to add an account or a token before the first account
// exists.
var errNoAccount = failed(operator.CodeRefused, "make the first one on the server's machine: qiao account first --help", "there is no account yet")

func (s *Server) addAccount(ctx context.Context, q *request) (any, error) {
	if q.who.Name == "" {
		return nil, errNoAccount
	}
	return done(s.cfg.Accounts.Add(ctx, q.by(), *q.body.(*operator.NewAccount)))
}

func (s *Server) changeAccount(ctx context.Context, q *request) (any, error) {
	return done(s.cfg.Accounts.Change(ctx, q.by(), q.request.PathValue("name"), *q.body.(*operator.AccountChange)))
}

func (s *Server) removeAccount(ctx context.Context, q *request) (any, error) {
	return done(s.cfg.Accounts.Remove(ctx, q.by(), q.request.PathValue("name"), uint64(q.number("revision", 0))))
}

func (s *Server) tokens(ctx context.Context, q *request) (any, error) {
	list, err := s.cfg.Accounts.Tokens(ctx, q.who)
	return operator.Page[operator.Token]{Items: list}, err
}

func (s *Server) makeToken(ctx context.Context, q *request) (any, error) {
	if q.who.Name == "" {
		return nil, errNoAccount
	}
	if q.who.Token {
		return nil, failed(operator.CodeForbidden, "log in with name and password", "an access token cannot make another one")
	}
	made, err := s.cfg.Accounts.MakeToken(ctx, q.who, q.from, *q.body.(*operator.NewToken))
	return made, err
}

func (s *Server) removeToken(ctx context.Context, q *request) (any, error) {
	return done(s.cfg.Accounts.RemoveToken(ctx, q.who, q.from, q.request.PathValue("id")))
}

// SignOn logs users in through an OpenID Connect provider. Begin returns the provider's URL and the state of the login.
// The browser must bring that state back for End. See package signon for the implementation.
type SignOn interface {
	Begin(ctx context.Context) (address, loginState string, err error)
	End(ctx context.Context, loginState string, query url.Values) (name string, role operator.Role, err error)
}

// redirect is a handler result that sends the browser to the given URL.
type redirect string

const (
	signOnPath = "session/sign-on"
	// signOnCookie holds the state of an OpenID Connect login until the browser returns from the provider.
	signOnCookie  = "qiao_sign_on"
	signOnSeconds = 600
)

// signOnPage returns the URL that starts an OpenID Connect login, or "" if no provider is configured.
func (s *Server) signOnPage() string {
	if s.cfg.SignOn == nil {
		return ""
	}
	// The URL is relative, because a proxy may serve the console under another path.
	return strings.TrimPrefix(Prefix+signOnPath, "/")
}

var errNoSignOn = notFound("log in with name and password", "people cannot log in with OpenID Connect here")

// signOn starts an OpenID Connect login.
func (s *Server) signOn(ctx context.Context, q *request) (any, error) {
	if s.cfg.SignOn == nil {
		return nil, errNoSignOn
	}
	address, kept, err := s.cfg.SignOn.Begin(ctx)
	if err != nil {
		return nil, err
	}
	return s.toProvider(q, address, kept), nil
}

// redirectToProvider redirects the browser to the identity provider, and stores loginState in a cookie.
func (s *Server) toProvider(q *request, address, kept string) redirect {
	// Use SameSite=Lax, because the browser would not send a Strict cookie when the provider redirects back to us.
	c := http.Cookie{Name: signOnCookie, Value: kept, Path: "/", MaxAge: signOnSeconds, HttpOnly: true, SameSite: http.SameSiteLaxMode, Secure: s.secure(q.request)}
	q.reply.Set("Set-Cookie", c.String())
	return redirect(address)
}

// signedOn handles the redirect back from the identity provider. It opens a session and sends the browser to the
// console.
func (s *Server) signedOn(ctx context.Context, q *request) (any, error) {
	if s.cfg.SignOn == nil {
		return nil, errNoSignOn
	}
	kept := ""
	if own, err := q.request.Cookie(signOnCookie); err == nil {
		kept = own.Value
	}
	name, role, err := s.cfg.SignOn.End(ctx, kept, q.values)
	var again interface {
		Retry() (address, loginState string)
	}
	if errors.As(err, &again) {
		address, retryState := again.Retry()
		return s.toProvider(q, address, retryState), nil
	}
	if err != nil {
		return nil, err
	}

	secret, err := s.cfg.Accounts.LoginElsewhere(ctx, name, role)
	if err != nil {
		return nil, err
	}
	q.reply.Add("Set-Cookie", s.sessionCookie(q.request, secret))
	q.reply.Add("Set-Cookie", (&http.Cookie{Name: signOnCookie, Path: "/", MaxAge: -1}).String())
	return redirect("../../../"), nil // the console's root, relative to /api/v2/session/signed-on
}

// accountRoutes returns the endpoints for accounts, sessions and access tokens.
func accountRoutes() []route {
	return []route{
		{
			method: http.MethodGet, path: "session", summary: "The caller's identity, and whether people have to log in",
			needs: anyone, result: operator.Self{}, answer: (*Server).self,
		},
		{
			method: http.MethodPost, path: "session", summary: "Log in; the answer sets a cookie",
			needs: anyone, people: true, body: operator.Login{}, result: operator.Self{}, answer: (*Server).login,
		},
		{
			method: http.MethodDelete, path: "session", summary: "Log out; if the request has an access token, revoke that token",
			needs: anyone, people: true, result: operator.Done{}, answer: (*Server).logout,
		},
		{
			method: http.MethodGet, path: signOnPath, summary: "Leads a browser to the OpenID Connect provider",
			needs: anyone, people: true, result: redirect(""), answer: (*Server).signOn,
		},
		{
			method: http.MethodGet, path: "session/signed-on", summary: "The address to which the provider redirects the browser; redirects to the console",
			needs: anyone, people: true, foreign: true, result: redirect(""), answer: (*Server).signedOn,
		},
		{
			method: http.MethodPut, path: "session/password", summary: "Change one's own password, which ends one's sessions and access tokens",
			needs: operator.Read, people: true, body: operator.NewPassword{}, result: operator.Done{}, answer: (*Server).setPassword,
		},
		{
			method: http.MethodPost, path: "accounts/first", summary: "Make the first account, an administrator, with the token that the server left in a file",
			needs: anyone, people: true, body: operator.FirstAccount{}, result: operator.Done{}, answer: (*Server).addFirst,
		},
		{
			method: http.MethodGet, path: "accounts", summary: "The accounts of people, in the order of their names",
			needs: operator.Administer, people: true, result: operator.Page[operator.Account]{}, answer: (*Server).accounts,
		},
		{
			method: http.MethodPost, path: "accounts", summary: "Add an account",
			needs: operator.Administer, people: true, body: operator.NewAccount{}, result: operator.Done{}, answer: (*Server).addAccount,
		},
		{
			method: http.MethodPatch, path: "accounts/{name}", summary: "Change the role or the password of an account",
			needs: operator.Administer, people: true, body: operator.AccountChange{}, result: operator.Done{}, answer: (*Server).changeAccount,
		},
		{
			method: http.MethodDelete, path: "accounts/{name}", summary: "Remove an account, with its sessions and access tokens",
			needs: operator.Administer, people: true, result: operator.Done{}, answer: (*Server).removeAccount,
			parameters: []parameter{{"revision", number, "the revision of the account that the administrator has seen"}},
		},
		{
			method: http.MethodGet, path: "tokens", summary: "One's own access tokens, and for an administrator all, without their secrets",
			needs: operator.Read, people: true, result: operator.Page[operator.Token]{}, answer: (*Server).tokens,
		},
		{
			method: http.MethodPost, path: "tokens", summary: "Make an access token for commands and scripts; only this answer has its secret",
			needs: operator.Read, people: true, body: operator.NewToken{}, result: operator.MadeToken{}, answer: (*Server).makeToken,
		},
		{
			method: http.MethodDelete, path: "tokens/{id}", summary: "Remove an access token",
			needs: operator.Read, people: true, result: operator.Done{}, answer: (*Server).removeToken,
		},
	}
}
