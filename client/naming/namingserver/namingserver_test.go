//go:build linux

package namingserver

import (
	"context"
	"encoding/json"
	"flag"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/client"
	"github.com/qiao-tx/qiao/client/naming"
	"github.com/qiao-tx/qiao/client/naming/namingtest"
	"github.com/qiao-tx/qiao/internal/testing/leaks"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
	"github.com/qiao-tx/qiao/protocol/xid"
	"github.com/qiao-tx/qiao/tm"
)

// neighbours enables the tests against a real naming server. The command "make neighbours" sets it.
var neighbours = flag.Bool("neighbours", false, "also test on a real naming server, which "+testenv.NamingServerVariable+" names")

func groupOf(cluster string) string { return "group-of-" + cluster }

func system(start func(t *testing.T) namingtest.Server) namingtest.System {
	return namingtest.System{
		Start: start,
		Open: func(address, cluster string, log *slog.Logger) (namingtest.Registry, error) {
			return New(Config{Servers: []string{address}, Cluster: cluster, Group: groupOf(cluster), Heartbeat: 100 * time.Millisecond, Logger: log})
		},
		Remove: func(t *testing.T, s namingtest.Server, cluster, node string) {
			r := open(t, Config{Servers: []string{s.Address()}, Cluster: cluster})
			e, err := newEntry(r.cfg, node, "")
			require.NoError(t, err)
			e.Metadata["vGroup"] = map[string]string{groupOf(cluster): e.Unit}
			_, err = testenv.Answer(t, func(ctx context.Context) (any, error) { return nil, r.servers[0].sendEntry(ctx, "unregister", e) })
			require.NoError(t, err)
		},
	}
}

func TestMain(m *testing.M) {
	system(nil).AnnounceIfAsked()
	leaks.VerifyTestMain(m)
}

func open(t *testing.T, cfg Config) *Registry {
	t.Helper()
	r, err := New(cfg)
	require.NoError(t, err)
	t.Cleanup(func() { assert.NoError(t, r.Close()) })
	return r
}

func TestConformance(t *testing.T) {
	system(func(t *testing.T) namingtest.Server { return startFakeServerWithTTL(t, 4*time.Second) }).Run(t)
}

type realServer struct{ *testenv.NamingServer }

func (s realServer) Address() string { return s.Addr() }

func TestOnARealServer(t *testing.T) {
	if !*neighbours {
		testenv.LeftTo(t, "make neighbours")
	}
	t.Run("conformance", func(t *testing.T) {
		system(func(t *testing.T) namingtest.Server { return realServer{testenv.SeataNamingServer(t)} }).Run(t)
	})
	t.Run("a Java coordinator is found", aJavaCoordinator)
}

// aJavaCoordinator checks that an unmodified Java coordinator registers with the groups that it serves, and that Qiao's
// clients find it and run their transactions on it.
func aJavaCoordinator(t *testing.T) {
	t.Parallel()
	if os.Getenv(testenv.JavaTCVariable) == "" {
		testenv.Missing(t, "a coordinator of Seata 2.2 or later", "download Seata's release, or build it, and name its class path in "+testenv.JavaTCVariable)
	}
	s := testenv.SeataNamingServer(t)
	store := t.TempDir()
	tc := testenv.ReserveJavaTC(t, testenv.JavaTCOptions{Host: "127.0.0.2", Properties: map[string]string{
		"seata.registry.type": "seata", "seata.registry.seata.server-addr": s.Addr(), "seata.registry.seata.cluster": "java", "seata.registry.seata.namespace": "public",
		"seata.registry.seata.heartbeat-period": "500", // The naming server removes a node after 3 s without a heartbeat.
		// Seata 2.2.0 does not start if its other settings are in a file too, so use ZooKeeper for them.
		"seata.config.type": "zk", "seata.config.zk.server-addr": testenv.ZooKeeper(t).Addr(), "store.mode": "file", "store.file.dir": store,
	}})
	_, port, err := net.SplitHostPort(tc.Address())
	require.NoError(t, err)
	groups := filepath.Join(store, port, "vgroup_mapping.json") // The coordinator writes this file when the naming server maps a group to it.
	require.NoError(t, os.MkdirAll(filepath.Dir(groups), 0o700))
	require.NoError(t, os.WriteFile(groups, []byte(`{"orders": null}`), 0o600))
	tc.Restart()
	r := open(t, Config{Servers: []string{s.Addr()}, Group: "orders"})
	namingtest.AwaitFound(t, r, tc.Advertised())
	c, err := client.Open(t.Context(), client.Config{Resolver: r, ApplicationID: "order", Group: "orders"})
	require.NoError(t, err)
	defer func() { assert.NoError(t, c.Close(context.WithoutCancel(t.Context()))) }()
	require.NoError(t, c.TM().Run(t.Context(), tm.Options{}, func(ctx context.Context) error {
		assert.Contains(t, xid.FromContext(ctx), tc.Advertised())
		return nil
	}))
	tc.Stop()
	require.Eventually(t, func() bool { _, err := r.Resolve(t.Context()); return err != nil }, time.Minute, 20*time.Millisecond, "it has left the list")
}

