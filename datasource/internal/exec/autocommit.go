package exec

import (
	"context"
	"errors"
	"time"

	"github.com/qiao-tx/qiao/datasource/internal/dialect"
	"github.com/qiao-tx/qiao/datasource/internal/exec/rowlock"
	"github.com/qiao-tx/qiao/datasource/internal/exec/txstate"
	"github.com/qiao-tx/qiao/datasource/internal/poolwatch"
	"github.com/qiao-tx/qiao/datasource/internal/sidepool"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
)

// autocommit runs work in a new local transaction and commits it. It serves calls that the application makes outside of
// a local transaction.
//
// If other global transactions hold the rows, or the database reports a deadlock,
// autocommit rolls back and retries in a new transaction, for up to LockWait. It
// holds no database locks between these transactions. scope names the global
// transaction, if any, and may shorten the wait so that it ends before the calling
// service times out.
func (c *Conn) autocommit(ctx context.Context, kind txstate.Kind, scope Scope, work func(*Tx) error) error {
	if c.manual.began && kind != txstate.AutocommitQuery && !scope.Tolerant {
		return sqlparse.Refuse("a statement after the text BEGIN, whose transaction AT would commit early", "use BeginTx")
	}
	s := c.source
	call := autocommitCall{conn: c, kind: kind, scope: scope, work: work}
	// Qiao's coordinator delays its response until it grants the rows. Other coordinators respond at once, so they must
	// be polled.
	poller := sidepool.Poller{
		For:      "global locks",
		Wait:     scope.Timeout.LimitWait(max(s.LockWait, scope.LongWait)),
		Interval: s.LockPoll,
		Retry:    c.isConcurrencyConflict,
	}
	err := poller.Do(ctx, func(left time.Duration) error { return call.runUntil(ctx, time.Now().Add(left)) })
	if call.pause != nil {
		err = call.pause.End(err)
	}
	return err
}

// isConcurrencyConflict reports whether err is only due to concurrent transactions: a global lock conflict that waiting may
// resolve, or a deadlock in the database.
func (c *Conn) isConcurrencyConflict(err error) bool {
	return rowlock.CanWait(err) || c.dialect.Classify(err).Is(dialect.Deadlock)
}

// autocommitCall holds the state of one call of Conn.autocommit, which may run several local transactions in turn.
type autocommitCall struct {
	conn  *Conn
	kind  txstate.Kind
	scope Scope
	work  func(*Tx) error

	// takenRows names the rows that the previous transaction failed to lock. It is nil if there are no rows to wait
	// for.
	takenRows *rowlock.Taken
	// pause is the current wait for the rows in takenRows. It spans all polling
	// intervals. During it, the connection pool may lend the physical connection to
	// other transactions, which is called parking.
	pause *rowlock.Pause
	// poll asks the coordinator for the rows once, as a part of pause. again is true if they are still taken and
	// further waiting may help.
	poll func(next *Tx, wait time.Duration) (again bool, _ error)
}

// runUntil runs the work in a new transaction. If that fails on global locks and the coordinator supports waiting, it
// waits for the rows and tries again, until the deadline.
func (a *autocommitCall) runUntil(ctx context.Context, deadline time.Time) error {
	for {
		t := a.conn.newTx(a.kind, a.scope)
		if a.takenRows != nil {
			if err := a.awaitTaken(ctx, t, time.Until(deadline)); err != nil {
				return err
			}
		}
		err := a.runOnce(ctx, t)
		if a.conn.source.Optional.Awaiter == nil || !a.conn.isConcurrencyConflict(err) {
			return err
		}
		a.takenRows, _ = errors.AsType[*rowlock.Taken](err)
		if a.takenRows == nil || time.Until(deadline) <= 0 {
			return err
		}
	}
}

// runOnce begins t, runs the work in it, and commits. If the work fails, it rolls t back.
func (a *autocommitCall) runOnce(ctx context.Context, t *Tx) error {
	if err := t.begin(ctx); err != nil {
		return err
	}
	if err := a.work(t); err != nil {
		return t.abort(err)
	}
	return t.Commit(ctx)
}

// awaitTaken waits for the rows in a.takenRows. If the coordinator supports
// reservations, it reserves the rows for next, the transaction that runs next. A
// reservation is a place in the coordinator's queue for the rows, which keeps later
// writers from taking them first.
func (a *autocommitCall) awaitTaken(ctx context.Context, next *Tx, wait time.Duration) error {
	if a.pause == nil {
		a.startPause(ctx)
	}
	again, err := a.poll(next, wait)
	if again {
		return a.takenRows // this error names the contended row
	}
	if err := a.pause.End(err); err != nil {
		return err
	}
	err = a.pause.Unpark(ctx) // Get a physical connection back.
	a.takenRows = nil
	a.pause = nil
	if err != nil {
		next.locks.Release()
	}
	return err
}

// startPause begins the wait for the rows in a.takenRows. It sets a.pause and a.poll.
func (a *autocommitCall) startPause(ctx context.Context) {
	waiter := poolwatch.Waiter{XID: a.scope.XID}
	idle := !a.conn.session.Broken
	ctx, a.pause = rowlock.StartPause(ctx, &a.conn.session, waiter, a.takenRows.Keys.String(), idle)
	a.poll = func(next *Tx, wait time.Duration) (bool, error) {
		err := next.locks.AwaitTaken(ctx, a.takenRows, wait)
		return rowlock.CanWait(err) && ctx.Err() == nil, err
	}
}
