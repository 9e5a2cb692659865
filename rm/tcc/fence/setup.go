package fence

import (
	"context"
	"database/sql"
	"fmt"

	"github.com/qiao-tx/qiao/internal/host"
	"github.com/qiao-tx/qiao/rm/tcc"
)

// App is the *qiao.App that qiao.Connect returns. It is an interface only so that this package need not import package
// qiao and its SQL parser. No other type implements it.
type App = host.App

// Setup registers a TCC action whose functions work in db, behind the fence that [Open] returns. Call it when the process
// starts, even in replicas that never call the action's Try. db must be a database of app.
func Setup[T any](ctx context.Context, app App, db *sql.DB, a Action[T]) (*tcc.Handle[T], error) {
	f, err := Open(ctx, app, db)
	if err != nil {
		return nil, err
	}
	return tcc.Register(ctx, host.Of(app).RM, Guard(f, a))
}

// fenceOf is the key under which an App shares the Fence of a database.
type fenceOf struct{ db *sql.DB }

// Open returns the fence of db, which must be a database of app. It creates the table tcc_fence_log if that is missing.
// Until the App is closed, a [Cleaner] with the default settings deletes old records.
func Open(ctx context.Context, app App, db *sql.DB) (*Fence, error) {
	h := host.Of(app)
	f, err := host.Shared(h, fenceOf{db}, func() (*Fence, error) { return open(ctx, h, db) })
	if err != nil {
		return nil, fmt.Errorf("open the fence: %w", err)
	}
	return f, nil
}

func open(ctx context.Context, h *host.Host, db *sql.DB) (*Fence, error) {
	dialect, err := h.Dialect(ctx, db)
	if err != nil {
		return nil, err
	}
	script, err := DDL(dialect.Driver())
	if err != nil {
		return nil, err
	}
	if err := h.CreateTables(ctx, db, script, "run qiao fence-table"); err != nil {
		return nil, err
	}
	f, err := New(db, "")
	if err != nil {
		return nil, err
	}
	f.pool.Dialect = dialect
	cleaner := StartCleaner(f, CleanerConfig{Ended: h.Ended, Logger: h.Log})
	return f, h.OnClose(ctx, host.Cleaners, func(context.Context) error {
		cleaner.Close()
		return nil
	})
}
