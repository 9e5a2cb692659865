//go:build linux

package consul

import (
	"context"
	"encoding/json"
	"flag"
	"log/slog"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/client"
	"github.com/qiao-tx/qiao/client/centre"
	"github.com/qiao-tx/qiao/client/centre/centretest"
	"github.com/qiao-tx/qiao/client/naming"
	"github.com/qiao-tx/qiao/client/naming/namingtest"
	"github.com/qiao-tx/qiao/internal/certs"
	"github.com/qiao-tx/qiao/internal/testing/leaks"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
	"github.com/qiao-tx/qiao/protocol/xid"
	"github.com/qiao-tx/qiao/tm"
)

// neighbours is the flag that "make neighbours" sets to test against a real Consul.
var neighbours = flag.Bool("neighbours", false, "also test on a real Consul, which is compiled the first time")

// anyServer is either a fake Consul or a real one.
type anyServer interface {
	namingtest.Server
	// set writes a key of the key/value store, or deletes it if the value is empty.
	set(key, value string)
}

type realServer struct {
	*testenv.ConsulServer
	t *testing.T
}

func (s realServer) Address() string { return s.Addr() }

func (s realServer) set(key, value string) {
	if value == "" {
		s.Do(s.t, http.MethodDelete, "kv/"+key, "", "")
		return
	}
	s.Do(s.t, http.MethodPut, "kv/"+key, "", value)
}

func simulated(t *testing.T) anyServer { return startStandIn(t) }
func genuine(t *testing.T) anyServer   { return realServer{testenv.Consul(t), t} }

func registries(start func(t *testing.T) anyServer) namingtest.System {
	return namingtest.System{
		Start: func(t *testing.T) namingtest.Server { return start(t) },
		Open: func(address, cluster string, log *slog.Logger) (namingtest.Registry, error) {
			return New(Config{Address: address, Cluster: cluster, CheckTTL: 4 * time.Second, Logger: log})
		},
		Remove: func(t *testing.T, s namingtest.Server, cluster, node string) {
			r := open(t, Config{Address: s.Address()})
			l := registration{registry: r}
			require.NoError(t, l.put(t.Context(), "/v1/agent/service/deregister/"+cluster+"-"+node, nil))
		},
	}
}

func centres(start func(t *testing.T) anyServer) centretest.System {
	return centretest.System{
		Start: func(t *testing.T) centretest.Server { return start(t) },
		Open: func(t *testing.T, address string) centre.Source {
			return open(t, Config{Address: address}).Centre("")
		},
		Put: func(_ *testing.T, s centretest.Server, document string) { s.(anyServer).set(DefaultDocument, document) },
		Set: func(_ *testing.T, s centretest.Server, key, value string) { s.(anyServer).set(key, value) },
	}
}

func TestMain(m *testing.M) {
	registries(nil).AnnounceIfAsked()
	leaks.VerifyTestMain(m)
}

func open(t *testing.T, cfg Config) *Registry {
	t.Helper()
	r, err := New(cfg)
	require.NoError(t, err)
	t.Cleanup(func() { assert.NoError(t, r.Close()) })
	return r
}

func TestConformance(t *testing.T)       { registries(simulated).Run(t) }
func TestCentreConformance(t *testing.T) { centres(simulated).Run(t) }

func TestOnARealServer(t *testing.T) {
	if !*neighbours {
		testenv.LeftTo(t, "make neighbours")
	}
	t.Run("registry", func(t *testing.T) { registries(genuine).Run(t) })
	t.Run("centre", func(t *testing.T) { centres(genuine).Run(t) })
	t.Run("a Java coordinator is found", aJavaCoordinator)
	t.Run("access control", accessControl)
	t.Run("TLS", encrypted)
	t.Run("restart after expiry", func(t *testing.T) { restartAfterExpiry(t, genuine(t)) })
}

func TestRestartAfterExpiry(t *testing.T) { restartAfterExpiry(t, simulated(t)) }

