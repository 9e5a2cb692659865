package signon

import (
	"crypto"
	"crypto/rand"
	"crypto/rsa"
	"crypto/sha256"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"math/big"
	"net/http"
	"net/http/httptest"
	"net/url"
	"os"
	"path/filepath"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/server/operator"
)

// provider is a fake OpenID Connect provider with one user, who consents immediately.
type provider struct {
	*httptest.Server
	key       *rsa.PrivateKey
	challenge string
	claims    map[string]any
	access    string
	userInfo  any
}

const secret = "the client's secret"

func encode(v any) string {
	text, _ := json.Marshal(v)
	return base64.RawURLEncoding.EncodeToString(text)
}

func newProvider(t *testing.T) *provider {
	key, err := rsa.GenerateKey(rand.Reader, 2048)
	require.NoError(t, err)
	p := &provider{key: key, claims: map[string]any{}, access: "x"}
	mux := http.NewServeMux()
	answer := func(path string, v func(*http.Request) any) {
		mux.HandleFunc(path, func(w http.ResponseWriter, r *http.Request) {
			w.Header().Set("Content-Type", "application/json")
			if body := v(r); body != nil {
				_ = json.NewEncoder(w).Encode(body)
			} else {
				w.WriteHeader(http.StatusBadRequest)
				fmt.Fprint(w, `{"error":"invalid_grant"}`)
			}
		})
	}
	answer("/.well-known/openid-configuration", func(*http.Request) any {
		return map[string]any{
			"issuer": p.URL, "authorization_endpoint": p.URL + "/authorize", "token_endpoint": p.URL + "/token", "jwks_uri": p.URL + "/keys",
			"id_token_signing_alg_values_supported": []string{"RS256"},
			"userinfo_endpoint":                     p.URL + "/userinfo", "scopes_supported": []string{"openid", "groups"},
		}
	})
	answer("/keys", func(*http.Request) any {
		return map[string]any{"keys": []any{map[string]string{
			"kty": "RSA", "use": "sig", "alg": "RS256", "kid": "1", "n": base64.RawURLEncoding.EncodeToString(key.N.Bytes()),
			"e": base64.RawURLEncoding.EncodeToString(big.NewInt(int64(key.E)).Bytes()),
		}}}
	})
	answer("/token", func(r *http.Request) any {
		sum := sha256.Sum256([]byte(r.FormValue("code_verifier")))
		_, password, _ := r.BasicAuth()
		password, _ = url.QueryUnescape(password)
		if base64.RawURLEncoding.EncodeToString(sum[:]) != p.challenge || password != secret && r.FormValue("client_secret") != secret || r.FormValue("code") != "agreed" {
			return nil
		}
		return map[string]any{"access_token": p.access, "token_type": "Bearer", "id_token": p.sign(p.claims)}
	})
	answer("/userinfo", func(*http.Request) any { return p.userInfo })
	p.Server = httptest.NewServer(mux)
	t.Cleanup(p.Close)
	return p
}

func (p *provider) sign(claims map[string]any) string {
	signed := encode(map[string]string{"alg": "RS256", "kid": "1"}) + "." + encode(claims)
	digest := sha256.Sum256([]byte(signed))
	signature, _ := rsa.SignPKCS1v15(nil, p.key, crypto.SHA256, digest[:])
	return signed + "." + base64.RawURLEncoding.EncodeToString(signature)
}

// agree simulates the user's consent at the login URL address. It returns the query parameters that the browser brings
// to the callback.
func (p *provider) agree(t *testing.T, address string, claims map[string]any) url.Values {
	at, err := url.Parse(address)
	require.NoError(t, err)
	asked := at.Query()
	require.Equal(t, "https://tc.example/return", asked.Get("redirect_uri"))
	require.Equal(t, "S256", asked.Get("code_challenge_method"))
	p.challenge = asked.Get("code_challenge")
	p.claims = map[string]any{
		"iss": p.URL, "sub": "u1", "aud": "qiao", "exp": time.Now().Add(time.Minute).Unix(), "iat": time.Now().Unix(), "nonce": asked.Get("nonce"),
		"email": "li.na@example.org",
	}
	for name, value := range claims {
		p.claims[name] = value
	}
	return url.Values{"state": {asked.Get("state")}, "code": {"agreed"}}
}

