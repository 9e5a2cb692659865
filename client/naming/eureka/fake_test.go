//go:build linux

package eureka

import (
	"encoding/json"
	"maps"
	"net"
	"net/http"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/internal/testing/testenv"
)

// fake implements the part of Eureka that this package uses. "make neighbours" runs the same suite on a real server.
type fake struct {
	t       *testing.T
	address string
	server  *http.Server

	mu     sync.Mutex        // held while the server is frozen
	leases map[string]*lease // by instance id
}

type lease struct {
	InstanceID, App string
	LeaseInfo       struct{ DurationInSecs int }
	text            json.RawMessage
	renewed         time.Time
}

func startFake(t *testing.T) *fake {
	f := &fake{t: t, address: testenv.FreeAddress(t), leases: map[string]*lease{}}
	f.Restart()
	t.Cleanup(f.Kill)
	return f
}

func (f *fake) Address() string { return f.address }
func (f *fake) Kill()           { _ = f.server.Close() }
func (f *fake) Freeze()         { f.mu.Lock() }
func (f *fake) Thaw()           { f.mu.Unlock() }

func (f *fake) Forget() {
	f.mu.Lock()
	defer f.mu.Unlock()
	clear(f.leases)
}

func (f *fake) Restart() {
	listener, err := net.Listen("tcp", f.address)
	require.NoError(f.t, err)
	mux := http.NewServeMux()
	mux.HandleFunc("POST /eureka/apps/{app}", f.register)
	mux.HandleFunc("GET /eureka/apps/{app}", f.list)
	mux.HandleFunc("/eureka/apps/{app}/{id}", f.instance)
	server := &http.Server{ReadHeaderTimeout: time.Minute, Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		f.mu.Lock()
		defer f.mu.Unlock()
		maps.DeleteFunc(f.leases, func(_ string, l *lease) bool {
			return time.Since(l.renewed) > time.Duration(l.LeaseInfo.DurationInSecs)*time.Second
		})
		mux.ServeHTTP(w, r)
	})}
	f.server = server
	go func() { _ = server.Serve(listener) }() // The server runs until Kill is called.
}

func (f *fake) register(w http.ResponseWriter, r *http.Request) {
	var body struct{ Instance json.RawMessage }
	err := json.NewDecoder(r.Body).Decode(&body)
	l := &lease{text: body.Instance, renewed: time.Now()}
	if err != nil || json.Unmarshal(l.text, l) != nil || l.App != r.PathValue("app") {
		w.WriteHeader(http.StatusBadRequest)
		return
	}
	f.leases[l.InstanceID] = l
	w.WriteHeader(http.StatusNoContent)
}

func (f *fake) list(w http.ResponseWriter, r *http.Request) {
	var all []json.RawMessage
	for _, l := range f.leases {
		if l.App == r.PathValue("app") {
			all = append(all, l.text)
		}
	}
	if all == nil {
		http.NotFound(w, r)
		return
	}
	_ = json.NewEncoder(w).Encode(map[string]any{"application": map[string]any{"instance": all}})
}

func (f *fake) instance(w http.ResponseWriter, r *http.Request) {
	switch l := f.leases[r.PathValue("id")]; {
	case l == nil:
		http.NotFound(w, r)
	case r.Method == http.MethodPut:
		l.renewed = time.Now()
	case r.Method == http.MethodDelete:
		delete(f.leases, l.InstanceID)
	default:
		_ = json.NewEncoder(w).Encode(map[string]any{"instance": l.text})
	}
}