// restartAfterExpiry checks that a node is listed although a crashed process has left an entry with an expired check
// under the same address.
func restartAfterExpiry(t *testing.T, s anyServer) {
	t.Parallel()
	r := open(t, Config{Address: s.Address(), CheckTTL: 4 * time.Second})
	crashed := registration{registry: r, node: service{ID: "default-10.0.0.1:8091", Address: "10.0.0.1", Port: 8091}}
	_, err := testenv.Answer(t, func(ctx context.Context) (any, error) { return nil, crashed.register(ctx) })
	require.NoError(t, err)
	namingtest.AwaitFound(t, r) // Nothing renews the check, so it expires.

	namingtest.Announce(t, r, "10.0.0.1:8091").AwaitListed()
	namingtest.AwaitFound(t, r, "10.0.0.1:8091")
}

// aJavaCoordinator checks that Qiao's clients find an unmodified Java coordinator in Consul, and run transactions on
// it.
func aJavaCoordinator(t *testing.T) {
	t.Parallel()
	s := testenv.Consul(t)
	tc := testenv.JavaTC(t, testenv.JavaTCOptions{Host: "127.0.0.2", Properties: map[string]string{ // Consul's health check connects to Host.
		"seata.registry.type": "consul", "seata.registry.consul.server-addr": s.Addr(), "seata.registry.consul.cluster": "java",
	}})
	r := open(t, Config{Address: s.Addr(), Cluster: "java"})
	namingtest.AwaitFound(t, r, tc.Advertised())
	c, err := client.Open(t.Context(), client.Config{Resolver: r, ApplicationID: "order"})
	require.NoError(t, err)
	defer func() { assert.NoError(t, c.Close(context.WithoutCancel(t.Context()))) }()
	require.NoError(t, c.TM().Run(t.Context(), tm.Options{}, func(ctx context.Context) error {
		assert.Contains(t, xid.FromContext(ctx), tc.Advertised())
		return nil
	}))
	tc.Stop()
	require.Eventually(t, func() bool { _, err := r.Resolve(t.Context()); return err != nil }, time.Minute, 20*time.Millisecond, "it has left the list")
}

// accessControl checks that a caller without a permission gets an error that says so. A caller that may read the
// settings document, but not the individual keys, must still get the document.
func accessControl(t *testing.T) {
	t.Parallel()
	const root = "11111111-2222-3333-4444-555555555555"
	s := testenv.Consul(t, `acl { enabled = true, default_policy = "deny", tokens { initial_management = "`+root+`", agent = "`+root+`" } }`)
	as := func(token string) *Registry {
		return open(t, Config{Address: s.Addr(), Token: token, Logger: slog.New(slog.DiscardHandler)})
	}
	require.Eventually(t, func() bool { // Consul accepts the initial token only a moment after it has started.
		_, err := as(root).Resolve(t.Context())
		return strings.Contains(err.Error(), "no coordinator is listed under")
	}, time.Minute, 20*time.Millisecond)
	token := func(name, rules string) string {
		text, err := json.Marshal(map[string]string{"Name": name, "Rules": rules})
		require.NoError(t, err)
		s.Do(t, http.MethodPut, "acl/policy", root, string(text))
		var made struct{ SecretID string }
		require.NoError(t, json.Unmarshal([]byte(s.Do(t, http.MethodPut, "acl/token", root, `{"Policies": [{"Name": "`+name+`"}]}`)), &made))
		return made.SecretID
	}
	server := as(token("server", `service "default" { policy = "write" } node_prefix "" { policy = "read" }`))
	client := as(token("client", `service "default" { policy = "read" } node_prefix "" { policy = "read" } key "seata.properties" { policy = "read" }`))
	n := namingtest.Announce(t, server, "10.0.0.1:8091")
	n.AwaitListed()
	namingtest.AwaitFound(t, client, "10.0.0.1:8091")
	namingtest.Announce(t, client, "10.0.0.2:8091").AwaitTrouble("Permission denied")
	for token, want := range map[string]string{"": "a token that has service:read", "wrong": "ACL not found"} {
		_, err := testenv.Answer(t, as(token).Resolve)
		require.ErrorContains(t, err, want)
	}
	n.Leave()

	s.Do(t, http.MethodPut, "kv/seata.properties", root, "client.a=1")
	settings, err := testenv.Answer(t, client.Centre("").Read)
	require.NoError(t, err)
	assert.Equal(t, map[string]string{"client.a": "1"}, settings)
	_, err = testenv.Answer(t, server.Centre("").Read)
	require.ErrorContains(t, err, "Permission denied")
}

