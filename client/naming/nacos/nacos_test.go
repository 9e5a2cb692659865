//go:build linux

package nacos

import (
	"context"
	"crypto/tls"
	"encoding/json"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"

	"github.com/qiao-tx/qiao/client/naming/namingtest"
	"github.com/qiao-tx/qiao/internal/testing/leaks"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
)

// open returns a Registry that uses a separate Nacos service for each cluster. This is needed because in rnacos, two
// clusters of one service cannot have nodes with the same address.
func open(address, cluster string, log *slog.Logger) (namingtest.Registry, error) {
	return New(Config{Servers: []string{address}, Application: "tc-of-" + cluster, Cluster: cluster, Logger: log})
}

var simulated = namingtest.System{
	Start:  func(t *testing.T) namingtest.Server { return startStandIn(t) },
	Open:   open,
	Remove: func(_ *testing.T, s namingtest.Server, cluster, node string) { s.(*standIn).remove(cluster, node) },
}

func TestMain(m *testing.M) {
	simulated.AnnounceIfAsked()
	leaks.VerifyTestMain(m)
}

func TestConformance(t *testing.T) { simulated.Run(t) }

// A node sends the same registration as Java's nacos-client sends for Seata, but with additional metadata.
func TestANodeHasTheNamesOfJava(t *testing.T) {
	t.Parallel()
	s := startStandIn(t)
	r, err := New(Config{Servers: []string{s.address}})
	require.NoError(t, err)
	defer func() { require.NoError(t, r.Close()) }()
	node := namingtest.Announce(t, r, "10.0.0.1:8091")
	node.AwaitListed()
	sent := s.requests("InstanceRequest")
	node.RegisteredOnce(len(sent))
	var request struct {
		Instance struct{ Metadata map[string]string }
	}
	require.NoError(t, json.Unmarshal([]byte(sent[0]), &request))
	assert.JSONEq(t, `{"module": "naming", "namespace": "public", "groupName": "DEFAULT_GROUP", "serviceName": "seata-server",
		"type": "registerInstance", "instance": {"ip": "10.0.0.1", "port": 8091, "weight": 1, "healthy": true, "enabled": true,
		"ephemeral": true, "clusterName": "default", "metadata": {"qiao.process": "`+request.Instance.Metadata[processKey]+`"}}}`, sent[0])
}

// A node that an operator has disabled in Nacos stays disabled, and a warning is logged.
func TestADisabledNode(t *testing.T) {
	t.Parallel()
	s := startStandIn(t)
	s.Freeze()
	s.hidden = true
	s.Thaw()
	var log strings.Builder
	r, err := New(Config{Servers: []string{s.address}, Logger: slog.New(slog.NewTextHandler(&log, nil))})
	require.NoError(t, err)
	defer func() { require.NoError(t, r.Close()) }()
	n := namingtest.Announce(t, r, "10.0.0.1:8091")
	n.AwaitListed()
	namingtest.AwaitFound(t, r)
	left := n.Leave()
	assert.Contains(t, log.String(), "is it disabled there?")
	sent := len(s.requests("InstanceRequest"))
	assert.True(t, sent >= 2 || !left, "it comes and goes")
	assert.LessOrEqual(t, sent, len(s.requests("ConnectionSetupRequest")), "again only on a connection after the node's first and the resolver's")
}

// A connection sends health checks even if it has no requests for a long time, as is the case for a server's
// connection.
func TestAConnectionIsNeverSilent(t *testing.T) {
	t.Parallel()
	s := startStandIn(t)
	r, err := New(Config{Servers: []string{s.address}})
	require.NoError(t, err)
	defer func() { require.NoError(t, r.Close()) }()
	namingtest.AwaitFound(t, r)
	require.Eventually(t, func() bool { return len(s.requests("HealthCheckRequest")) > 0 }, time.Minute, 50*time.Millisecond)
}

// A timeout shuts the connection down in the background. The next request must not use that connection.
func TestARequestAfterATimeoutReconnects(t *testing.T) {
	t.Parallel()
	s := startStandIn(t)
	r, err := New(Config{Servers: []string{s.address}})
	require.NoError(t, err)
	defer func() { require.NoError(t, r.Close()) }()
	namingtest.AwaitFound(t, r)

	for range 10 { // Repeat, because the request races with the shutdown.
		s.Freeze()
		ctx, cancel := context.WithTimeout(t.Context(), 10*time.Millisecond)
		_, err := r.Resolve(ctx)
		cancel()
		s.Thaw()
		require.Error(t, err)

		_, err = testenv.Answer(t, r.Resolve)
		require.ErrorContains(t, err, "no coordinator is listed")
	}
}

func TestAnyServerWillDo(t *testing.T) {
	t.Parallel()
	s := startStandIn(t)
	r, err := New(Config{Servers: []string{testenv.FreeAddress(t), s.address, testenv.FreeAddress(t)}})
	require.NoError(t, err)
	defer func() { require.NoError(t, r.Close()) }()
	namingtest.Announce(t, r, "10.0.0.1:8091").AwaitListed()
	namingtest.AwaitFound(t, r, "10.0.0.1:8091")
}

