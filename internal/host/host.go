// Package host lets the packages of the modes use a *qiao.App without importing it, and without being imported by it. So
// a service that uses only AT links no saga engine, and a service with only sagas links no SQL parser.
//
// The App embeds a [Ref]. A function such as saga.Setup takes an [App], gets its [Host] with [Of], and registers there
// what must end with the App.
package host

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"time"

	"github.com/qiao-tx/qiao/internal/ownsql"
	"github.com/qiao-tx/qiao/internal/sleep"
	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/rm"
	"github.com/qiao-tx/qiao/script/ddl"
)

// App is a *qiao.App. No other type implements it.
type App interface{ host() *Host }

// Ref makes the struct that embeds it an App, and adds nothing to that struct's API.
type Ref struct{ h *Host }

func (r Ref) host() *Host { return r.h }

// Of returns the Host of app.
func Of(app App) *Host { return app.host() }

// Host holds the parts of an App that the modes need. It is safe for concurrent use.
type Host struct {
	Log *slog.Logger
	RM  rm.Coordinator
	// Sagas is RM with the further methods of saga.Coordinator.
	Sagas rm.Coordinator
	// Ended is tm.Manager.Ended.
	Ended func(ctx context.Context, xid string) (bool, error)
	// Status is tm.Manager.Status.
	Status func(ctx context.Context, xid string) (protocol.GlobalStatus, error)
	// Dialect returns the dialect of a database, or an error if it is not a data source of the App's client.
	Dialect func(context.Context, *sql.DB) (ownsql.Dialect, error)

	// closeMu makes a second Close wait for the first.
	closeMu sync.Mutex
	mu      sync.Mutex
	closed  bool
	closers [stages][]func(context.Context) error

	sharedMu sync.Mutex
	shared   map[any]any
}

// Ref returns the value for the App to embed.
func (h *Host) Ref() Ref { return Ref{h} }

// Stage says when a part is closed. Earlier stages give work to later ones.
type Stage int

// The stages, in the order of closing.
const (
	Relays Stage = iota
	Engines
	Cleaners
	stages
)

// errClosed is the error of a setup that comes after Close.
var errClosed = errors.New("the App is closed")

// OnClose makes Close call stop. If the Host is already closed, OnClose calls stop at once and returns an error.
func (h *Host) OnClose(ctx context.Context, stage Stage, stop func(context.Context) error) error {
	h.mu.Lock()
	closed := h.closed
	if !closed {
		h.closers[stage] = append(h.closers[stage], stop)
	}
	h.mu.Unlock()
	if closed {
		return errors.Join(errClosed, stop(ctx))
	}
	return nil
}

// Close stops all parts. It uses at most half of the time until the deadline of ctx, because the App must still finish
// its transactions afterwards.
func (h *Host) Close(ctx context.Context) (err error) {
	h.closeMu.Lock()
	defer h.closeMu.Unlock()
	h.mu.Lock()
	closers := h.closers
	clear(h.closers[:])
	h.closed = true
	h.mu.Unlock()

	if deadline, ok := ctx.Deadline(); ok {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, time.Until(deadline)/2)
		defer cancel()
	}
	for _, stage := range closers {
		for _, stop := range stage {
			err = errors.Join(err, stop(ctx))
		}
	}
	return err
}

// Clean calls clean in the background, at once and then at the given interval, until Close. what names the data in logs.
func (h *Host) Clean(ctx context.Context, what string, interval time.Duration, clean func(context.Context) error) error {
	running, cancel := context.WithCancel(context.Background())
	var cleaner sync.WaitGroup
	cleaner.Go(func() {
		for {
			if err := clean(running); err != nil && running.Err() == nil {
				h.Log.Warn("could not delete "+what+"; trying again later", "error", err)
			}
			if sleep.For(running, interval) != nil {
				return
			}
		}
	})
	return h.OnClose(ctx, Cleaners, func(context.Context) error {
		cancel()
		cleaner.Wait()
		return nil
	})
}

// Shared returns the value that create has returned for key, and calls create until it has succeeded once.
func Shared[T any](h *Host, key any, create func() (T, error)) (T, error) {
	h.sharedMu.Lock()
	defer h.sharedMu.Unlock()
	if value, ok := h.shared[key]; ok {
		return value.(T), nil
	}
	value, err := create()
	if err != nil {
		return value, err
	}
	if h.shared == nil {
		h.shared = map[any]any{}
	}
	h.shared[key] = value
	return value, nil
}

// CreateTables runs script if one of its tables is missing, so that a user without DDL privileges can use existing
// tables. remedy is the instruction for creating the tables by hand.
func (h *Host) CreateTables(ctx context.Context, db *sql.DB, script, remedy string) error {
	missing, err := ddl.MissingTable(ctx, db, script)
	if err != nil || missing == "" {
		return err
	}
	if err := ddl.Create(ctx, db, script); err != nil {
		return fmt.Errorf("create the table %s: %w; if this user may not create tables, %s as another user", missing, err, remedy)
	}
	h.Log.InfoContext(ctx, "created a table of Qiao's", "table", missing)
	return nil
}
