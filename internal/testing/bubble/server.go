// Package bubble runs the production coordinator, its HTTP API and real clients on an in-memory network, so that they
// can run inside a bubble of testing/synctest. The clock in a bubble is fake, so a test can keep the default timeouts
// and wait for minutes without taking real time. Start with [NewServer].
package bubble

import (
	"context"
	"log/slog"
	"net"
	"net/http"
	"reflect"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/client"
	"github.com/qiao-tx/qiao/server/api"
	"github.com/qiao-tx/qiao/server/coordinator"
	"github.com/qiao-tx/qiao/server/gateway"
	"github.com/qiao-tx/qiao/server/hazards"
	"github.com/qiao-tx/qiao/server/operator"
	"github.com/qiao-tx/qiao/server/peers"
	"github.com/qiao-tx/qiao/storage/memory"
)

// Address is the address of the Server on the in-memory network. No real socket listens on it.
const Address = "127.0.0.1:8091"

// Server is a coordinator that a test can stop and restart. Its in-memory store survives a restart.
type Server struct {
	t     *testing.T
	store *memory.Store
	// listener and stop are nil while the server is stopped.
	listener atomic.Pointer[listener]
	stop     func()
}

// NewServer starts a Server, which is stopped when the test ends.
func NewServer(t *testing.T) *Server {
	s := &Server{t: t, store: memory.New()}
	t.Cleanup(func() {
		s.Stop()
		assert.NoError(t, s.store.Close())
	})
	s.Start()
	return s
}

// Start starts a stopped Server.
func (s *Server) Start() {
	logger := slog.New(slog.DiscardHandler)
	registry := peers.New(logger)
	hazardLog := hazards.New(logger, time.Now)
	c, err := coordinator.New(s.t.Context(), coordinator.Config{
		Sole: true, Store: s.store, Dispatcher: registry, Address: Address, Logger: logger, Hazards: hazardLog,
	})
	require.NoError(s.t, err)
	require.NoError(s.t, c.Start(s.t.Context()))
	healthy := func() error { return nil }
	httpAPI := api.New(api.Config{
		Address: Address, Store: s.store, Coordinator: c, Peers: registry, Hazards: hazardLog, Ready: healthy, Logger: logger,
	})
	gw := gateway.New(gateway.Config{
		API: httpAPI, Coordinator: c, Peers: registry, StoreStats: s.store.Stats, Health: healthy, Logger: logger, Hazards: hazardLog,
		MaxConnections: 1024, MaxRequests: 1 << 16, FirstBytesTimeout: time.Minute,
	})
	l := newListener()
	served := make(chan error, 1)
	go func() { served <- gw.Serve(l) }()
	s.listener.Store(l)
	s.stop = func() {
		ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
		defer cancel()
		gw.Stop()
		assert.NoError(s.t, gw.Close(ctx))
		assert.NoError(s.t, <-served)
		httpAPI.Close()
		c.Close()
	}
}

// Stop closes all connections and refuses new ones.
func (s *Server) Stop() {
	if s.listener.Swap(nil) != nil {
		s.stop()
		s.stop = nil
	}
}

func (s *Server) dial(ctx context.Context, _ string) (net.Conn, error) {
	l := s.listener.Load()
	if l == nil {
		return nil, errRefused
	}
	return l.dial(ctx)
}

// HTTP returns a client whose requests all go to the Server.
func (s *Server) HTTP() *http.Client {
	dial := func(ctx context.Context, _, address string) (net.Conn, error) { return s.dial(ctx, address) }
	return &http.Client{Transport: &http.Transport{DialContext: dial, DisableKeepAlives: true}}
}

// Operator returns a client for the Server's operator API.
func (s *Server) Operator() *operator.Client {
	return &operator.Client{Server: Address, HTTP: s.HTTP()}
}

// Client connects an SDK client with the given application ID to the Server. The client is closed when the test ends.
func (s *Server) Client(application string) *client.Client {
	cfg := client.Config{Addresses: []string{Address}, ApplicationID: application, Logger: slog.New(slog.DiscardHandler)}
	// Set the dial function by reflection. The field is unexported, because only tests need it and the SDK should not
	// have to support it forever.
	dial := reflect.ValueOf(&cfg).Elem().FieldByName("dial")
	reflect.NewAt(dial.Type(), dial.Addr().UnsafePointer()).Elem().Set(reflect.ValueOf(s.dial))
	c, err := client.Open(s.t.Context(), cfg)
	require.NoError(s.t, err)
	s.t.Cleanup(func() {
		ctx, cancel := context.WithTimeout(context.Background(), time.Second)
		defer cancel()
		_ = c.Close(ctx) // may fail, because tests can end with work still unfinished
	})
	return c
}
