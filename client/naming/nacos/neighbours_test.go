//go:build linux

package nacos

import (
	"encoding/json"
	"flag"
	"net/http"
	"net/url"
	"os"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/client/naming/namingtest"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
)

// neighbours is the flag that "make neighbours" sets to test against a real server.
var neighbours = flag.Bool("neighbours", false, "also test on a real server, which is compiled the first time")

// nacosServer adapts a real Nacos server for the conformance suites.
type nacosServer struct{ *testenv.NacosServer }

func (s nacosServer) Address() string { return s.Addr() }

// realSystem returns a System whose tests share the server s, because Nacos takes long to start. Only one group of
// tests uses the server at a time.
func realSystem(s nacosServer) namingtest.System {
	var turn sync.Mutex
	return namingtest.System{
		Start: func(t *testing.T) namingtest.Server {
			turn.Lock()
			t.Cleanup(turn.Unlock)
			return s
		},
		Open:   open,
		Remove: removeInstance,
	}
}

// removeInstance deletes a node's instance through the HTTP API of a nacosServer.
func removeInstance(t *testing.T, s namingtest.Server, cluster, node string) {
	s.(nacosServer).Do(t, http.MethodDelete, "v1/ns/instance", instanceParams("tc-of-"+cluster, cluster, node))
}

// instanceParams returns the parameters that identify a node's instance in Nacos's HTTP API.
func instanceParams(application, cluster, node string) url.Values {
	ip, port, _ := strings.Cut(node, ":")
	return url.Values{"serviceName": {"DEFAULT_GROUP@@" + application}, "clusterName": {cluster}, "ip": {ip}, "port": {port}, "ephemeral": {"true"}}
}

// These tests check behaviour that the fake server cannot show.
func TestOnARealServer(t *testing.T) {
	if !*neighbours {
		testenv.LeftTo(t, "make neighbours")
	}
	t.Run("conformance", func(t *testing.T) { realSystem(nacosServer{testenv.Nacos(t, "")}).Run(t) })
	t.Run("clients of both kinds see each other", bothKindsOfClients)
	t.Run("a Java coordinator is found", aJavaCoordinator)
	t.Run("its answers have the recorded form", recordedAnswers)
	t.Run("users", users)
}

// Polaris also speaks the protocol of Nacos, so the conformance suite runs on it too.
//
// On a busy machine, "a node dies" fails in rare cases because of a bug in Polaris 1.18.1: it logs InstanceOffline, but
// keeps listing the node, in its HTTP API too.
func TestOnPolaris(t *testing.T) {
	if !*neighbours {
		testenv.LeftTo(t, "make neighbours")
	}
	system := namingtest.System{
		Start:  func(t *testing.T) namingtest.Server { return nacosServer{testenv.Polaris(t)} },
		Open:   open,
		Remove: removeInstance,
		// Polaris 1.18.1 deadlocks 5 s after a notification that is not acknowledged, because notifyOutDateInFlight
		// deletes from a map that it has locked for reading. Scenarios close their clients right after a change, so
		// they can leave such a notification behind.
		ServerPerScenario: true,
	}
	system.Unfit = map[string]string{
		"a node hangs":                 "Polaris 1.18.1 ends with a nil pointer when it gives up a client that stands still",
		"the registry does not answer": "when Polaris has stood still it may go on listing a node for which its own log says InstanceOffline",
	}
	system.Run(t)
}

// bothKindsOfClients checks that Qiao's instances appear in the same list as instances that registered over HTTP, as
// nacos-client 1.4 does.
func bothKindsOfClients(t *testing.T) {
	t.Parallel()
	s := testenv.Nacos(t, "")
	r, err := New(Config{Servers: []string{s.Addr()}})
	require.NoError(t, err)
	defer func() { require.NoError(t, r.Close()) }()
	s.Do(t, http.MethodPost, "v1/ns/instance", instanceParams("seata-server", "default", "10.0.0.1:8091"))
	namingtest.AwaitFound(t, r, "10.0.0.1:8091")
	namingtest.Announce(t, r, "10.0.0.2:8091").AwaitListed()
	namingtest.AwaitFound(t, r, "10.0.0.1:8091", "10.0.0.2:8091")
	list := s.Do(t, http.MethodGet, "v1/ns/instance/list", url.Values{"serviceName": {"DEFAULT_GROUP@@seata-server"}, "clusters": {"default"}})
	assert.Contains(t, list, `"10.0.0.2"`)
}

// aJavaCoordinator checks that Qiao finds an unmodified Java coordinator, which registers with its own nacos-client.
func aJavaCoordinator(t *testing.T) {
	t.Parallel()
	s := testenv.Nacos(t, "")
	r, err := New(Config{Servers: []string{s.Addr()}})
	require.NoError(t, err)
	defer func() { require.NoError(t, r.Close()) }()
	tc := testenv.JavaTC(t, testenv.JavaTCOptions{Properties: map[string]string{
		"seata.registry.type": "nacos", "seata.registry.nacos.server-addr": s.Addr(), "seata.registry.nacos.cluster": "default",
	}})
	namingtest.AwaitFound(t, r, tc.Advertised())
}

// recordedAnswers checks that the recorded responses, which the fake server replays, have the same form as the real
// server's.
func recordedAnswers(t *testing.T) {
	t.Parallel()
	s := testenv.Nacos(t, "")
	real := record(t, s.Addr())
	text, err := json.MarshalIndent(real, "", "  ")
	require.NoError(t, err)
	if *rewrite {
		require.NoError(t, os.WriteFile("testdata/answers.json", append(text, '\n'), 0o600))
	}
	recorded, err := os.ReadFile("testdata/answers.json")
	require.NoError(t, err)
	var known map[string]response
	require.NoError(t, json.Unmarshal(recorded, &known))
	for kind, body := range real {
		var a response
		require.NoError(t, json.Unmarshal(body, &a))
		assert.Equal(t, known[kind].ResultCode, a.ResultCode, kind)
		assert.Equal(t, known[kind].ErrorCode, a.ErrorCode, kind)
		if kind == "ServiceQueryRequest" {
			assert.Equal(t, known[kind].ServiceInfo, a.ServiceInfo)
		}
	}
}

func users(t *testing.T) {
	t.Parallel()
	s := testenv.Nacos(t, "correct horse")
	try := func(username, password string) error {
		r, err := New(Config{Servers: []string{s.Addr()}, Username: username, Password: password})
		require.NoError(t, err)
		defer func() { require.NoError(t, r.Close()) }()
		_, err = testenv.Answer(t, r.Resolve)
		return err
	}
	require.Eventually(t, func() bool { // rnacos creates its first user only a moment after it has started.
		return strings.Contains(try("nacos", "correct horse").Error(), "no coordinator is listed under")
	}, time.Minute, time.Second)
	require.ErrorContains(t, try("nacos", "wrong"), `the user "nacos" cannot log in`)
	require.ErrorContains(t, try("", ""), "403")
}
