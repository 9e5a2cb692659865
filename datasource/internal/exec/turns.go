package exec

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"time"

	"github.com/qiao-tx/qiao/datasource/sqlparse"
	"github.com/qiao-tx/qiao/rm"
)

func (l *locker) startStatement(st *sqlparse.Statement) {
	l.deadline, l.queues = time.Now().Add(l.source.QueueWait), false
	noWait := st.Kind == sqlparse.SelectForUpdate && st.Lock.Wait == sqlparse.NoWait
	if (l.tx.scope.XID != "" || !l.tx.implicit) && l.timedOut == nil && !noWait {
		supported, bypassed := l.source.Optional.Reservations()
		l.queues = supported && (!l.tx.implicit || bypassed && !l.reservesLast) // else the registration takes the turn
	}
}

// queuesAs returns the XID of the reservations. Outside of global transactions, a random name ties them together.
func (l *locker) queuesAs() string {
	if x := cmp.Or(l.tx.scope.XID, l.owner, l.alias); x != "" {
		return x
	}
	l.alias = "local-" + rand.Text()
	return l.alias
}

// canLetGo reports whether the transaction can roll back, wait without any lock or snapshot, and run again.
func (l *locker) canLetGo() bool { return l.tx.implicit || l.tx.restartable() }

// mayRetry reports whether the statement of an explicit transaction may do that once more.
func (l *locker) mayRetry() bool {
	return l.queues && !l.tx.implicit && l.tx.restartable() && time.Now().Before(l.deadline)
}

func (l *locker) reserve(ctx context.Context, keys lockKey, wait time.Duration) error {
	if keys.text == "" || l.reserved[keys] {
		return nil
	}
	err := l.source.Optional.Reserver.ReserveLocks(ctx, l.reservation(keys, wait))
	if !errors.Is(err, rm.ErrLockConflict) || ctx.Err() != nil { // after a conflict the coordinator keeps nothing
		l.noteReservation(keys, err)
	}
	return err
}

func (l *locker) reservation(keys lockKey, wait time.Duration) rm.Reservation {
	return rm.Reservation{
		XID: l.queuesAs(), ResourceID: l.source.ResourceID, LockKey: keys.text, Shared: keys.shared, Groups: keys.groups,
		Holder: l.holder(), Wait: wait, HoldsLocks: !l.canLetGo(),
	}
}

// noteReservation records a request that must be released, and that was granted unless it failed with err.
func (l *locker) noteReservation(keys lockKey, err error) {
	if l.reserved == nil {
		l.reserved = map[lockKey]bool{}
	}
	if l.reserved[keys] = err == nil; err == nil {
		l.grants = append(l.grants, grant{l.key, keys, len(l.tx.journal.savepoints)})
		l.source.Watch.Hold(l.tx.scope.XID, keys.text)
	}
}

// queue waits for the turn. If that does not come, the statement runs all the same, and the registration decides: the
// keys were a guess.
func (l *locker) queue(ctx context.Context, keys lockKey) error {
	if l.canLetGo() {
		l.release() // it may get other rows this time, and keeping the earlier ones could deadlock
	}
	began := time.Now()
	waitCtx, p := l.tx.conn.pause(ctx, l.tx.scope.XID, keys.text, l.canLetGo())
	err := p.end(l.reserve(waitCtx, keys, max(l.deadline.Sub(began), 0)))
	if lost := p.unpark(ctx); lost != nil {
		return cmp.Or(err, lost)
	}
	// Local transactions may deadlock among themselves, and their programs expect the database's error for that.
	if errors.Is(err, rm.ErrDeadlock) && !l.tx.scope.LocksOnly || ctx.Err() != nil {
		return err
	}
	if canWait(err) {
		if len(l.tx.journal.shared) > 0 && !l.atThreshold {
			l.source.suspendSharing(err)
		}
		l.timedOut = fmt.Errorf("waited %v for global locks: %w", time.Since(began).Round(time.Millisecond), err)
	}
	l.queues = err == nil && time.Now().Before(l.deadline)
	return nil
}

// queueBefore gets the turn for the rows of a statement before it locks them. An implicit transaction, and a first
// statement whose keys are unknown, run at once and reserve their rows afterwards. Others may speculate.
func (l *locker) queueBefore(ctx context.Context, s *step) (err error) {
	skipsLocked := s.Statement.Kind == sqlparse.SelectForUpdate && s.Statement.Lock.Wait == sqlparse.SkipLocked
	if !l.queues || l.tx.implicit || !s.touchesRows() || !s.caps.RowLocks || skipsLocked {
		return nil
	}
	locks := l.source.EmptyLocks
	_ = locks.Add(s.Targets[0].Table, s.KnownRows()) // recording reports it, if there is such a row
	if err := s.predictMiss(ctx, &locks); err != nil {
		return err
	}
	if l.canLetGo() {
		keys := s.lockKey(&locks)
		if l.maySpeculate(s, keys) {
			s.unreserved = keys
			return nil
		}
		return l.tryReserve(ctx, keys)
	}
	if locks.Empty() || len(s.Conflicts) > len(s.Statement.Rows) { // an upsert may meet rows by other unique indexes
		if err := peek(ctx, s, &locks); err != nil {
			return err
		}
		if l.tx.answers.awaitUnmatched(ctx, s, &locks) {
			if err := peek(ctx, s, &locks); err != nil {
				return err
			}
		}
	}
	return l.queue(ctx, s.lockKey(&locks))
}

func (l *locker) triesFirst() bool { return l.queues && l.canLetGo() }

// tryReserve takes the turn for rows without waiting. If they are taken, the transaction must let go and queue.
func (l *locker) tryReserve(ctx context.Context, keys lockKey) error {
	if !l.triesFirst() {
		return nil
	}
	err := l.reserve(ctx, keys, 0)
	if errors.Is(err, rm.ErrLockConflict) {
		l.source.speculations.avoid(keys)
		return &takenRows{err, l.tx.scope.XID, keys}
	}
	l.queues = err == nil
	return nil
}
