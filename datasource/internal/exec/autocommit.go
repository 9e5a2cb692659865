package exec

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/qiao-tx/qiao/datasource/internal/dialect"
	"github.com/qiao-tx/qiao/datasource/internal/exec/rowlock"
	"github.com/qiao-tx/qiao/datasource/internal/exec/txstate"
	"github.com/qiao-tx/qiao/datasource/internal/poolwatch"
	"github.com/qiao-tx/qiao/datasource/internal/sidepool"
)

// autocommit runs work in a local transaction of its own, and in a new one while other global transactions hold its rows or
// the database reports a deadlock. In between it holds no local locks.
func (c *Conn) autocommit(ctx context.Context, kind txstate.Kind, scope Scope, work func(*Tx) error) error {
	s := c.source
	call := autocommitCall{conn: c, kind: kind, scope: scope, work: work}
	// Our coordinator answers when it grants the rows. Others answer at once, and are polled.
	poller := sidepool.Poller{For: "global locks", Wait: scope.Timeout.LimitWait(s.LockWait), Interval: s.LockPoll, Retry: c.lostToOthers}
	err := poller.Do(ctx, func(left time.Duration) error { return call.runUntil(ctx, time.Now().Add(left)) })
	if call.pause != nil {
		err = call.pause.End(err)
	}
	if db := s.Watch.DB.Load(); db != nil && rowlock.CanWait(err) {
		if stats := db.Stats(); stats.MaxOpenConnections > 0 && stats.InUse >= stats.MaxOpenConnections {
			return fmt.Errorf("%w; all %d connections of the pool are in use, and the transaction that has the row may be waiting for one: "+
				"run no more transactions at once than SetMaxOpenConns allows connections", err, stats.MaxOpenConnections)
		}
	}
	return err
}

// lostToOthers reports whether a transaction has failed only because of others that ran at the same time.
func (c *Conn) lostToOthers(err error) bool {
	return rowlock.CanWait(err) || c.dialect.Classify(err).Is(dialect.Deadlock)
}

// autocommitCall is what lasts over the transactions of one call.
type autocommitCall struct {
	conn  *Conn
	kind  txstate.Kind
	scope Scope
	work  func(*Tx) error

	// taken are the rows that the last transaction did not get, or nil.
	taken *rowlock.Taken
	// pause is the wait for them, which lasts over the intervals of polling. poll asks once within it.
	pause *rowlock.Pause
	poll  func(next *Tx, wait time.Duration) (again bool, _ error)
}

// runUntil runs transactions for as long as each fails for rows that the coordinator can queue it for.
func (a *autocommitCall) runUntil(ctx context.Context, end time.Time) error {
	for {
		t := a.conn.newTx(a.kind, a.scope)
		if a.taken != nil {
			if err := a.awaitTaken(ctx, t, time.Until(end)); err != nil {
				return err
			}
		}
		err := a.runOnce(ctx, t)
		if a.conn.source.Optional.Awaiter == nil || !a.conn.lostToOthers(err) {
			return err
		}
		a.taken, _ = errors.AsType[*rowlock.Taken](err)
		if a.taken == nil || time.Until(end) <= 0 {
			return err
		}
	}
}

func (a *autocommitCall) runOnce(ctx context.Context, t *Tx) error {
	if err := t.begin(ctx); err != nil {
		return err
	}
	if err := a.work(t); err != nil {
		return t.abort(err)
	}
	return t.Commit(ctx)
}

// awaitTaken waits for the rows on behalf of the next transaction.
func (a *autocommitCall) awaitTaken(ctx context.Context, next *Tx, wait time.Duration) error {
	if a.pause == nil {
		a.startPause(ctx)
	}
	again, err := a.poll(next, wait)
	if again {
		return a.taken // which names the row
	}
	if err := a.pause.End(err); err != nil {
		return err
	}
	err = a.pause.Unpark(ctx)
	a.taken = nil
	a.pause = nil
	if err != nil {
		next.locks.Release()
	}
	return err
}

func (a *autocommitCall) startPause(ctx context.Context) {
	ctx, a.pause = rowlock.StartPause(ctx, &a.conn.session, poolwatch.Waiter{XID: a.scope.XID}, a.taken.Keys.String(), !a.conn.broken)
	a.poll = func(next *Tx, wait time.Duration) (bool, error) {
		err := next.locks.AwaitTaken(ctx, a.taken, wait)
		return rowlock.CanWait(err) && ctx.Err() == nil, err
	}
}