func TestTLS(t *testing.T) {
	t.Parallel()
	authority := testenv.NewAuthority(t)
	authority.Issue("nacos")
	certificate, err := tls.LoadX509KeyPair(authority.Path("nacos.crt"), authority.Path("nacos.key"))
	require.NoError(t, err)
	s := startStandIn(t, grpc.Creds(credentials.NewServerTLSFromCert(&certificate)))
	try := func(address string, secure *tls.Config) error {
		r, err := New(Config{Servers: []string{address}, TLS: secure})
		require.NoError(t, err)
		defer func() { require.NoError(t, r.Close()) }()
		_, err = testenv.Answer(t, r.Resolve)
		return err
	}
	require.ErrorContains(t, try(s.address, authority.Source("").Lasting()), "no coordinator is listed under")
	require.ErrorContains(t, try("https://"+s.address, nil), "certificate signed by unknown authority")
	require.ErrorContains(t, try(s.address, nil), s.address)
}

// A token is cached until it is about to expire, or until Nacos refuses it.
func TestTokens(t *testing.T) {
	logins := 0
	lifetime := "18000"
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch {
		case r.URL.Path == "/nacos/v3/auth/user/login": // Nacos 2.x
			http.NotFound(w, r)
		case r.URL.Path != "/nacos/v1/auth/users/login" || r.FormValue("username") != "seata" || r.FormValue("password") != "a&b=c":
			http.Error(w, "unknown user!", http.StatusForbidden)
		default:
			logins++
			_, _ = w.Write([]byte(`{"accessToken":"token ` + strings.Repeat("I", logins) + `","tokenTtl":` + lifetime + `,"globalAdmin":false}`))
		}
	}))
	defer server.Close()
	cfg, servers, err := Config{Servers: []string{server.URL}, Username: "seata", Password: "a&b=c"}.withDefaults()
	require.NoError(t, err)
	l := newLogin(cfg)
	defer l.client.CloseIdleConnections()
	next := func() string {
		token, err := l.token(t.Context(), servers[0])
		require.NoError(t, err)
		return token
	}
	assert.Equal(t, "token I", next())
	assert.Equal(t, "token I", next())
	l.forget("another")
	assert.Equal(t, "token I", next())
	l.forget("token I")
	lifetime = "0"
	assert.Equal(t, "token II", next())
	assert.Equal(t, "token III", next())
	lifetime = "2147483647" // practically unlimited
	assert.Equal(t, "token IIII", next())
	assert.Greater(t, time.Until(l.renewAt), 50*365*24*time.Hour)
	l.forget("token IIII")
	l.password = "${PASSWORD}"
	_, err = l.token(t.Context(), servers[0])
	require.ErrorContains(t, err, "${PASSWORD} has no value")
	l.password = "secret"
	_, err = l.token(t.Context(), servers[0])
	require.ErrorContains(t, err, `the user "seata" cannot log in: HTTP status 403: "unknown user!`)
	assert.NotContains(t, err.Error(), "secret")
}

// The HTTP API of a member may be down while its gRPC port still responds.
func TestAMemberWhereNobodyCanLogIn(t *testing.T) {
	t.Parallel()
	half, whole := startStandIn(t), startStandIn(t)
	half.requireLogin()
	whole.requireLogin()
	listener, err := net.Listen("tcp", whole.address)
	require.NoError(t, err)
	api := &http.Server{ReadHeaderTimeout: time.Minute, Handler: http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		_, _ = w.Write([]byte(`{"accessToken":"token","tokenTtl":18000}`))
	})}
	go func() { _ = api.Serve(listener) }() // The server runs until it is closed.
	defer api.Close()
	r, err := New(Config{Servers: []string{half.address, whole.address}, Username: "seata", Password: "secret"})
	require.NoError(t, err)
	defer func() { require.NoError(t, r.Close()) }()
	r.shared, err = testenv.Answer(t, func(ctx context.Context) (*connection, error) {
		lifetime, end := r.untilClosed(context.Background())
		return dial(ctx, lifetime, end, r.servers[0], r.login)
	})
	require.NoError(t, err)
	namingtest.AwaitFound(t, r)
}

