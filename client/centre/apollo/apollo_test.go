//go:build linux

package apollo

import (
	"encoding/json"
	"flag"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/client/centre"
	"github.com/qiao-tx/qiao/client/centre/centretest"
	"github.com/qiao-tx/qiao/client/naming/webapi"
	"github.com/qiao-tx/qiao/internal/testing/leaks"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
)

var (
	// "make neighbours" sets the flag -neighbours.
	neighbours = flag.Bool("neighbours", false, "also test on a real config service, which "+testenv.ApolloVariable+" names")
	rewrite    = flag.Bool("rewrite", false, "write testdata/answers.json from a real config service, with -neighbours")
)

func TestMain(m *testing.M) { leaks.VerifyTestMain(m) }

// anyServer is either the fake config service (standIn) or a real one.
type anyServer interface {
	centretest.Server
	Release(application, namespace string, items map[string]string)
	AccessKey(application, secret string)
}

type realServer struct{ *testenv.ApolloServer }

func (s realServer) Address() string { return s.Addr() }

func open(t *testing.T, cfg Config) *App {
	t.Helper()
	a, err := New(cfg)
	require.NoError(t, err)
	t.Cleanup(func() { assert.NoError(t, a.Close()) })
	return a
}

// runSuites runs the tests that both the fake and the real server must pass. start returns a server without settings.
func runSuites(t *testing.T, start func(t *testing.T) anyServer) {
	t.Run("a new server", func(t *testing.T) {
		s := start(t)
		t.Run("answers", func(t *testing.T) { testRecordedAnswers(t, s) })
		t.Run("namespaces", func(t *testing.T) { testNamespaces(t, s) })
		t.Run("access key", func(t *testing.T) { testAccessKey(t, s) })
	})
	t.Run("conformance", func(t *testing.T) {
		const document = "seata.txt" // a text namespace, so it can hold the suite's documents
		centretest.System{
			Start: func(t *testing.T) centretest.Server { return start(t) },
			Open: func(t *testing.T, address string) centre.Source {
				return open(t, Config{Servers: []string{address}}).Centre(document)
			},
			Put: func(_ *testing.T, s centretest.Server, text string) {
				s.(anyServer).Release(DefaultAppID, document, map[string]string{contentKey: text})
			},
		}.Run(t)
	})
}

func TestConformance(t *testing.T) {
	runSuites(t, func(t *testing.T) anyServer { return startStandIn(t) })
}

func TestOnARealServer(t *testing.T) {
	if !*neighbours {
		testenv.LeftTo(t, "make neighbours")
	}
	s := realServer{testenv.Apollo(t)} // the tests share one server, because it takes long to start
	var turn sync.Mutex
	runSuites(t, func(t *testing.T) anyServer {
		turn.Lock()
		t.Cleanup(turn.Unlock)
		s.Forget()
		return s
	})
}

// testNamespaces checks both ways to store settings: as items, which Java's script apollo-config.sh writes, and as a
// document in a text namespace.
func testNamespaces(t *testing.T, s anyServer) {
	a := open(t, Config{Servers: []string{"http://" + s.Address() + "/"}, AppID: "shop"})
	items := map[string]string{"service.vgroupMapping.order_group": "east", "client.tm.defaultGlobalTransactionTimeout": "7000", "name": "桥 = a\n"}
	s.Release("shop", "application", items)
	s.Release("shop", "seata.yml", map[string]string{contentKey: "seata: {client: {tm: {commitRetryCount: 7}}}"})
	s.Release("shop", "flow.json", map[string]string{contentKey: "[]"})
	for namespace, want := range map[string]map[string]string{"": items, "seata.yml": {"seata.client.tm.commitRetryCount": "7"}, "other": nil} {
		settings, err := testenv.Answer(t, a.Centre(namespace).Read)
		require.NoError(t, err)
		assert.Equal(t, want, settings, namespace)
	}
	text, err := testenv.Answer(t, a.Centre("flow.json").Text)
	require.NoError(t, err)
	assert.Equal(t, "[]", text)
	_, err = testenv.Answer(t, a.Centre("").Text)
	require.ErrorContains(t, err, "name a namespace of another format, such as application.json")
	_, err = a.Centre("../x").Read(t.Context())
	require.ErrorContains(t, err, "has letters, digits")
}

func testAccessKey(t *testing.T, s anyServer) {
	s.Release("keyed", "application", map[string]string{"client.a": "1"})
	s.AccessKey("keyed", "correct horse")
	read := func(secret string) error {
		_, err := testenv.Answer(t, open(t, Config{Servers: []string{s.Address()}, AppID: "keyed", Secret: secret}).Centre("").Read)
		return err
	}
	require.Eventually(t, func() bool { return read("") != nil }, time.Minute, 20*time.Millisecond, "the server has not heard of the key")
	require.NoError(t, read("correct horse"))
	for _, secret := range []string{"", "wrong"} {
		require.ErrorContains(t, read(secret), "the secret of the access key of keyed is missing or wrong")
	}
	changed := make(chan struct{}, 10)
	ended := make(chan struct{})
	a := open(t, Config{Servers: []string{s.Address()}, AppID: "keyed", Secret: "correct horse"})
	go func() {
		defer close(ended)
		a.Centre("").Watch(t.Context(), func() { changed <- struct{}{} })
	}()
	t.Cleanup(func() { <-ended }) // Watch returns when t.Context ends

	<-changed // the call at the start of the watch
	<-changed // the call after the first long poll, which must be signed too
}

