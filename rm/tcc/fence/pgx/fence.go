// Package fencepgx lets you write fenced TCC actions with a pgx.Tx. Package fence, which protects actions from repeated
// and late calls, otherwise gives your functions a *sql.Tx.
//
// Pass the result of [OpenDB] to fence.NewPostgreSQL, and wrap each function of a fence.Action in [Phase]:
//
//	f, err := fence.NewPostgreSQL(fencepgx.OpenDB(pool), "")
//	…
//	action := fence.Guard(f, fence.Action[Order]{
//		Name: "reserve", Try: fencepgx.Phase(try), Confirm: fencepgx.Phase(confirm), Cancel: fencepgx.Phase(cancel),
//	})
//
// Wherever else the fence or package barrier passes a *sql.Tx, call [Do] to get the pgx.Tx.
package fencepgx

import (
	"context"
	"database/sql"
	"fmt"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
)

// Pool is a *pgxpool.Pool, or a pool of package datasource/pgx.
type Pool interface {
	Begin(ctx context.Context) (pgx.Tx, error)
	Exec(ctx context.Context, sql string, args ...any) (pgconn.CommandTag, error)
	Query(ctx context.Context, sql string, args ...any) (pgx.Rows, error)
}

// OpenDB returns a *sql.DB for use with package fence, which runs its transactions on pool. The DB opens no connections
// itself, and closing it leaves the pool open.
func OpenDB(pool Pool) *sql.DB { return sql.OpenDB(connector{pool}) }

// Do calls fn with the pgx.Tx that underlies tx, which must be a transaction of a DB from OpenDB. fn must not commit or
// roll back the pgx.Tx, keep it after returning, or use tx.
func Do(tx *sql.Tx, fn func(pgx.Tx) error) (err error) {
	// Run fn inside tx.Exec, so that it holds the transaction's lock in database/sql. That lock prevents a concurrent
	// rollback when the context ends.
	runFn := callback(func(tx pgx.Tx) { err = fn(tx) })
	if _, execErr := tx.Exec("", runFn); execErr != nil {
		return fmt.Errorf("fencepgx needs an open transaction of a fence on fencepgx.OpenDB: %w", execErr)
	}
	return err
}

// Phase adapts fn to the Try, Confirm or Cancel of a fence.Action, or the Compensate of a fence.Call.
func Phase[T any](fn func(ctx context.Context, tx pgx.Tx, arg T) error) func(context.Context, *sql.Tx, T) error {
	return func(ctx context.Context, tx *sql.Tx, arg T) error {
		return Do(tx, func(tx pgx.Tx) error { return fn(ctx, tx, arg) })
	}
}
