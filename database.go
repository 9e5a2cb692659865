package qiao

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"slices"
	"time"
	"weak"

	"github.com/qiao-tx/qiao/client"
	"github.com/qiao-tx/qiao/datasource"
	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/internal/errdoc"
	"github.com/qiao-tx/qiao/internal/ownsql"
	"github.com/qiao-tx/qiao/internal/sourceinfo"
	"github.com/qiao-tx/qiao/internal/sqlerr"
)

// DBConfig holds the settings of [App.OpenDBWith]. It needs Driver and DSN. These are the fields that most programs
// use:
//
//   - Driver and DSN are the two arguments of [sql.Open].
//   - Mode is [datasource.AT], the default, which saves the previous values of changed rows, or [datasource.XA], which
//     uses the database's own two-phase commit.
//   - LocalTables lists tables that no global transaction changes, as in "users, sessions". Writes to them need neither
//     [App.Run] nor [AllowLocal].
//   - ResourceID names the database to the coordinator. All services on one database must use the same name, or they do
//     not see each other's locks. By default, it is derived from the DSN, or from the file on SQLite.
//   - Log receives problems that cannot be returned to a caller. Default: the App's logger.
//
// These fields apply only to AT:
//
//   - MaxConns limits the connections that run your statements. It works like SetMaxOpenConns. Default: no limit.
//   - LockWait is how long a statement waits for a row that another global transaction has locked. Default 3 s.
//   - Counters lists columns that transactions only add to or subtract from, as in "stock.n". Transactions that
//     subtract from such a column do not wait for each other. See docs/counters.md.
//   - GlobalLocks makes writes outside of global transactions wait for global locks too. Default false.
//
// [datasource.Config] describes every field.
type DBConfig = datasource.Config

// dialectOf returns the dialect of a data source of the App's client, such as a result of OpenDB or a native pgx pool.
func (a *App) dialectOf(ctx context.Context, db *sql.DB) (ownsql.Dialect, error) {
	a.mu.Lock()
	closed := a.closed
	a.mu.Unlock()
	if closed {
		return 0, client.ErrClosed
	}
	if db == nil {
		return 0, errForeignDatabase
	}
	switch dialect, err := sourceinfo.DialectOf(ctx, db, a.client.RM()); {
	case err != nil:
		return 0, err
	case dialect == schema.MySQL:
		return ownsql.MySQL, nil
	case dialect == schema.PostgreSQL:
		return ownsql.PostgreSQL, nil
	case dialect == schema.SQLite:
		return ownsql.SQLite, nil
	}
	return 0, errForeignDatabase
}

var errForeignDatabase = errors.New("this App has not opened the database: use its OpenDB instead of sql.Open")

// OpenDB replaces [sql.Open]. A statement on the returned database joins the global transaction of its context, and is
// undone if that transaction rolls back. ORMs can use the database like any other.
//
// The driver is "mysql", "pgx", "postgres", "sqlite" or "sqlite3", and the program must import it. Unlike sql.Open,
// OpenDB connects to the database at once. It does not need the coordinator, but fails if a running coordinator refuses
// the service, as for a wrong token.
//
// Qiao saves the previous values of changed rows in the table undo_log. OpenDB creates that table if it is missing. If
// the database user may not create tables, run "qiao undo-table" as another user first.
//
// Leave it to [App.Close] to close the database.
func (a *App) OpenDB(ctx context.Context, driver, dsn string) (*sql.DB, error) {
	return a.OpenDBWith(ctx, DBConfig{Driver: driver, DSN: dsn})
}

// OpenDBWith is like [App.OpenDB], with further settings. Log defaults to the App's logger.
func (a *App) OpenDBWith(ctx context.Context, cfg DBConfig) (*sql.DB, error) {
	if cfg.Log == nil {
		cfg.Log = a.log
	}
	if cfg.Dialect == 0 {
		cfg.Dialect, _ = datasource.DialectOf(cfg.Driver) // datasource.Open reports an unknown driver.
	}
	db, err := a.openDataSource(ctx, cfg)
	if errors.Is(err, datasource.ErrNoUndoTable) {
		if createErr := a.createUndoTable(ctx, cfg); createErr != nil {
			return nil, errdoc.NoUndoTable.Wrap(fmt.Errorf("%w; OpenDB could not create it: %w", err, createErr))
		}
		a.log.InfoContext(ctx, "created Qiao's undo table", "driver", cfg.Driver)
		db, err = a.openDataSource(ctx, cfg)
	}
	if err != nil {
		return nil, err
	}

	a.mu.Lock()
	defer a.mu.Unlock()
	if a.closed {
		return nil, errors.Join(client.ErrClosed, db.Close())
	}
	a.databases = slices.DeleteFunc(a.databases, func(d weak.Pointer[sql.DB]) bool { return d.Value() == nil })
	a.databases = append(a.databases, weak.Make(db))
	return db, nil
}

// openDataSource repeats an Open that SQLite refuses at once. If two processes switch a new file to WAL mode together, one
// of them fails without waiting for its busy timeout.
func (a *App) openDataSource(ctx context.Context, cfg DBConfig) (db *sql.DB, err error) {
	const sqliteBusy = 5
	began := time.Now()
	lost := func(err error) bool { return sqlerr.SQLiteCode(err) == sqliteBusy && time.Since(began) < time.Second }
	err = ownsql.RetryRaces(ctx, lost, func() (err error) {
		db, err = datasource.Open(ctx, a.client.RM(), cfg)
		return err
	})
	return db, err
}

// maxConcurrentCreations limits how many undo tables are created concurrently, because an application may open the databases of
// all its tenants at the same time.
const maxConcurrentCreations = 4

// createUndoTable creates the undo table over a temporary database/sql connection. It waits while maxConcurrentCreations other
// tables are being created.
func (a *App) createUndoTable(ctx context.Context, cfg DBConfig) error {
	select {
	case a.undoTableSlots <- struct{}{}:
		defer func() { <-a.undoTableSlots }()
	case <-ctx.Done():
		return ctx.Err()
	}
	db, err := sql.Open(cfg.Driver, cfg.DSN)
	if err != nil {
		return err
	}
	defer db.Close()
	return datasource.CreateUndoTable(ctx, db, cfg.Dialect)
}

// AllowLocal returns a context whose writes are accepted outside of a global transaction. They need no coordinator, and
// are never rolled back. If ctx carries a transaction, the writes still belong to it. In a TCC action, it permits
// writes without the fence.
//
// Use it to add new rows, such as seed data. To change rows that global transactions change too, use [App.Run]: a local
// write does not wait for those transactions, and can block their rollback.
func AllowLocal(ctx context.Context) context.Context { return datasource.AllowLocal(ctx) }
