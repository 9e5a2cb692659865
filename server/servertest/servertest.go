// Package servertest runs a transaction coordinator inside a test's own process,
// as net/http/httptest does with a web server.
//
// It is the production coordinator with an in-memory store, so it loses everything when it stops. Use [Start] in a
// test, and [NewServer] where there is no [testing.TB].
//
//	c, err := client.Open(ctx, client.Config{
//		Addresses: []string{servertest.Start(t)}, ApplicationID: "order-service",
//	})
package servertest

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"sync"
	"testing"
	"time"

	"github.com/qiao-tx/qiao/internal/build"
	"github.com/qiao-tx/qiao/server/api"
	"github.com/qiao-tx/qiao/server/console"
	"github.com/qiao-tx/qiao/server/coordinator"
	"github.com/qiao-tx/qiao/server/gateway"
	"github.com/qiao-tx/qiao/server/peers"
	"github.com/qiao-tx/qiao/storage/memory"
)

const (
	maxConnections    = 1024
	maxRequests       = 1 << 16
	firstBytesTimeout = time.Minute
	// stopTimeout bounds the wait for requests under way.
	stopTimeout = time.Minute
)

// Start runs a coordinator on a free port of the loopback until the test ends, and
// returns its address, host:port. Clients opened after it must be closed before the
// test ends, which t.Cleanup does in the right order. The coordinator's log is shown
// when the test fails or is verbose.
func Start(t testing.TB) (address string) {
	t.Helper()
	s, err := listen(t.Context(), t.Output())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := s.Close(); err != nil {
			t.Errorf("stop the coordinator: %v", err)
		}
	})
	return s.Address
}

// Server is a running coordinator.
type Server struct {
	// Address is its host:port, for client.Config.Addresses.
	Address string

	stopOnce func() error
	// The parts, in the order in which they start.
	store       *memory.Store
	coordinator *coordinator.Coordinator
	api         *api.Server
	gateway     *gateway.Server
	served      chan error
}

// NewServer is [Start] for code that has no [testing.TB], such as an example or TestMain. It discards the
// coordinator's log. The caller must close the Server.
func NewServer() (*Server, error) { return listen(context.Background(), io.Discard) }

// Close stops the coordinator. Close its clients first. Further calls return the result of the first.
func (s *Server) Close() error { return s.stopOnce() }

func listen(ctx context.Context, log io.Writer) (*Server, error) {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return nil, fmt.Errorf("start a coordinator: %w", err)
	}
	s, err := start(ctx, log, listener)
	if err != nil {
		return nil, fmt.Errorf("start a coordinator: %w", errors.Join(err, listener.Close()))
	}
	return s, nil
}

func start(ctx context.Context, log io.Writer, listener net.Listener) (*Server, error) {
	logger := slog.New(slog.NewTextHandler(log, nil))
	registry := peers.New(logger)
	s := &Server{Address: listener.Addr().String(), store: memory.New(), served: make(chan error, 1)}
	s.stopOnce = sync.OnceValue(s.stop)
	var err error
	s.coordinator, err = coordinator.New(ctx, coordinator.Config{
		Sole:  true,
		Store: s.store, Dispatcher: registry, Address: s.Address, Logger: logger,
	})
	if err == nil {
		err = s.coordinator.Start(ctx)
	}
	if err != nil {
		return nil, errors.Join(err, s.store.Close())
	}
	s.api = api.New(api.Config{
		Address: s.Address, Store: s.store, Coordinator: s.coordinator, Peers: registry,
		Ready: func() error { return nil }, Build: build.Info{Version: "test"}, Place: "memory", Logger: logger,
	})
	s.gateway = gateway.New(gateway.Config{
		API:         s.api,
		Console:     console.Handler(),
		Coordinator: s.coordinator, Peers: registry, StoreStats: s.store.Stats, Health: func() error { return nil },
		Logger: logger, Build: build.Info{Version: "test"},
		MaxConnections: maxConnections, MaxRequests: maxRequests, FirstBytesTimeout: firstBytesTimeout,
	})
	go func() { s.served <- s.gateway.Serve(listener) }()
	return s, nil
}

// stop ends the parts in the reverse order.
func (s *Server) stop() error {
	ctx, cancel := context.WithTimeout(context.Background(), stopTimeout)
	defer cancel()
	s.gateway.Stop()
	err := s.coordinator.Drain(ctx)
	err = errors.Join(err, s.gateway.Close(ctx), <-s.served)
	s.api.Close()
	s.coordinator.Close()
	return errors.Join(err, s.store.Close())
}
