package exec

import (
	"context"
	"database/sql/driver"
	"errors"
	"hash/crc32"
	"sync/atomic"
	"time"

	"github.com/qiao-tx/qiao/datasource/sqlparse"
	"github.com/qiao-tx/qiao/internal/sleep"
	"github.com/qiao-tx/qiao/rm"
)

// Most rows are free, so a first statement runs while its reservation is under way. If the rows turn out to be taken,
// the transaction rolls back and queues as if it had asked first.

const (
	// askFirstFor is how long statements await their reservation after a speculation on their rows has failed, or would have.
	askFirstFor = 10 * time.Second
	// blockedAfter is when a statement whose rows are taken is assumed to wait for them in the database.
	blockedAfter = 20 * time.Millisecond
)

// errRanEarly makes a statement run again, now that it has its turn.
var errRanEarly = errors.New("the statement ran before its rows were reserved")

// speculations is what a data source remembers of them.
type speculations struct {
	running atomic.Int32
	// snapshots means that a session's default isolation level has turned out to keep a snapshot.
	snapshots atomic.Bool
	// askFirstUntil has Unix times in nanoseconds, by a hash of the lock key. A collision costs a round trip.
	askFirstUntil [4096]atomic.Int64
}

func (s *speculations) slot(keys lockKey) *atomic.Int64 {
	return &s.askFirstUntil[crc32.ChecksumIEEE([]byte(keys.text))%uint32(len(s.askFirstUntil))]
}

func (s *speculations) avoid(keys lockKey) {
	s.slot(keys).Store(time.Now().Add(askFirstFor).UnixNano())
}

// maySpeculate reports whether a restartable statement can run twice unnoticed, and probably need not. Sequences and
// variables survive a rollback. The row's previous holder may go on until the turn, so nothing else may be read before
// that, by a subquery, a policy or a snapshot. A statement that locks several rows could deadlock with their holder, and
// interrupting one that is blocked ends its session.
func (l *locker) maySpeculate(s *step, keys lockKey) bool {
	st := s.Statement
	pooled, ok := s.session.driver.(Pooled)
	return ok && pooled.Replaceable() && len(s.KnownRows().Rows) == 1 && !s.cascades() &&
		keys.text != "" && l.reserved == nil && !s.LocksOnly && !s.expectsMiss && l.tx.options == TxOptions{} &&
		(st.Kind == sqlparse.Update || st.Kind == sqlparse.Delete) &&
		len(st.Calls) == 0 && !s.FiresTriggers() && !st.ChangesSession &&
		!st.HasSubquery && !s.Targets[0].Table.Policies && !l.source.speculations.snapshots.Load() &&
		time.Now().UnixNano() > l.source.speculations.slot(keys).Load()
}

// speculate reserves rows while the statement runs.
func (l *locker) speculate(ctx context.Context, s *step, keys lockKey, run strategy) (Result, error) {
	all := &l.source.speculations
	defer all.running.Add(-1)
	// Under MaxConns a waiter gives its connection up, which a statement that is blocked in the database cannot do.
	if n, limit := int(all.running.Add(1)), l.source.Watch.MaxConns; limit > 0 && n > limit/4 {
		if err := l.tryReserve(ctx, keys); err != nil {
			return Result{}, err
		}
		return run(ctx, s)
	}
	running, stop := context.WithCancelCause(ctx)
	request, answer := l.reservation(keys, 0), make(chan error, 1)
	go func() {
		err := l.source.Optional.Reserver.ReserveLocks(ctx, request)
		if errors.Is(err, rm.ErrLockConflict) {
			all.avoid(keys)
			if err := l.queueWhileBlocked(running, request); errors.Is(err, rm.ErrDeadlock) {
				stop(err)
			}
		}
		answer <- err
	}()
	result, err := run(running, s)
	stop(nil)
	reserveErr := <-answer
	l.noteReservation(keys, reserveErr)
	switch cause := context.Cause(running); {
	case errors.Is(cause, rm.ErrDeadlock):
		l.tx.discard(ctx, cause)
		return Result{}, cause
	case err != nil && ctx.Err() != nil:
		l.tx.fail(err, s.changed)
		return Result{}, errors.Join(reserveErr, err)
	case errors.Is(reserveErr, rm.ErrLockConflict) && !isAny(err, driver.ErrBadConn, errMayRemain):
		return Result{}, &takenRows{reserveErr, l.tx.scope.XID, keys}
	case reserveErr == nil && isSnapshotLevel(l.tx.level):
		all.snapshots.Store(true)
		return Result{}, errRanEarly
	}
	l.queues = reserveErr == nil || err != nil
	return result, err
}

// discard follows an interrupted statement, for which the driver may have closed the connection. It lets the application
// roll back and retry as after any other deadlock.
func (t *Tx) discard(ctx context.Context, cause error) {
	t.unverify()
	t.Abandon(cause)
	if c := t.conn; c.session.driver.(Pooled).Discard(ctx) {
		c.session.beginDue, c.state.quoteModeKnown, c.state.pathKnown = false, false, false
		t.inner = noTx
	}
}

// queueWhileBlocked shows a wait in the database to the coordinator and the pool, which detect deadlocks.
func (l *locker) queueWhileBlocked(running context.Context, request rm.Reservation) error {
	if _ = sleep.For(running, blockedAfter); running.Err() != nil {
		return nil
	}
	ctx, p := l.tx.conn.pause(running, request.XID, request.LockKey, false)
	request.Wait, request.HoldsLocks = max(time.Until(l.deadline), 0), true // it may have locked its row
	return p.end(l.source.Optional.Reserver.ReserveLocks(ctx, request))
}
