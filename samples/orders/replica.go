package main

import (
	"context"
	"database/sql"
	"errors"
	"log/slog"
	"net"
	"net/http"
	"time"

	"github.com/qiao-tx/qiao/saga"
	"github.com/qiao-tx/qiao/saga/sagalog"
)

// shutdownTimeout is how long a stopping replica waits for its requests, and then for its steps.
const shutdownTimeout = 5 * time.Second

// replicaConfig holds the settings of one replica. The flags in main.go describe them.
type replicaConfig struct {
	node        string
	servicesURL string
	expiry      time.Duration
	lease       time.Duration
}

// runReplica serves orders until ctx ends, and then hands its unfinished orders to the other replicas.
func runReplica(ctx context.Context, db *sql.DB, listener net.Listener, cfg replicaConfig) (err error) {
	store, err := sagalog.OpenSQL(ctx, sagalog.Config{DB: db, Node: cfg.node, Lease: cfg.lease})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, store.Close()) }()

	engine, err := saga.Open(ctx, saga.Config{Store: store})
	if err != nil {
		return err
	}
	defer func() {
		shutdownCtx, cancel := context.WithTimeout(context.Background(), shutdownTimeout)
		defer cancel()
		err = errors.Join(err, engine.Close(shutdownCtx))
	}()

	services := &serviceClient{baseURL: cfg.servicesURL}
	orders := newOrderSaga(services, cfg.expiry)
	if err := engine.Register(ctx, orders); err != nil {
		return err
	}
	if _, err := engine.Recover(ctx); err != nil {
		// One order that cannot be resumed is no reason to refuse all others.
		slog.Error("some orders were not resumed", "error", err)
	}
	a := &api{engine: engine, orders: orders, services: services, stopping: ctx.Done()}
	return serve(ctx, listener, a.handler())
}

// serve runs an HTTP server until ctx ends, and then lets its requests finish.
func serve(ctx context.Context, listener net.Listener, handler http.Handler) error {
	server := &http.Server{Handler: handler, ReadHeaderTimeout: callTimeout}
	serveErr := make(chan error, 1)
	go func() { serveErr <- server.Serve(listener) }()
	select {
	case err := <-serveErr:
		return err
	case <-ctx.Done():
	}
	shutdownCtx, cancel := context.WithTimeout(context.Background(), shutdownTimeout)
	defer cancel()
	if err := server.Shutdown(shutdownCtx); err != nil {
		return server.Close() // the callers will repeat their requests on another replica
	}
	return nil
}

// startLocalServices runs the stock, payment and shipping services in this process, on a free port.
func startLocalServices(ctx context.Context, db *sql.DB, driver string) (url string, stop func(), err error) {
	s, err := openServices(ctx, db, driver)
	if err != nil {
		return "", nil, err
	}
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return "", nil, err
	}
	server := &http.Server{Handler: s.handler(), ReadHeaderTimeout: callTimeout}
	go func() { _ = server.Serve(listener) }() // it returns when stop is called
	return "http://" + listener.Addr().String(), func() { _ = server.Close() }, nil
}