// A node's entry must have the field names of Java's org.apache.seata.common.metadata.namingserver.Instance, and must
// list the groups that are currently mapped to the cluster.
func TestTheEntryOfANode(t *testing.T) {
	t.Parallel()
	s := startFakeServer(t)
	r := open(t, Config{Servers: []string{s.address}, Heartbeat: 10 * time.Millisecond})
	var groups atomic.Pointer[[]string]
	groups.Store(&[]string{"orders", "stock"})
	r.ServeGroups(func(context.Context) ([]string, error) { return *groups.Load(), nil })
	namingtest.Announce(t, r, "10.0.0.1:8091").AwaitListed()
	e := s.registered()[0]
	before := e.Term
	assert.NotZero(t, e.Timestamp)
	assert.Len(t, e.Metadata[processKey], 26)
	e.Term, e.Timestamp, e.Metadata[processKey] = 7, 8, "a"
	text, err := json.Marshal(e)
	require.NoError(t, err)
	assert.JSONEq(t, `{"namespace": "public", "clusterName": "default", "unit": "10.0.0.1:8091", "term": 7, "timestamp": 8,
		"control": {"host": "10.0.0.1", "port": 8091, "protocol": "http"}, "transaction": {"host": "10.0.0.1", "port": 8091, "protocol": "netty"},
		"weight": 1, "healthy": true, "role": "MEMBER", "metadata": {"cluster-type": "default", "qiao.process": "a",
		"vGroup": {"orders": "10.0.0.1:8091", "stock": "10.0.0.1:8091"}}}`, string(text))

	clients := open(t, Config{Servers: []string{s.address}, Group: "points"})
	assert.Empty(t, namingtest.Found(t, clients))
	groups.Store(&[]string{"points"})
	namingtest.AwaitFound(t, clients, "10.0.0.1:8091")
	assert.Greater(t, s.registered()[0].Term, before)
}

// Naming servers do not share their data. So a node must register with every reachable server, and a client must be
// able to use any of them.
func TestSeveralServers(t *testing.T) {
	t.Parallel()
	one, two := startFakeServer(t), startFakeServer(t)
	var log strings.Builder
	r := open(t, Config{Servers: []string{one.address, two.address}, Heartbeat: 10 * time.Millisecond, Logger: slog.New(slog.NewTextHandler(&log, nil))})
	n := namingtest.Announce(t, r, "10.0.0.1:8091")
	n.AwaitListed()
	for _, s := range []*fakeServer{one, two} {
		namingtest.AwaitFound(t, open(t, Config{Servers: []string{s.address}}), "10.0.0.1:8091")
	}
	one.Kill()
	for range 10 {
		found, err := testenv.Answer(t, r.Resolve)
		assert.Equal(t, []string{"10.0.0.1:8091"}, found, "%v", err)
	}
	one.Restart()
	namingtest.AwaitFound(t, open(t, Config{Servers: []string{one.address}}), "10.0.0.1:8091")
	n.Leave()
	warnings := slices.DeleteFunc(strings.Split(log.String(), "\n"), func(line string) bool {
		return !strings.Contains(line, "some naming servers do not list this node") || strings.Contains(line, context.DeadlineExceeded.Error())
	})
	assert.LessOrEqual(t, len(warnings), 1, "%v", warnings)
}

