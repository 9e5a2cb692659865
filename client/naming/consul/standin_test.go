//go:build linux

package consul

import (
	"encoding/json"
	"io"
	"maps"
	"net"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/internal/testing/testenv"
)

// standIn is a fake Consul that implements the requests of this package, with the behaviour that was observed in Consul
// 1.16.2. "make neighbours" runs the same suites on a real Consul.
type standIn struct {
	t       *testing.T
	address string

	mu       sync.Mutex // held while the server is frozen
	server   *http.Server
	index    uint64
	changed  chan struct{}       // closed and replaced with each change
	services map[string]*listed  // by id
	kv       map[string]string   // survives a Kill
	requests map[string][]string // request bodies, by method and path
}

type listed struct {
	service
	name       string
	ttl        time.Duration
	lastPassed time.Time // when the service last passed its TTL check
	expired    bool
}

func startStandIn(t *testing.T) *standIn {
	s := &standIn{t: t, address: testenv.FreeAddress(t), kv: map[string]string{}, requests: map[string][]string{}}
	s.Restart()
	t.Cleanup(s.Kill)
	return s
}

func (s *standIn) Address() string { return s.address }
func (s *standIn) Kill()           { _ = s.server.Close() }
func (s *standIn) Freeze()         { s.mu.Lock() }
func (s *standIn) Thaw()           { s.mu.Unlock() }

// Forget takes the lock because Kill does not wait for handlers.
func (s *standIn) Forget() {
	s.mu.Lock()
	defer s.mu.Unlock()
	clear(s.kv)
}

func (s *standIn) Restart() {
	listener, err := net.Listen("tcp", s.address)
	require.NoError(s.t, err)
	mux := http.NewServeMux()
	mux.HandleFunc("PUT /v1/agent/service/register", s.register)
	mux.HandleFunc("GET /v1/agent/service/{id}", s.find)
	mux.HandleFunc("PUT /v1/agent/service/deregister/{id}", s.deregister)
	mux.HandleFunc("PUT /v1/agent/check/pass/{check}", s.pass)
	mux.HandleFunc("GET /v1/health/service/{name}", s.health)
	mux.HandleFunc("GET /v1/kv/{key...}", s.read)
	server := &http.Server{Handler: mux, ReadHeaderTimeout: time.Minute}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.server, s.index, s.changed, s.services = server, 10, make(chan struct{}), map[string]*listed{}
	go func() { _ = server.Serve(listener) }() // The server runs until Kill is called.
}

// notifyChange increments the index, and wakes the blocking queries.
func (s *standIn) notifyChange() {
	s.index++
	close(s.changed)
	s.changed = make(chan struct{})
}

func (s *standIn) register(w http.ResponseWriter, r *http.Request) {
	s.mu.Lock()
	defer s.mu.Unlock()
	text, _ := io.ReadAll(r.Body)
	s.requests["register"] = append(s.requests["register"], string(text))
	var body struct {
		service
		Name  string
		Check struct{ TTL string }
	}
	err := json.Unmarshal(text, &body)
	ttl, ttlErr := time.ParseDuration(body.Check.TTL)
	if err != nil || ttlErr != nil {
		http.Error(w, "Request decode failed", http.StatusBadRequest)
		return
	}
	entry := &listed{service: body.service, name: body.Name, ttl: ttl, lastPassed: time.Now()}
	if previous := s.services[body.ID]; previous != nil {
		entry.expired = previous.expired // Consul keeps the status of an existing check.
	}
	s.services[body.ID] = entry
	s.notifyChange()
}

func (s *standIn) find(w http.ResponseWriter, r *http.Request) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if l := s.services[r.PathValue("id")]; l != nil {
		_ = json.NewEncoder(w).Encode(l.service)
		return
	}
	http.Error(w, "unknown service ID: "+r.PathValue("id"), http.StatusNotFound)
}

func (s *standIn) deregister(w http.ResponseWriter, r *http.Request) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.services[r.PathValue("id")] == nil {
		http.Error(w, "Unknown service ID", http.StatusNotFound)
		return
	}
	delete(s.services, r.PathValue("id"))
	s.notifyChange()
}

func (s *standIn) pass(w http.ResponseWriter, r *http.Request) {
	s.mu.Lock()
	defer s.mu.Unlock()
	l := s.services[strings.TrimPrefix(r.PathValue("check"), "service:")]
	if l == nil {
		http.Error(w, "Unknown check ID", http.StatusNotFound)
		return
	}
	l.lastPassed = time.Now()
	if l.expired {
		l.expired = false
		s.notifyChange()
	}
}

// await implements Consul's blocking query: it delays the response until the data changes or the wait time has passed.
func (s *standIn) await(w http.ResponseWriter, r *http.Request) {
	since, _ := strconv.ParseUint(r.FormValue("index"), 10, 64)
	wait, _ := time.ParseDuration(r.FormValue("wait"))
	for late := time.After(wait); ; {
		s.mu.Lock()
		for _, l := range s.services {
			if !l.expired && time.Since(l.lastPassed) > l.ttl {
				l.expired = true
				s.notifyChange()
			}
		}
		changed := s.changed
		index := s.index
		s.mu.Unlock()
		if index != since {
			break
		}
		select {
		case <-changed:
			continue
		case <-time.After(100 * time.Millisecond): // Check periodically for expired services.
			continue
		case <-late:
		case <-r.Context().Done():
		}
		break
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	w.Header().Set("X-Consul-Index", strconv.FormatUint(s.index, 10))
}

func (s *standIn) health(w http.ResponseWriter, r *http.Request) {
	s.await(w, r)
	s.mu.Lock()
	defer s.mu.Unlock()
	found := []any{}
	for _, l := range s.services {
		if l.name == r.PathValue("name") && !l.expired {
			found = append(found, map[string]any{"Node": map[string]string{"Address": "127.0.0.1"}, "Service": l.service})
		}
	}
	_ = json.NewEncoder(w).Encode(found)
}

func (s *standIn) read(w http.ResponseWriter, r *http.Request) {
	s.await(w, r)
	s.mu.Lock()
	defer s.mu.Unlock()
	var found []kvPair
	for _, key := range slices.Sorted(maps.Keys(s.kv)) {
		if key == r.PathValue("key") || r.FormValue("recurse") != "" && strings.HasPrefix(key, r.PathValue("key")) {
			found = append(found, kvPair{key, []byte(s.kv[key])})
		}
	}
	if found == nil {
		w.WriteHeader(http.StatusNotFound)
		return
	}
	_ = json.NewEncoder(w).Encode(found)
}

// set writes a key, or deletes it if the value is empty.
func (s *standIn) set(key, value string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.kv[key] = value
	if value == "" {
		delete(s.kv, key)
	}
	s.notifyChange()
}
