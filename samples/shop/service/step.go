package service

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
)

// The saga engine calls a service again whenever it does not know the outcome of a call. It may also compensate a call
// that never arrived. The table saga_step makes both cases safe. It has one row for each order and operation, in the
// state "done" or "undone". The row is written in the same local transaction as the change itself.

// errUndone means that a call arrived after its own compensation. The call must then never run.
var errUndone = errors.New("this step of the order was undone before it came")

// step is a service's part of the saga: a change to its database, and the compensation that undoes the change.
type step[T any] struct {
	// operation is the step's name. Together with the order number, it forms the step's key in saga_step.
	operation string
	// orderNumber returns the order number in the step's argument.
	orderNumber func(T) int64
	do, undo    func(context.Context, statements, T) error
}

// idempotent returns idempotent versions of s.do and s.undo that run on db. Both may be called any number of times, in any
// order, and concurrently. If two concurrent calls conflict, one call fails, and the engine retries it.
func (s step[T]) idempotent(db *sql.DB) (do, undo func(context.Context, T) error) {
	do = func(ctx context.Context, arg T) error {
		return inLocalTx(ctx, db, func(tx *sql.Tx) error { return s.doOnce(ctx, tx, arg) })
	}
	undo = func(ctx context.Context, arg T) error {
		return inLocalTx(ctx, db, func(tx *sql.Tx) error { return s.undoOnce(ctx, tx, arg) })
	}
	return do, undo
}

// doOnce runs s.do, unless the step is already done or undone.
func (s step[T]) doOnce(ctx context.Context, tx *sql.Tx, arg T) error {
	state, err := s.insertState(ctx, tx, arg, "done")
	switch {
	case err != nil:
		return err
	case state == "done":
		return nil
	case state == "undone":
		return errUndone
	}
	return s.do(ctx, tx, arg) // a refusal also rolls back the row in saga_step
}

// undoOnce runs s.undo if the step is done, and marks the step as undone.
func (s step[T]) undoOnce(ctx context.Context, tx *sql.Tx, arg T) error {
	state, err := s.insertState(ctx, tx, arg, "undone")
	if err != nil {
		return err
	}
	if state != "done" {
		// Either the step is already undone, or it never ran. In the second case, the new row keeps it from running
		// later.
		return nil
	}
	result, err := tx.ExecContext(ctx,
		"UPDATE saga_step SET state = 'undone' WHERE order_number = ? AND operation = ? AND state = 'done'", s.orderNumber(arg), s.operation)
	if err != nil {
		return err
	}
	n, err := result.RowsAffected()
	if err != nil {
		return err
	}
	if n == 0 {
		return nil // a concurrent call has undone the step
	}
	return s.undo(ctx, tx, arg)
}

// insertState inserts the step's row with the given state, and returns "". If the row already exists, insertState
// returns the state of that row instead.
func (s step[T]) insertState(ctx context.Context, tx *sql.Tx, arg T, state string) (string, error) {
	_, insertErr := tx.ExecContext(ctx,
		"INSERT INTO saga_step (order_number, operation, state) VALUES (?, ?, ?)", s.orderNumber(arg), s.operation, state)
	if insertErr == nil {
		return "", nil
	}
	// The usual cause is a duplicate key. If there is no such row, the INSERT has failed for another reason.
	var existingState string
	err := tx.QueryRowContext(ctx,
		"SELECT state FROM saga_step WHERE order_number = ? AND operation = ?", s.orderNumber(arg), s.operation).Scan(&existingState)
	if errors.Is(err, sql.ErrNoRows) {
		return "", fmt.Errorf("note the step %s of order %d: %w", s.operation, s.orderNumber(arg), insertErr)
	}
	return existingState, err
}

// inLocalTx runs work in a local transaction of db, and commits if work succeeds.
func inLocalTx(ctx context.Context, db *sql.DB, work func(*sql.Tx) error) error {
	tx, err := db.BeginTx(ctx, nil)
	if err != nil {
		return err
	}
	if err := work(tx); err != nil {
		return errors.Join(err, tx.Rollback())
	}
	return tx.Commit()
}