func TestLogin(t *testing.T) {
	at := newProvider(t)
	file := filepath.Join(t.TempDir(), "secret")
	require.NoError(t, os.WriteFile(file, []byte(secret+"\n"), 0o600))
	cfg := Config{
		Issuer: at.URL, ClientID: "qiao", SecretFile: file, Return: "https://tc.example/return", Scopes: []string{"openid", "email"},
		NameClaim: "email", RoleClaim: "realm.groups", Roles: map[operator.Role][]string{operator.Read: {"staff"}, operator.Administer: {"dba", "root"}},
	}
	p := New(cfg)
	for name, test := range map[string]struct {
		claims map[string]any
		change func(url.Values)
		role   operator.Role
		says   string
	}{
		"an administrator":      {claims: map[string]any{"realm": map[string]any{"groups": []string{"staff", "dba"}}}, role: operator.Administer},
		"a reader":              {claims: map[string]any{"realm.groups": "staff"}, role: operator.Read},
		"without a role":        {claims: map[string]any{"realm.groups": []any{"guests", 7}}, says: "has no role"},
		"for another program":   {claims: map[string]any{"aud": "other"}, says: "not valid"},
		"expired":               {claims: map[string]any{"exp": time.Now().Add(-time.Hour).Unix()}, says: "clocks"},
		"of another login":      {claims: map[string]any{"nonce": "other"}, says: "another login"},
		"of another issuer":     {claims: map[string]any{"iss": "https://example.org"}, says: "not valid"},
		"begun by another page": {change: func(v url.Values) { v.Set("state", "other") }, says: "not begun in this browser"},
		"a wrong code":          {change: func(v url.Values) { v.Set("code", "guessed") }, says: "invalid_grant"},
		"refused":               {change: func(v url.Values) { v.Set("error", "access_denied") }, says: "access_denied"},
	} {
		t.Run(name, func(t *testing.T) {
			address, kept, err := p.Begin(t.Context())
			require.NoError(t, err)
			query := at.agree(t, address, test.claims)
			if test.change != nil {
				test.change(query)
			}
			who, role, err := New(cfg).End(t.Context(), kept, query) // A new Provider simulates another node.
			if test.says != "" {
				require.ErrorContains(t, err, test.says)
				require.NotContains(t, err.Error(), secret)
				return
			}
			require.NoError(t, err)
			require.Equal(t, "li.na@example.org", who)
			require.Equal(t, test.role, role)
		})
	}
	at.Close()
	_, _, err := New(cfg).Begin(t.Context())
	require.ErrorContains(t, err, "sign-on.issuer")
}

// A login whose request to the provider hangs does not block other logins.
func TestNobodyWaitsForOthers(t *testing.T) {
	at := newProvider(t)
	var asked atomic.Int32
	hangs := make(chan struct{})
	end := make(chan struct{})
	hanging := roundTrip(func(r *http.Request) (*http.Response, error) {
		if asked.Add(1) == 1 {
			close(hangs)
			<-end
		}
		return http.DefaultTransport.RoundTrip(r)
	})
	p := New(Config{Issuer: at.URL, ClientID: "qiao", HTTP: &http.Client{Transport: hanging}})
	first := make(chan error, 1)
	go func() {
		_, _, err := p.Begin(t.Context())
		first <- err
	}()
	<-hangs
	_, _, err := p.Begin(t.Context())
	require.NoError(t, err)
	close(end)
	require.NoError(t, <-first)
}

type roundTrip func(*http.Request) (*http.Response, error)

func (f roundTrip) RoundTrip(r *http.Request) (*http.Response, error) { return f(r) }
