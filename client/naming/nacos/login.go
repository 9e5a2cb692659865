package nacos

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"math"
	"net/http"
	"net/url"
	"regexp"
	"strings"
	"sync"
	"time"

	"github.com/qiao-tx/qiao/client/naming"
	"github.com/qiao-tx/qiao/internal/redial"
)

// login obtains and caches the access token of the configured user. Nacos issues tokens only through its HTTP API.
type login struct {
	username, password string
	client             *http.Client
	logger             *slog.Logger
	warned             sync.Once // warned ensures that a failed login is logged only once.

	mu sync.Mutex
	// cachedToken is "" if no token is cached.
	cachedToken string
	renewAt     time.Time // renewAt is when to renew the token, shortly before it expires.
}

func newLogin(cfg Config) *login {
	transport := &http.Transport{TLSClientConfig: cfg.TLS.Clone(), ForceAttemptHTTP2: true}
	return &login{username: cfg.Username, password: cfg.Password, logger: cfg.Logger, client: &http.Client{
		Transport: redial.New(transport),
		// Do not follow redirects, so that the password goes to this server only.
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
	}}
}

// placeholder matches a placeholder such as ${NACOS_PASSWORD}, which FromFile leaves unexpanded if it has no value.
var placeholder = regexp.MustCompile(`^\$\{\??[A-Za-z_][\w.-]*\}$`)

// token returns the cached token, or logs in at s to get a new one. The token is valid at all members. If no user is
// configured, token returns "".
func (l *login) token(ctx context.Context, s server) (string, error) {
	if l.username == "" {
		return "", nil
	}
	for _, value := range []string{l.username, l.password} {
		if placeholder.MatchString(value) {
			return "", fmt.Errorf("the placeholder %s has no value; set that environment variable", value)
		}
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.cachedToken != "" && time.Now().Before(l.renewAt) {
		return l.cachedToken, nil
	}

	code, text, err := l.postLogin(ctx, s)
	if err != nil {
		return "", fmt.Errorf("log in: %w", err)
	}
	var grant struct {
		AccessToken string `json:"accessToken"`
		TokenTTL    int64  `json:"tokenTtl"` // in seconds
	}
	loggedIn := code == http.StatusOK && json.Unmarshal(text, &grant) == nil && grant.AccessToken != ""
	if !loggedIn {
		return "", fmt.Errorf("the user %q cannot log in: HTTP status %d: %.200q", l.username, code, text)
	}

	l.cachedToken = grant.AccessToken
	lifetime := time.Duration(min(grant.TokenTTL, math.MaxInt32)) * time.Second
	l.renewAt = time.Now().Add(lifetime - lifetime/10)
	return l.cachedToken, nil
}

// tryToken calls token with a separate timeout, so that a login that hangs leaves time to try the request without a
// token. It logs the first failure.
func (l *login) tryToken(ctx context.Context, s server) (string, error) {
	loginCtx, cancel := context.WithTimeout(ctx, naming.RequestWait)
	defer cancel()
	token, err := l.token(loginCtx, s)
	if err != nil && ctx.Err() == nil {
		l.warned.Do(func() {
			l.logger.Warn("cannot log in to Nacos, so trying without a login; if Nacos needs none, remove the user",
				"server", s.address, "error", err)
		})
	}
	return token, err
}

// forget removes token from the cache, so that the next request logs in again. It does nothing if the token has already
// been replaced.
func (l *login) forget(token string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.cachedToken == token {
		l.cachedToken = ""
	}
}

// postLogin sends the credentials to the login API of Nacos 3.x. If s does not have that API, it falls back to the API
// of Nacos 2.x.
func (l *login) postLogin(ctx context.Context, s server) (status int, body []byte, err error) {
	status, body, err = l.post(ctx, s.baseURL+"/v3/auth/user/login")
	if err != nil {
		return status, body, err
	}
	if status == http.StatusNotFound || status == http.StatusNotImplemented {
		return l.post(ctx, s.baseURL+"/v1/auth/users/login")
	}
	return status, body, nil
}

// post sends the credentials as a form to the given URL, and returns the response's status and body.
func (l *login) post(ctx context.Context, address string) (code int, text []byte, err error) {
	form := url.Values{"username": {l.username}, "password": {l.password}}
	request, err := http.NewRequestWithContext(ctx, http.MethodPost, address, strings.NewReader(form.Encode()))
	if err != nil {
		return 0, nil, err
	}
	request.Header.Set("Content-Type", "application/x-www-form-urlencoded")
	resp, err := l.client.Do(request)
	if err != nil {
		return 0, nil, err
	}
	defer resp.Body.Close()
	const maxBodySize = 64 << 10
	text, err = io.ReadAll(io.LimitReader(resp.Body, maxBodySize))
	return resp.StatusCode, text, errors.Join(err, ctx.Err())
}
