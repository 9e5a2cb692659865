package rowlock

import (
	"context"
	"database/sql/driver"
	"errors"
	"sync/atomic"
	"time"

	"github.com/qiao-tx/qiao/datasource/internal/exec/retry"
	"github.com/qiao-tx/qiao/datasource/internal/exec/session"
	"github.com/qiao-tx/qiao/datasource/internal/lockkey"
	"github.com/qiao-tx/qiao/datasource/internal/poolwatch"
	"github.com/qiao-tx/qiao/internal/sleep"
	"github.com/qiao-tx/qiao/internal/sqlerr"
	"github.com/qiao-tx/qiao/rm"
)

// This file implements speculation. A writer normally reserves its rows before it
// runs: it queues for them at the coordinator, until they are granted to it. But
// most rows are free, so a transaction's first statement can run while its
// reservation request is still in flight. If the rows turn out to be taken, the
// transaction rolls back and queues, as if it had asked first.

// blockedAfter is the delay after which a running statement whose rows are taken is assumed to be blocked in the
// database.
const blockedAfter = 20 * time.Millisecond

// speculations holds a data source's state for deciding whether a statement should speculate.
type speculations struct {
	// running counts the calls of Speculate that are in progress.
	running atomic.Int32
	// sawSnapshotLevel is set when a session's default isolation level turns out to use one snapshot for the whole
	// transaction. It turns speculation off.
	sawSnapshotLevel atomic.Bool
	// contendedRows holds the rows on which a speculation has recently failed, or would have failed. Statements on these
	// rows get their reservation before they run.
	contendedRows recentKeys
}

// Speculator is a statement that can be rolled back and run again without the application noticing.
type Speculator interface {
	Run(context.Context) error
	// Fail records the error of a Run that was cut short by the caller's context.
	Fail(error)
	// Discard cleans up after a Run that was interrupted to end a deadlock.
	Discard(ctx context.Context, deadlock error)
}

// MaySpeculate reports whether a statement should run before its reservation is granted, because the rows are probably
// free.
func (l *Locker) MaySpeculate(keys lockkey.Set) bool {
	state := &l.shared.speculations
	if keys.Empty() || l.requested != nil {
		return false
	}
	return !state.sawSnapshotLevel.Load() && !state.contendedRows.has(keys)
}

// Speculate runs the statement and reserves its rows concurrently. If the rows are taken, it returns a *Taken, and the
// caller must roll the statement back.
func (l *Locker) Speculate(ctx context.Context, keys lockkey.Set, statement Speculator) error {
	state := &l.shared.speculations
	speculating := int(state.running.Add(1))
	defer state.running.Add(-1)

	// Under MaxConns, a waiter must give up its connection, which a statement blocked in the database cannot do. So at
	// most a quarter of the connections may speculate.
	if limit := l.source.Watch.MaxConns; limit > 0 && speculating > limit/4 {
		if err := l.TryReserve(ctx, keys); err != nil {
			return err
		}
		return statement.Run(ctx)
	}

	// Send the reservation in the background, and run the statement meanwhile.
	runCtx, stopRun := context.WithCancelCause(ctx)
	request := l.newReservation(keys, 0 /* wait */)
	reply := make(chan error, 1)
	go func() {
		err := l.source.Optional.Reserver.ReserveLocks(ctx, request)
		if errors.Is(err, rm.ErrLockConflict) {
			state.contendedRows.add(keys)
			if err := l.queueWhileBlocked(runCtx, request); errors.Is(err, rm.ErrDeadlock) {
				stopRun(err)
			}
		}
		reply <- err
	}()
	runErr := statement.Run(runCtx)
	stopRun(nil)
	reserveErr := <-reply
	l.noteRequest(keys, reserveErr)

	cause := context.Cause(runCtx)
	switch {
	case errors.Is(cause, rm.ErrDeadlock): // the statement was interrupted to end a deadlock
		statement.Discard(ctx, cause)
		return cause
	case runErr != nil && ctx.Err() != nil: // the caller's context has ended
		statement.Fail(runErr)
		return errors.Join(reserveErr, runErr)
	case errors.Is(reserveErr, rm.ErrLockConflict) && !sqlerr.IsAny(runErr, driver.ErrBadConn, session.ErrMayRemain):
		// The rows are taken, and the statement can still be rolled back.
		return &Taken{Conflict: reserveErr, XID: l.xid(), Keys: keys, plan: l.plan}
	case reserveErr == nil && l.session.KnowsOfSnapshot():
		// The transaction's snapshot may be older than the grant.
		state.sawSnapshotLevel.Store(true)
		return retry.RanEarly
	}
	// If the request has failed but the statement has succeeded, continue without
	// reservations. A failed statement may be retried, and then reserves again.
	l.reservesRows = reserveErr == nil || runErr != nil
	return runErr
}

// queueWhileBlocked queues for the rows if the speculating statement is still running after blockedAfter. This makes
// its wait in the database visible to the coordinator and the pool, so that they can detect deadlocks.
func (l *Locker) queueWhileBlocked(runCtx context.Context, request rm.Reservation) error {
	_ = sleep.For(runCtx, blockedAfter)
	if runCtx.Err() != nil {
		return nil
	}
	ctx, p := StartPause(runCtx, l.session, poolwatch.Waiter{XID: request.XID}, request.LockKey, false /* idle */)
	request.Wait = max(time.Until(l.deadline), 0)
	request.HoldsLocks = true // the statement may have locked its row
	err := l.source.Optional.Reserver.ReserveLocks(ctx, request)
	return p.End(err)
}
