//go:build linux

package apollo

import (
	"encoding/json"
	"net"
	"net/http"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/internal/testing/testenv"
)

// standIn is a fake of Apollo's config service. Its responses must match the real responses in testdata/answers.json.
type standIn struct {
	t       *testing.T
	address string

	mu       sync.Mutex
	server   *http.Server
	changed  chan struct{} // closed and replaced with each release
	releases map[string]release
	last     int64             // the id of the latest release
	secrets  map[string]string // the secrets of the applications that have an access key
}

// release is the latest published version of a namespace.
type release struct {
	items map[string]string
	id    int64
}

func startStandIn(t *testing.T) *standIn {
	s := &standIn{t: t, address: testenv.FreeAddress(t), changed: make(chan struct{}), releases: map[string]release{}, secrets: map[string]string{}}
	s.Restart()
	t.Cleanup(s.Kill)
	return s
}

func (s *standIn) Address() string { return s.address }
func (s *standIn) Kill()           { _ = s.server.Close() }

// Forget takes the lock because Kill does not wait for handlers.
func (s *standIn) Forget() {
	s.mu.Lock()
	defer s.mu.Unlock()
	clear(s.releases)
}

func (s *standIn) Restart() {
	listener, err := net.Listen("tcp", s.address)
	require.NoError(s.t, err)
	mux := http.NewServeMux()
	mux.HandleFunc("GET /configs/{app}/{cluster}/{namespace}", s.configs)
	mux.HandleFunc("GET /notifications/v2", s.notifications)
	s.server = &http.Server{Handler: mux, ReadHeaderTimeout: time.Minute}
	go func(server *http.Server) { _ = server.Serve(listener) }(s.server) // Kill ends this goroutine
}

func (s *standIn) Release(application, namespace string, items map[string]string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.last++
	s.releases[application+"+default+"+namespace] = release{items, s.last}
	close(s.changed)
	s.changed = make(chan struct{})
}

func (s *standIn) AccessKey(application, secret string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.secrets[application] = secret
}

// admits reports whether the request is signed correctly, or needs no signature. Otherwise it responds with status 401.
func (s *standIn) admits(w http.ResponseWriter, r *http.Request, application string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	secret := s.secrets[application]
	at, err := time.ParseDuration(r.Header.Get("Timestamp") + "ms")
	if secret == "" || err == nil && r.Header.Get("Authorization") == signature(application, secret, r.RequestURI, time.UnixMilli(at.Milliseconds())).Get("Authorization") {
		return true
	}
	w.WriteHeader(http.StatusUnauthorized)
	return false
}

func (s *standIn) find(place string) (release, <-chan struct{}) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.releases[place], s.changed
}

func (s *standIn) configs(w http.ResponseWriter, r *http.Request) {
	app := r.PathValue("app")
	cluster := r.PathValue("cluster")
	namespace := r.PathValue("namespace")
	if !s.admits(w, r, app) {
		return
	}
	found, _ := s.find(strings.Join([]string{app, cluster, namespace}, "+"))
	if found.id == 0 {
		w.WriteHeader(http.StatusNotFound)
		return
	}
	_ = json.NewEncoder(w).Encode(map[string]any{
		"appId": app, "cluster": cluster, "namespaceName": namespace, "configurations": found.items, "releaseKey": "a",
	})
}

func (s *standIn) notifications(w http.ResponseWriter, r *http.Request) {
	app := r.FormValue("appId")
	if !s.admits(w, r, app) {
		return
	}
	var known []notification
	if json.Unmarshal([]byte(r.FormValue("notifications")), &known) != nil || len(known) != 1 {
		w.WriteHeader(http.StatusBadRequest)
		return
	}
	place := strings.Join([]string{app, r.FormValue("cluster"), known[0].Namespace}, "+")
	for late := time.After(time.Second); ; {
		found, changed := s.find(place)
		if found.id > known[0].ID && found.id > 0 {
			_ = json.NewEncoder(w).Encode([]any{map[string]any{
				"namespaceName": known[0].Namespace, "notificationId": found.id, "messages": map[string]any{"details": map[string]int64{place: found.id}},
			}})
			return
		}
		select {
		case <-changed:
		case <-late:
			w.WriteHeader(http.StatusNotModified)
			return
		case <-r.Context().Done():
			return
		}
	}
}
