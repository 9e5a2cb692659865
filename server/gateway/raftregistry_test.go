package gateway

import (
	"crypto/tls"
	"encoding/json"
	"io"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/server/operator"
)

func ledBy(leader string, term uint64) Topology {
	return Topology{Self: "a:1", Nodes: []string{"a:1", "b:2"}, Leader: leader, Term: term}
}

func TestRaftRegistryListsNodes(t *testing.T) {
	list := func(topology Topology, group string) []byte {
		s, w := Server{cfg: Config{Topology: func() Topology { return topology }}}, httptest.NewRecorder()
		s.listNodes(w, httptest.NewRequest(http.MethodGet, nodesPath+"?group="+group, nil))
		return w.Body.Bytes()
	}
	assert.JSONEq(t, `{"storeMode": "raft", "term": 0, "nodes": [{"group": "default", "role": "LEADER",
		"control": {"host": "::1", "port": 8091}, "transaction": {"host": "::1", "port": 8091},
		"metadata": {"external": [{"host": "::1", "controlPort": 8091, "transactionPort": 8091}]}}]}`,
		string(list(Topology{Self: "[::1]:8091"}, "")))
	type node struct{ Group, Role string }
	type answer struct {
		StoreMode string
		Term      int
		Nodes     []node
	}
	for name, c := range map[string]struct {
		Topology
		group string
		want  answer
	}{
		"a leader":              {ledBy("b:2", 7), "g", answer{"raft", 7, []node{{"g", "FOLLOWER"}, {"g", "LEADER"}}}},
		"no leader":             {ledBy("", 7), "g", answer{"raft", 0, []node{{"g", "FOLLOWER"}, {"g", "FOLLOWER"}}}},
		"no leader, new client": {ledBy("", 7), "", answer{"raft", 0, []node{{"default", "LEADER"}, {"default", "FOLLOWER"}}}},
		"a shared store":        {Topology{Self: "a:1", Shared: true, Term: 1}, "g", answer{"db", 1, []node{{"g", "MEMBER"}}}},
	} {
		var got answer
		require.NoError(t, json.Unmarshal(list(c.Topology, c.group), &got))
		assert.Equal(t, c.want, got, name)
	}
}

func TestRaftRegistryWatch(t *testing.T) {
	const change = 15 * time.Second
	steady, grown := ledBy("a:1", 7), ledBy("a:1", 7)
	grown.Nodes = append(grown.Nodes, "c:3")
	for name, c := range map[string]struct {
		form  string
		later Topology
		stop  bool
		code  int
		after time.Duration
	}{
		"no change":              {"g=7", steady, false, http.StatusNotModified, watchTimeout},
		"a new leader":           {"g=7", ledBy("b:2", 8), false, http.StatusOK, change},
		"a new node":             {"g=7", grown, false, http.StatusOK, change},
		"cut off":                {"g=7", ledBy("", 8), false, http.StatusNotModified, change},
		"the server stops":       {"g=7", steady, true, http.StatusOK, change},
		"an old term":            {"g=6", steady, false, http.StatusOK, watchInterval},
		"another cluster's term": {"g=99", steady, false, http.StatusOK, watchInterval},
		"no term":                {"", steady, false, http.StatusBadRequest, 0},
		"a bad term":             {"g=x", steady, false, http.StatusBadRequest, 0},
		"too long":               {strings.Repeat("g", maxRegistryBody) + "=7", steady, false, http.StatusBadRequest, 0},
	} {
		synctest.Test(t, func(t *testing.T) {
			began := time.Now()
			s := Server{stop: make(chan struct{}), cfg: Config{Topology: func() Topology {
				if time.Since(began) < change {
					return steady
				}
				return c.later
			}}}
			if c.stop {
				time.AfterFunc(change, s.Stop)
			}
			w := httptest.NewRecorder()
			r := httptest.NewRequest(http.MethodPost, watchPath, strings.NewReader(c.form))
			r.Header.Set("Content-Type", "application/x-www-form-urlencoded")
			s.watchNodes(w, r)
			assert.Equal(t, c.code, w.Code, name)
			assert.Equal(t, c.after, time.Since(began), name)
		})
	}
}

// askRegistry sends an HTTP request, and returns the status and the body. The status is 0 if the connection broke.
func (w *world) askRegistry(method, path, authorization, body string) (int, string) {
	r, err := http.NewRequestWithContext(w.t.Context(), method, "http://"+w.address+path, strings.NewReader(body))
	require.NoError(w.t, err)
	r.Close = true
	r.Header.Set("Authorization", authorization)
	response, err := http.DefaultClient.Do(r)
	if err != nil {
		return 0, err.Error()
	}
	defer response.Body.Close()
	text, err := io.ReadAll(response.Body)
	require.NoError(w.t, err)
	return response.StatusCode, string(text)
}

func TestRaftRegistryLogin(t *testing.T) {
	start := func(protected ...string) *world {
		return newWorld(t, func(c *Config) {
			c.Topology = func() Topology { return ledBy("a:1", 1) }
			c.Protected = protected
			c.Admit = func(w http.ResponseWriter, r *http.Request, _ operator.Role) bool {
				switch r.Header.Get("Authorization") {
				case "Bearer right":
					return true
				case "Bearer unreadable":
					w.WriteHeader(http.StatusServiceUnavailable)
				default:
					w.WriteHeader(http.StatusUnauthorized)
				}
				return false
			}
		})
	}
	unprotected := start()
	protected := start(metadataPath)
	for password, want := range map[string]int{"right": http.StatusOK, "wrong": http.StatusUnauthorized, "unreadable": 0} {
		login := `{"username": "seata", "password": "` + password + `"}`
		_, text := unprotected.askRegistry(http.MethodPost, loginPath, "", login)
		assert.JSONEq(t, `{"code": "200", "message": "success", "success": true, "data": "Bearer `+password+`"}`, text)
		code, _ := protected.askRegistry(http.MethodPost, loginPath, "", login)
		assert.Equal(t, want, code, password)
		code, _ = protected.askRegistry(http.MethodGet, nodesPath, "Bearer "+password, "")
		assert.Equal(t, want, code, password)
	}
	code, _ := protected.askRegistry(http.MethodPost, watchPath, "", "")
	assert.Equal(t, http.StatusUnauthorized, code)
	code, _ = protected.askRegistry(http.MethodPost, loginPath, "", "{")
	assert.Equal(t, http.StatusBadRequest, code)
}

// Java's clients do not use TLS for the registry endpoints either, so the networks in TLS.Plain may use these endpoints
// without TLS.
func TestRaftRegistryWithoutTLS(t *testing.T) {
	for network, want := range map[string]int{"127.0.0.0/8": http.StatusOK, "192.0.2.0/24": http.StatusBadRequest} {
		w := newWorld(t, func(c *Config) {
			c.Topology = func() Topology { return ledBy("a:1", 1) }
			c.TLS = TLS{Config: new(tls.Config), Plain: []netip.Prefix{netip.MustParsePrefix(network)}}
			c.API = http.NotFoundHandler()
		})
		code, _ := w.askRegistry(http.MethodGet, nodesPath, "", "")
		assert.Equal(t, want, code, network)
		for _, path := range []string{"/metrics", loginPath} { // A GET of loginPath would reach the API.
			code, _ = w.askRegistry(http.MethodGet, path, "", "")
			assert.Equal(t, http.StatusBadRequest, code, path)
		}
	}
}