// answer is a config service's response. The body matters only if the status is 200.
type answer struct {
	Status int             `json:"status"`
	Body   json.RawMessage `json:"body,omitempty"`
}

// testRecordedAnswers sends a server every kind of request that this package makes, and compares the responses with the
// recorded responses of a real server.
func testRecordedAnswers(t *testing.T, s anyServer) {
	a := open(t, Config{Servers: []string{s.Address()}})
	found := map[string]answer{}
	ask := func(name, path string, query url.Values) {
		body := map[string]any{}
		var list []any
		var into any = &body
		if query != nil {
			into = &list
		}
		err := a.call(t.Context(), a.servers[0], webapi.Question{Method: http.MethodGet, Path: path, Query: query, Wait: time.Minute}, into)
		got := answer{Status: http.StatusOK}
		for _, status := range []int{http.StatusNotFound, http.StatusNotModified} {
			if webapi.Refused(err, status) {
				got.Status = status
				err = nil
			}
		}
		require.NoError(t, err)
		if delete(body, "releaseKey"); got.Status == http.StatusOK {
			text, err := json.Marshal(into)
			require.NoError(t, err)
			got.Body = text
		}
		found[name] = got
	}
	news := url.Values{"appId": {DefaultAppID}, "cluster": {DefaultCluster}, "notifications": {`[{"namespaceName":"application","notificationId":-1}]`}}
	ask("settings before a release", "/configs/seata-server/default/application", nil)
	ask("news before a release", "/notifications/v2", news)
	s.Release(DefaultAppID, "application", map[string]string{"client.a": "1"})
	ask("news", "/notifications/v2", news)
	ask("settings", "/configs/seata-server/default/application", nil)

	text, err := json.MarshalIndent(found, "", "  ")
	require.NoError(t, err)
	const file = "testdata/answers.json"
	if _, real := s.(realServer); real && *rewrite {
		require.NoError(t, os.MkdirAll("testdata", 0o755))
		require.NoError(t, os.WriteFile(file, append(text, '\n'), 0o644))
	}
	known, err := os.ReadFile(file)
	require.NoError(t, err)
	require.JSONEq(t, string(known), string(text))
}

// The expected value comes from Apollo's own class Signature.
func TestSignature(t *testing.T) {
	header := signature("shop", "df23df3f59884980844ff3dada30fa97", "/configs/100004458/default/application?ip=10.0.0.1", time.UnixMilli(1576478257344))
	assert.Equal(t, http.Header{"Authorization": {"Apollo shop:EoKyziXvKqzHgwx+ijDJwgVTDgE="}, "Timestamp": {"1576478257344"}}, header)
}

func TestConfigIsChecked(t *testing.T) {
	for want, cfg := range map[string]Config{
		"no address is given":              {},
		"want host:port, http://host:port": {Servers: []string{"apollo://n:8080"}},
		"holds credentials":                {Servers: []string{"http://u:secret@n:8080"}},
		"want letters, digits":             {Servers: []string{"n:8080"}, AppID: "a/b"},
	} {
		_, err := New(cfg)
		require.ErrorContains(t, err, want)
		assert.NotContains(t, err.Error(), "secret")
	}
	for address, want := range map[string]string{
		"n:8080": "n:8080", "http://apollo.internal/": "apollo.internal:80", "https://apollo.internal": "apollo.internal:443", "http://[::1]": "[::1]:80",
	} {
		assert.Equal(t, want, open(t, Config{Servers: []string{address}}).servers[0].Address)
	}
}

func TestTheFilesOfJavaAreUnderstood(t *testing.T) {
	for name, text := range map[string]string{
		"registry.conf": `config {
  type = "apollo"
  apollo {
    appId = "shop"
    apolloMeta = "http://m:8801"
    apolloConfigService = "http://a:8080,http://b:8080"
    namespace = "seata"
    apolloAccesskeySecret = "s"
    cluster = "east"
  }
}`,
		"application.yml": `seata:
  config:
    type: apollo
    apollo: {app-id: shop, apollo-config-service: "http://a:8080,http://b:8080", namespace: seata, apollo-access-key-secret: s, cluster: east}`,
	} {
		path := filepath.Join(t.TempDir(), name)
		require.NoError(t, os.WriteFile(path, []byte(text), 0o600))
		cfg, namespace, err := CentreFromFile(path)
		require.NoError(t, err)
		assert.Equal(t, Config{Servers: []string{"http://a:8080", "http://b:8080"}, AppID: "shop", Cluster: "east", Secret: "s"}, cfg)
		assert.Equal(t, "seata", namespace)
	}
	path := filepath.Join(t.TempDir(), "a.properties")
	require.NoError(t, os.WriteFile(path, []byte("config.type=apollo\n"), 0o600))
	_, _, err := CentreFromFile(path)
	require.ErrorContains(t, err, "config.apollo.apolloConfigService is missing")
}
