// Package inprocess runs a real coordinator with an in-memory store, inside a test's process. It is the shared
// implementation of the packages servertest and txtest. Start with [Listen].
package inprocess

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"sync"
	"time"

	"github.com/qiao-tx/qiao/internal/build"
	"github.com/qiao-tx/qiao/server/api"
	"github.com/qiao-tx/qiao/server/console"
	"github.com/qiao-tx/qiao/server/coordinator"
	"github.com/qiao-tx/qiao/server/gateway"
	"github.com/qiao-tx/qiao/server/hazards"
	"github.com/qiao-tx/qiao/server/peers"
	"github.com/qiao-tx/qiao/storage/memory"
)

const (
	maxConnections    = 1024
	maxRequests       = 1 << 16
	firstBytesTimeout = time.Minute
	// stopTimeout is how long Close waits for the requests in progress.
	stopTimeout = time.Minute
)

// Hooks lets a test customize a Server or intercept its requests. Each hook may be nil.
type Hooks struct {
	// Configure changes the coordinator's configuration.
	Configure func(*coordinator.Config)
	// Wrap returns a wrapper of the coordinator, which then receives the clients' requests.
	Wrap func(*coordinator.Coordinator) gateway.Coordinator
}

// Server is a running coordinator.
type Server struct {
	// Address is its host:port, for client.Config.Addresses.
	Address string

	stopOnce func() error
	// The components, in the order in which they start.
	store       *memory.Store
	coordinator *coordinator.Coordinator
	api         *api.Server
	gateway     *gateway.Server
	served      chan error
	// recording runs api.Server.RecordActivity until stopRecording is called.
	recording     sync.WaitGroup
	stopRecording context.CancelFunc
}

// Close stops the coordinator. Close its clients first. Further calls return the result of the first.
func (s *Server) Close() error { return s.stopOnce() }

// Listen starts a Server on a free loopback port. The Server writes its log to log.
func Listen(ctx context.Context, log io.Writer, hooks Hooks) (*Server, error) {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return nil, fmt.Errorf("start a coordinator: %w", err)
	}
	s, err := start(ctx, log, listener, hooks)
	if err != nil {
		return nil, fmt.Errorf("start a coordinator: %w", errors.Join(err, listener.Close()))
	}
	return s, nil
}

func start(ctx context.Context, log io.Writer, listener net.Listener, hooks Hooks) (*Server, error) {
	logger := slog.New(slog.NewTextHandler(log, nil))
	registry := peers.New(logger)
	hazardRecorder := hazards.New(logger, time.Now)
	hazardRecorder.WordRemediesFor(registry.ClientKindOf)
	s := &Server{Address: listener.Addr().String(), store: memory.New(), served: make(chan error, 1)}
	s.stopOnce = sync.OnceValue(s.stop)
	cfg := coordinator.Config{
		Sole: true, Store: s.store, Dispatcher: registry, Address: s.Address, Logger: logger, Hazards: hazardRecorder, Aliases: registry.Aliases,
		NoteTables: registry.NoteTables, HasClientWithoutReceipts: registry.HasClientWithoutReceipts,
		IDKey: new([16]byte), // Hooks may wrap the store, which hides its notes.
	}
	if hooks.Configure != nil {
		hooks.Configure(&cfg)
	}
	var err error
	s.coordinator, err = coordinator.New(ctx, cfg)
	if err != nil {
		return nil, errors.Join(err, s.store.Close())
	}
	if err := s.coordinator.Start(ctx); err != nil {
		return nil, errors.Join(err, s.store.Close())
	}
	s.api = api.New(api.Config{
		Address: s.Address, Store: s.store, Coordinator: s.coordinator, Peers: registry, Hazards: hazardRecorder,
		Ready: func() error { return nil }, Build: build.Info{Version: "test"}, Place: "memory", Logger: logger,
	})
	var front gateway.Coordinator = s.coordinator
	if hooks.Wrap != nil {
		front = hooks.Wrap(s.coordinator)
	}
	s.gateway = gateway.New(gateway.Config{
		API:         s.api,
		Console:     console.Handler(),
		Coordinator: front, Peers: registry, StoreStats: s.store.Stats, Health: func() error { return nil },
		Logger: logger, Build: build.Info{Version: "test"}, Hazards: hazardRecorder,
		MaxConnections: maxConnections, MaxRequests: maxRequests, FirstBytesTimeout: firstBytesTimeout,
	})
	go func() { s.served <- s.gateway.Serve(listener) }()
	recordingCtx, stop := context.WithCancel(context.WithoutCancel(ctx))
	s.stopRecording = stop
	s.recording.Go(func() { s.api.RecordActivity(recordingCtx) })
	return s, nil
}

// stop stops the components in reverse order of their start.
func (s *Server) stop() error {
	ctx, cancel := context.WithTimeout(context.Background(), stopTimeout)
	defer cancel()
	s.stopRecording()
	s.recording.Wait()
	s.gateway.Stop()
	err := s.coordinator.Drain(ctx)
	err = errors.Join(err, s.gateway.Close(ctx), <-s.served)
	s.api.Close()
	s.coordinator.Close()
	return errors.Join(err, s.store.Close())
}