func TestUsers(t *testing.T) {
	t.Parallel()
	s := startFakeServer(t)
	try := func(username, password string) error {
		_, err := testenv.Answer(t, open(t, Config{Servers: []string{s.address}, Username: username, Password: password}).Resolve)
		return err
	}
	require.ErrorContains(t, try("seata", "secret"), "has no user accounts")
	s.password = "secret"
	require.ErrorContains(t, try("", ""), "HTTP status 401")
	err := try("seata", "wrong horse")
	require.ErrorContains(t, err, `the user "seata" cannot log in: it answers 401: "Login failed"`)
	assert.NotContains(t, err.Error(), "horse")
	stranger := namingtest.Announce(t, open(t, Config{Servers: []string{s.address}, Username: "seata", Password: "wrong"}), "10.0.0.1:8091")
	stranger.AwaitTrouble("cannot log in")
	require.NoError(t, stranger.Stop(), "it was never listed")

	r := open(t, Config{Servers: []string{s.address}, Username: "seata", Password: "secret"})
	began := time.Now()
	repeated := func() float64 { return float64(time.Since(began) / naming.RequestWait) } // Allow for logins that timed out and were repeated.
	for range 3 {
		_, err = testenv.Answer(t, r.Resolve)
		require.ErrorContains(t, err, "no coordinator is listed under")
	}
	assert.InDelta(t, 1, s.logins.Load(), repeated())
	s.logins.Store(7) // This invalidates the client's token, as if it had expired.
	_, err = testenv.Answer(t, r.Resolve)
	require.ErrorContains(t, err, "no coordinator is listed under")
	assert.InDelta(t, 8, s.logins.Load(), repeated())
}

// If a client uses TLS and the server does not, or the other way around, the error must say so.
func TestTLS(t *testing.T) {
	t.Parallel()
	authority := testenv.NewAuthority(t)
	authority.Issue("naming")
	handler := http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { _, _ = w.Write([]byte(`{"clusterList":[],"term":0}`)) })
	plain := httptest.NewServer(handler)
	secure := httptest.NewUnstartedServer(handler)
	defer plain.Close()
	defer secure.Close()
	secure.TLS = authority.Source("naming").Server(false)
	secure.Config.ErrorLog = slog.NewLogLogger(slog.DiscardHandler, slog.LevelError)
	secure.StartTLS()
	address := strings.TrimPrefix(secure.URL, "https://")
	trusting := authority.Source("").Lasting()
	for want, cfg := range map[string]Config{
		"no coordinator is listed under":            {Servers: []string{address}, TLS: trusting},
		"certificate signed by unknown authority":   {Servers: []string{secure.URL}},
		"sent an HTTP request to an HTTPS server":   {Servers: []string{address}},
		"server gave HTTP response to HTTPS client": {Servers: []string{strings.TrimPrefix(plain.URL, "http://")}, TLS: trusting},
	} {
		_, err := testenv.Answer(t, open(t, cfg).Resolve)
		require.ErrorContains(t, err, want)
	}
}

func TestConfigIsChecked(t *testing.T) {
	for want, cfg := range map[string]Config{
		"no address is given":              {},
		"want host:port, http://host:port": {Servers: []string{"seata://n:8081"}},
		"bad address":                      {Servers: []string{"n"}},
		"holds credentials":                {Servers: []string{"http://u:secret@n:8081"}},
		"at most 255 characters":           {Servers: []string{"n:8081"}, Cluster: "a\nb"},
		"a username and a password":        {Servers: []string{"n:8081"}, Username: "u"},
		"want 10ms to 1m":                  {Servers: []string{"n:8081"}, Heartbeat: time.Hour},
	} {
		_, err := New(cfg)
		require.ErrorContains(t, err, want)
		assert.NotContains(t, err.Error(), "secret")
	}
	r := open(t, Config{Servers: []string{"n:8081"}})
	require.ErrorIs(t, r.Announce(t.Context(), "10.0.0.1", func(error) {}), naming.ErrAddress)
}

func TestTheFilesOfJavaAreUnderstood(t *testing.T) {
	for name, text := range map[string]string{
		"registry.conf": `registry { type = "seata", seata { server-addr = "n1:8081,n2:8081", namespace = "shop", heartbeat-period = 3000, username = "u", password = "p" } }`,
		"application.yml": `seata:
  registry: {type: seata, seata: {server-addr: "n1:8081,n2:8081", namespace: shop, heartbeat-period: 3000, username: u, password: p}}`,
	} {
		path := filepath.Join(t.TempDir(), name)
		require.NoError(t, os.WriteFile(path, []byte(text), 0o600))
		cfg, err := FromFile(path, "orders")
		require.NoError(t, err)
		assert.Equal(t, Config{Servers: []string{"n1:8081", "n2:8081"}, Namespace: "shop", Group: "orders", Username: "u", Password: "p", Heartbeat: 3 * time.Second}, cfg)
	}
}