func TestConfigIsChecked(t *testing.T) {
	for want, cfg := range map[string]Config{
		"no server is given":               {},
		"want host:port, http://host:port": {Servers: []string{"nacos://n:8848"}},
		"bad address":                      {Servers: []string{"n"}},
		"holds credentials":                {Servers: []string{"http://u:secret@n:8848"}},
		"which would be none":              {Servers: []string{"n:65000"}},
		`cluster "a,b": want letters`:      {Servers: []string{"n:8848"}, Cluster: "a,b"},
		"a username and a password":        {Servers: []string{"n:8848"}, Username: "u"},
	} {
		_, err := New(cfg)
		require.ErrorContains(t, err, want)
		assert.NotContains(t, err.Error(), "secret")
	}
	for text, want := range map[string]struct {
		rpc, login string
		encrypted  bool
	}{
		"n:8848":               {"n:9848", "http://n:8848/nacos", false},
		"https://[::1]:8848":   {"[::1]:9848", "https://[::1]:8848/nacos", true},
		"http://10.0.0.1:8848": {"10.0.0.1:9848", "http://10.0.0.1:8848/nacos", false},
	} {
		_, servers, err := Config{Servers: []string{text}}.withDefaults()
		require.NoError(t, err)
		assert.Equal(t, want.rpc, servers[0].rpcAddress)
		assert.Equal(t, want.login, servers[0].baseURL)
		assert.Equal(t, want.encrypted, servers[0].tls != nil)
	}
	_, servers, err := Config{Servers: []string{"n:8848"}, TLS: &tls.Config{}, ContextPath: "/"}.withDefaults()
	require.NoError(t, err)
	assert.Equal(t, "https://n:8848/nacos", servers[0].baseURL)
}

func TestTheFilesOfJavaAreUnderstood(t *testing.T) {
	for name, file := range map[string]struct {
		text string
		want Config
	}{
		"registry.conf": {`registry { type = "nacos", nacos { serverAddr = "n1:8848,n2:8848", cluster = "ignored by clients", username = "u", password = "p" } }
service.vgroupMapping.default_tx_group = far`,
			Config{Servers: []string{"n1:8848", "n2:8848"}, Cluster: "far", Username: "u", Password: "p"}},
		"application.yml": {`seata:
  registry: {type: nacos, nacos: {server-addr: "n:8848", namespace: 7c98, application: tc, context-path: /n}}
  service: {vgroup-mapping: {default_tx_group: far}}`,
			Config{Servers: []string{"n:8848"}, Namespace: "7c98", Application: "tc", ContextPath: "/n", Cluster: "far"}},
	} {
		path := filepath.Join(t.TempDir(), name)
		require.NoError(t, os.WriteFile(path, []byte(file.text), 0o600))
		cfg, err := FromFile(path, "")
		require.NoError(t, err)
		assert.Equal(t, file.want, cfg)
	}
}

func TestPayload(t *testing.T) {
	p := &payload{kind: "ServerCheckRequest", clientIP: "10.0.0.1", headers: map[string]string{"a": "1", "b": ""}, body: []byte("{}")}
	text, err := codec{}.Marshal(p)
	require.NoError(t, err)
	var back payload
	require.NoError(t, codec{}.Unmarshal(text, &back))
	assert.Equal(t, p, &back)
	for n := range text { // A truncated message must neither cause a panic, nor be decoded as the complete message.
		if codec.Unmarshal(codec{}, text[:n], &back) == nil {
			assert.NotEqual(t, p, &back)
		}
	}
	require.Error(t, codec{}.Unmarshal(text, "text"))
	_, err = codec{}.Marshal("text")
	require.Error(t, err)
}

func TestALeftoverUser(t *testing.T) {
	t.Parallel()
	for name, login := range map[string]http.HandlerFunc{
		"no such user": func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusForbidden) },
		"no token":     func(w http.ResponseWriter, _ *http.Request) { _, _ = w.Write([]byte("{}")) },
		"no answer":    func(http.ResponseWriter, *http.Request) { panic(http.ErrAbortHandler) },
	} {
		t.Run(name, func(t *testing.T) {
			s := startStandIn(t)
			listener, err := net.Listen("tcp", s.address)
			require.NoError(t, err)
			api := &http.Server{ReadHeaderTimeout: time.Minute, Handler: login}
			go func() { _ = api.Serve(listener) }() // The server runs until it is closed.
			defer api.Close()
			r, err := New(Config{Servers: []string{s.address}, Username: "nacos", Password: "nacos"})
			require.NoError(t, err)
			defer r.Close()
			namingtest.Announce(t, r, "10.0.0.1:8091").AwaitListed()
			namingtest.AwaitFound(t, r, "10.0.0.1:8091")
			s.requireLogin()
			namingtest.AwaitRefusal(t, r, "log in")
		})
	}
}

func TestSeveralGroups(t *testing.T) {
	t.Parallel()
	s := startStandIn(t)
	r, err := New(Config{Servers: []string{s.address}, Group: "DEFAULT_GROUP, SEATA_GROUP"})
	require.NoError(t, err)
	defer r.Close()
	node := namingtest.Announce(t, r, "10.0.0.1:8091")
	node.AwaitListed()
	sent := strings.Join(s.requests("InstanceRequest"), "")
	assert.Contains(t, sent, `"groupName":"DEFAULT_GROUP"`)
	assert.Contains(t, sent, `"groupName":"SEATA_GROUP"`)
	node.Leave()
	namingtest.AwaitFound(t, r)
}

func TestDefaultPort(t *testing.T) {
	assert.Equal(t, []string{"a:8848", "http://b:8848", "[::1]:8848", "[::1]:1", "https://c:443"},
		Servers("a,http://b/,[::1],[::1]:1,https://c:443"))
}
