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

// Most rows are free, so a first statement runs while its reservation is under way. If the rows turn out to be taken,
// the transaction rolls back and queues as if it had asked first.

// blockedAfter is when a statement whose rows are taken is assumed to wait for them in the database.
const blockedAfter = 20 * time.Millisecond

// speculations is what a data source remembers of them.
type speculations struct {
	running atomic.Int32
	// snapshots means that a session's default isolation level has turned out to keep a snapshot.
	snapshots atomic.Bool
	// askFirst has the rows on which a speculation has failed, or would have. Their statements await the reservation.
	askFirst recentKeys
}

// Speculator is a statement that can run twice unnoticed.
type Speculator interface {
	Run(context.Context) error
	// Fail follows a Run that the caller's context has cut short.
	Fail(error)
	// Discard follows one that was interrupted to end a deadlock.
	Discard(ctx context.Context, deadlock error)
}

// MaySpeculate reports whether the rows are probably free.
func (l *Locker) MaySpeculate(keys lockkey.Set) bool {
	all := &l.shared.speculations
	return !keys.Empty() && l.requested == nil && !all.snapshots.Load() && !all.askFirst.has(keys)
}

// Speculate reserves rows while the statement runs.
func (l *Locker) Speculate(ctx context.Context, keys lockkey.Set, statement Speculator) error {
	all := &l.shared.speculations
	n := int(all.running.Add(1))
	defer all.running.Add(-1)
	// Under MaxConns a waiter gives its connection up, which a statement that is blocked in the database cannot do.
	if limit := l.source.Watch.MaxConns; limit > 0 && n > limit/4 {
		if err := l.TryReserve(ctx, keys); err != nil {
			return err
		}
		return statement.Run(ctx)
	}
	running, stop := context.WithCancelCause(ctx)
	request := l.reservation(keys, 0)
	answer := make(chan error, 1)
	go func() {
		err := l.source.Optional.Reserver.ReserveLocks(ctx, request)
		if errors.Is(err, rm.ErrLockConflict) {
			all.askFirst.add(keys)
			if err := l.queueWhileBlocked(running, request); errors.Is(err, rm.ErrDeadlock) {
				stop(err)
			}
		}
		answer <- err
	}()
	err := statement.Run(running)
	stop(nil)
	reserveErr := <-answer
	l.noteRequest(keys, reserveErr)
	switch cause := context.Cause(running); {
	case errors.Is(cause, rm.ErrDeadlock):
		statement.Discard(ctx, cause)
		return cause
	case err != nil && ctx.Err() != nil:
		statement.Fail(err)
		return errors.Join(reserveErr, err)
	case errors.Is(reserveErr, rm.ErrLockConflict) && !sqlerr.IsAny(err, driver.ErrBadConn, session.ErrMayRemain):
		return &Taken{reserveErr, l.xid(), keys, l.plan}
	case reserveErr == nil && l.session.KnowsOfSnapshot():
		all.snapshots.Store(true)
		return retry.RanEarly
	}
	l.queues = reserveErr == nil || err != nil
	return err
}

// queueWhileBlocked shows a wait in the database to the coordinator and the pool, which detect deadlocks.
func (l *Locker) queueWhileBlocked(running context.Context, request rm.Reservation) error {
	_ = sleep.For(running, blockedAfter)
	if running.Err() != nil {
		return nil
	}
	ctx, p := StartPause(running, l.session, poolwatch.Waiter{XID: request.XID}, request.LockKey, false)
	request.Wait = max(time.Until(l.deadline), 0)
	request.HoldsLocks = true // it may have locked its row
	return p.End(l.source.Optional.Reserver.ReserveLocks(ctx, request))
}
