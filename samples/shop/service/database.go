package service

import (
	"context"
	"database/sql"

	"github.com/qiao-tx/qiao"
	"github.com/qiao-tx/qiao/rm/tcc/fence"
)

// database holds a service's database, the App that has opened it, and its transaction mode.
type database struct {
	q    *qiao.App
	db   *sql.DB
	mode Mode
}

// OpenDatabase opens a service's database in the way that the mode requires. The function Open of package databases
// implements it for all modes.
type OpenDatabase func(ctx context.Context, q *qiao.App, mode Mode, dsn string) (*sql.DB, error)

// statements is the part of *sql.DB and *sql.Tx that the services use, so that the same code runs on either.
type statements interface {
	ExecContext(ctx context.Context, query string, args ...any) (sql.Result, error)
}

// operationsForMode returns the function do, which changes the service's database as part of the caller's global
// transaction. The mode decides which implementation is used:
//   - Under AT and XA, do runs the plain SQL of s.do.
//   - Under TCC, operationsForMode registers the action, and do runs its Try. A fence table makes each phase run at most once.
//   - In a saga, do runs the step s, and undo runs its compensation.
//
// undo is nil except in a saga, because in the other modes the coordinator drives the rollback.
func operationsForMode[T any](ctx context.Context, ownDB database, s step[T], action fence.Action[T]) (do, undo func(context.Context, T) error, err error) {
	switch ownDB.mode {
	case TCC:
		handle, err := fence.Setup(ctx, ownDB.q, ownDB.db, action)
		if err != nil {
			return nil, nil, err
		}
		return handle.Try, nil, nil
	case Saga:
		do, undo = s.idempotent(ownDB.db)
		return do, undo, nil
	default:
		return func(ctx context.Context, arg T) error { return s.do(ctx, ownDB.db, arg) }, nil, nil
	}
}
