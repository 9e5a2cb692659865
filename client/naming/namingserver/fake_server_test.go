//go:build linux

package namingserver

import (
	"encoding/json"
	"fmt"
	"maps"
	"net"
	"net/http"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/internal/testing/testenv"
)

// fakeServer imitates the observed behaviour of Seata's naming server 2.2.0, with the same paths and responses. The
// command "make neighbours" runs the same conformance suite against the real server.
type fakeServer struct {
	t       *testing.T
	address string
	// entryTTL is how long a node stays listed without a heartbeat.
	entryTTL time.Duration
	password string // If password is not empty, clients must log in with it as the user "seata".
	logins   atomic.Int64

	mu     sync.Mutex // Freeze holds mu, which blocks the requests.
	server *http.Server
	nodes  map[string]listedNode // The key consists of the namespace, the cluster and the unit.
	groups map[string]*groupState
}

type listedNode struct {
	entry
	lastHeartbeat time.Time
}

// groupState holds the cluster that serves a transaction service group, and the term of the group's last change.
type groupState struct {
	cluster string
	term    int64
	changed chan struct{} // changed is closed and replaced at each change.
}

// startFakeServer starts a server whose entries do not expire during a test, even if a busy machine delays the
// heartbeats.
func startFakeServer(t *testing.T) *fakeServer { return startFakeServerWithTTL(t, time.Hour) }

func startFakeServerWithTTL(t *testing.T, lifetime time.Duration) *fakeServer {
	s := &fakeServer{t: t, address: testenv.FreeAddress(t), entryTTL: lifetime}
	s.Restart()
	t.Cleanup(s.Kill)
	return s
}

func (s *fakeServer) Address() string { return s.address }
func (s *fakeServer) Kill()           { _ = s.server.Close() }
func (s *fakeServer) Forget()         {}
func (s *fakeServer) Freeze()         { s.mu.Lock() }
func (s *fakeServer) Thaw()           { s.mu.Unlock() }

func (s *fakeServer) Restart() {
	listener, err := net.Listen("tcp", s.address)
	require.NoError(s.t, err)
	s.mu.Lock()
	defer s.mu.Unlock()
	s.nodes, s.groups = map[string]listedNode{}, map[string]*groupState{}
	mux := http.NewServeMux()
	mux.HandleFunc("POST /api/v1/auth/login", s.login)
	mux.HandleFunc("POST /naming/v1/register", s.requireToken(s.register))
	mux.HandleFunc("POST /naming/v1/unregister", s.requireToken(s.unregister))
	mux.HandleFunc("GET /naming/v1/discovery", s.requireToken(s.discovery))
	mux.HandleFunc("POST /naming/v1/watch", s.requireToken(s.watch))
	s.server = &http.Server{Handler: mux, ReadHeaderTimeout: time.Minute}
	go func(server *http.Server) { _ = server.Serve(listener) }(s.server) // Serve runs until Kill.
}

func (s *fakeServer) login(w http.ResponseWriter, r *http.Request) {
	var user map[string]string
	if s.password == "" {
		http.NotFound(w, r)
	} else if json.NewDecoder(r.Body).Decode(&user) != nil || user["username"] != "seata" || user["password"] != s.password {
		_, _ = w.Write([]byte(`{"code":"401","message":"Login failed","success":false}`))
	} else {
		_, _ = fmt.Fprintf(w, `{"code":"200","message":"success","data":"Bearer %d","success":true}`, s.logins.Add(1))
	}
}

func (s *fakeServer) requireToken(handle http.HandlerFunc) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		if s.password != "" && r.Header.Get("Authorization") != "Bearer "+strconv.FormatInt(s.logins.Load(), 10) {
			http.Error(w, "Full authentication is required", http.StatusUnauthorized)
			return
		}
		handle(w, r)
	}
}

func key(r *http.Request) string {
	q := r.URL.Query()
	return q.Get("namespace") + "/" + q.Get("clusterName") + "/" + q.Get("unit")
}