func encrypted(t *testing.T) {
	t.Parallel()
	a := testenv.NewAuthority(t)
	a.Issue("server")
	a.Issue("client")
	s := testenv.Consul(t, `tls { https { verify_incoming = true, ca_file = "`+a.Path("ca.crt")+`", cert_file = "`+a.Path("server.crt")+`", key_file = "`+a.Path("server.key")+`" } }`)
	r := open(t, Config{Address: s.Addr(), TLS: a.Source("client").Lasting()})
	namingtest.Announce(t, r, "10.0.0.1:8091").AwaitListed()
	namingtest.AwaitFound(t, r, "10.0.0.1:8091")
	for want, cfg := range map[string]Config{
		"HTTP request to an HTTPS server":         {Address: s.Addr()},
		"certificate signed by unknown authority": {Address: "https://" + s.Addr()},
	} {
		_, err := testenv.Answer(t, open(t, cfg).Resolve)
		require.ErrorContains(t, err, want)
	}
	// With TLS 1.3, the server refuses the client after the handshake. So the request may see a closed connection
	// instead of the refusal.
	_, err := testenv.Answer(t, open(t, Config{Address: s.Addr(), TLS: a.Source("").Lasting()}).Resolve)
	require.Error(t, err)
	assert.Contains(t, certs.Other{Encrypt: "use TLS", Own: "cert-file"}.Remedy(err), "set cert-file", "%v", err)
}

// A node registers with the same names as in Java's registry, but with a TTL check.
func TestTheEntryOfANode(t *testing.T) {
	t.Parallel()
	s := startStandIn(t)
	r := open(t, Config{Address: s.address})
	node := namingtest.Announce(t, r, "[2001:db8::7]:8091")
	node.AwaitListed()
	s.mu.Lock()
	defer s.mu.Unlock()
	node.RegisteredOnce(len(s.requests["register"]))
	process := s.services["default-2001:db8::7:8091"].Meta[processKey]
	require.NotEmpty(t, process)
	assert.JSONEq(t, `{"ID": "default-2001:db8::7:8091", "Name": "default", "Tags": ["services"], "Address": "2001:db8::7", "Port": 8091,
		"Meta": {"qiao-process": "`+process+`"}, "Check": {"TTL": "10s", "Status": "passing", "DeregisterCriticalServiceAfter": "1m"}}`, s.requests["register"][0])
}

func TestConfigIsChecked(t *testing.T) {
	for want, cfg := range map[string]Config{
		"bad address":                      {},
		"want host:port, http://host:port": {Address: "consul://n:8500"},
		"holds credentials":                {Address: "http://u:secret@n:8500"},
		"want a name without blanks":       {Address: "n:8500", Cluster: "a/b"},
		"want 1s to 1h":                    {Address: "n:8500", CheckTTL: time.Millisecond},
	} {
		_, err := New(cfg)
		require.ErrorContains(t, err, want)
		assert.NotContains(t, err.Error(), "secret")
	}
	require.ErrorIs(t, open(t, Config{Address: "n:8500"}).Announce(t.Context(), "10.0.0.1", func(error) {}), naming.ErrAddress)
}

func TestTheFilesOfJavaAreUnderstood(t *testing.T) {
	path := filepath.Join(t.TempDir(), "registry.conf")
	require.NoError(t, os.WriteFile(path, []byte(strings.ReplaceAll(`registry { type = "consul", consul { serverAddr = "n:8500", aclToken = "t" } }
config { type = "consul", consul { serverAddr = "m:8500", aclToken = "u", key = "seata.yml" } }
service.vgroupMapping.default_tx_group = far`, ", ", "\n")), 0o600))
	cfg, err := FromFile(path, "")
	require.NoError(t, err)
	assert.Equal(t, Config{Address: "n:8500", Token: "t", Cluster: "far"}, cfg)
	cfg, document, err := CentreFromFile(path)
	require.NoError(t, err)
	assert.Equal(t, Config{Address: "m:8500", Token: "u"}, cfg)
	assert.Equal(t, "seata.yml", document)
}