func (s *fakeServer) group(name string) *groupState {
	if s.groups[name] == nil {
		s.groups[name] = &groupState{changed: make(chan struct{})}
	}
	return s.groups[name]
}

// notifyChange updates the groups that the node's entry lists, and wakes their watchers.
func (s *fakeServer) notifyChange(e entry, term int64) {
	groups, _ := e.Metadata["vGroup"].(map[string]any)
	for name := range groups {
		g := s.group(name)
		g.cluster = e.Cluster
		g.term = term
		close(g.changed)
		g.changed = make(chan struct{})
	}
}

// removeExpired removes the nodes whose heartbeats have stopped. The real server does this periodically.
func (s *fakeServer) removeExpired() {
	for at, n := range s.nodes {
		if time.Since(n.lastHeartbeat) > s.entryTTL {
			delete(s.nodes, at)
			s.notifyChange(n.entry, -1)
		}
	}
}

func (s *fakeServer) register(w http.ResponseWriter, r *http.Request) {
	s.mu.Lock()
	defer s.mu.Unlock()
	var e entry
	if json.NewDecoder(r.Body).Decode(&e) != nil {
		w.WriteHeader(http.StatusBadRequest)
		return
	}
	before, known := s.nodes[key(r)]
	if !known || e.Term > before.Term {
		before.entry = e
		s.notifyChange(e, e.Term)
	}
	s.nodes[key(r)] = listedNode{before.entry, time.Now()}
	_, _ = w.Write([]byte(`{"code":"200","message":"node has registered successfully!","success":true}`))
}

func (s *fakeServer) unregister(w http.ResponseWriter, r *http.Request) {
	s.mu.Lock()
	defer s.mu.Unlock()
	var e entry
	if json.NewDecoder(r.Body).Decode(&e) != nil {
		w.WriteHeader(http.StatusBadRequest)
		return
	}
	delete(s.nodes, key(r))
	s.notifyChange(e, e.Term)
	_, _ = w.Write([]byte(`{"code":"200","message":"node has unregistered successfully!","success":true}`))
}

func (s *fakeServer) discovery(w http.ResponseWriter, r *http.Request) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.removeExpired()
	name := r.URL.Query().Get("vGroup")
	g := s.group(name)
	units := []any{}
	for _, n := range s.nodes {
		groups, _ := n.Metadata["vGroup"].(map[string]any)
		if _, serves := groups[name]; serves && n.Cluster == g.cluster && n.Namespace == r.URL.Query().Get("namespace") {
			units = append(units, map[string]any{"unitName": n.Unit, "namingInstanceList": []entry{n.entry}})
		}
	}
	_ = json.NewEncoder(w).Encode(map[string]any{
		"clusterList": []any{map[string]any{"clusterName": g.cluster, "clusterType": "default", "unitData": units}}, "term": g.term,
	})
}

func (s *fakeServer) watch(w http.ResponseWriter, r *http.Request) {
	q := r.URL.Query()
	since, _ := strconv.ParseInt(q.Get("clientTerm"), 10, 64)
	wait, err := strconv.Atoi(q.Get("timeout"))
	if err != nil {
		w.WriteHeader(http.StatusBadRequest)
		return
	}
	s.mu.Lock()
	g := s.group(q.Get("vGroup"))
	changed := g.changed
	newer := g.term > since
	s.mu.Unlock()
	for late := time.After(time.Duration(wait) * time.Millisecond); !newer; {
		select {
		case <-changed:
			newer = true
		case <-time.After(s.entryTTL / 16):
			s.mu.Lock()
			s.removeExpired()
			s.mu.Unlock()
		case <-late:
			w.WriteHeader(http.StatusNotModified)
			return
		case <-r.Context().Done():
			return
		}
	}
}

// registered returns the current entries, sorted by port.
func (s *fakeServer) registered() (entries []entry) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, n := range s.nodes {
		n.Metadata = maps.Clone(n.Metadata) // The caller may modify the map.
		entries = append(entries, n.entry)
	}
	slices.SortFunc(entries, func(a, b entry) int { return a.Transaction.Port - b.Transaction.Port })
	return entries
}
