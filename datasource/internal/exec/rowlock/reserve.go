package rowlock

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"time"

	"github.com/qiao-tx/qiao/datasource/internal/lockkey"
	"github.com/qiao-tx/qiao/datasource/internal/poolwatch"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/rm"
)

// StartStatement begins the wait of a statement. st is nil for several statements.
func (l *Locker) StartStatement(st *sqlparse.Statement) {
	l.deadline = time.Now().Add(l.limitWait(l.source.QueueWait))
	l.queues = false
	l.plan = nil
	noWait := st != nil && st.Kind == sqlparse.SelectForUpdate && st.Lock.Wait == sqlparse.NoWait
	if (l.xid() != "" || !l.tx.Implicit()) && l.timedOut == nil && !noWait {
		supported, bypassed := l.source.Optional.Reservations()
		l.queues = supported && (!l.tx.Implicit() || bypassed && !l.reservesLast) // else the registration queues
	}
}

// StartBatch leaves the reservations of an implicit transaction to EndBatch.
func (l *Locker) StartBatch() {
	l.reservesLast = l.tx.Implicit() && !l.source.LockReads // reads that lock register at once
}

// EndBatch follows a batch whose statements have all run.
func (l *Locker) EndBatch(ctx context.Context) error {
	if !l.reservesLast {
		return nil
	}
	l.reservesLast = false
	l.StartStatement(nil)
	return l.TryReserve(ctx, l.journal.Keys())
}

// queuesAs returns the XID of the reservations. Outside of global transactions, a random name ties them together.
func (l *Locker) queuesAs() string {
	if x := cmp.Or(l.xid(), l.owner, l.alias); x != "" {
		return x
	}
	l.alias = "local-" + rand.Text()
	return l.alias
}

// waitsUnlocked reports whether the transaction can roll back, wait without any lock or snapshot, and run again.
func (l *Locker) waitsUnlocked() bool { return l.tx.Implicit() || l.tx.Restartable() }

// Queues reports whether the current statement reserves its rows.
func (l *Locker) Queues() bool { return l.queues }

// TriesFirst reports whether it does so without waiting, and rolls back if they are taken.
func (l *Locker) TriesFirst() bool { return l.queues && l.waitsUnlocked() }

// QueuesInPlace reports whether it waits for them with the locks of earlier statements instead.
func (l *Locker) QueuesInPlace() bool { return l.queues && !l.waitsUnlocked() }

// MayWait reports whether the first statement of an explicit transaction may roll back and queue once more.
func (l *Locker) MayWait() bool {
	return l.queues && !l.tx.Implicit() && l.tx.Restartable() && time.Now().Before(l.deadline)
}

func (l *Locker) reservation(keys lockkey.Set, wait time.Duration) rm.Reservation {
	return rm.Reservation{
		XID: l.queuesAs(), ResourceID: l.source.ResourceID,
		LockKey: keys.String(), Shared: keys.SharedBytes(), Groups: keys.Groups(),
		Holder: l.holder(), Wait: wait, HoldsLocks: !l.waitsUnlocked(),
	}
}

func (l *Locker) reserve(ctx context.Context, keys lockkey.Set, wait time.Duration) error {
	if keys.Empty() || l.requested[keys] {
		return nil
	}
	r := l.reservation(keys, wait)
	if wait <= 0 {
		return l.request(ctx, keys, r)
	}
	r.Counters = l.advice(keys)
	r.Waited = &l.waited
	l.waited = false
	err := l.request(ctx, keys, r)
	if l.waited || errors.Is(err, rm.ErrLockConflict) {
		l.shared.advisor.contended.add(keys)
	}
	return err
}

func (l *Locker) request(ctx context.Context, keys lockkey.Set, r rm.Reservation) error {
	err := l.source.Optional.Reserver.ReserveLocks(ctx, r)
	if !errors.Is(err, rm.ErrLockConflict) || ctx.Err() != nil { // after a conflict the coordinator keeps nothing
		l.noteRequest(keys, err)
	}
	return err
}

// noteRequest records a reservation that must be released, and that was granted unless it failed with err.
func (l *Locker) noteRequest(keys lockkey.Set, err error) {
	if l.requested == nil {
		l.requested = map[lockkey.Set]bool{}
	}
	l.requested[keys] = err == nil
	if err == nil {
		l.grants = append(l.grants, grant{l.requestKey, keys, l.journal.Savepoints()})
		l.source.Watch.Hold(l.xid(), keys.String())
	}
}

// Queue waits for a grant. If that does not come, the statement runs all the same, and the registration decides: the
// keys were a guess.
func (l *Locker) Queue(ctx context.Context, keys lockkey.Set) error {
	return l.queue(ctx, keys, l.suspendSharing)
}

// QueueAtThreshold is Queue for a threshold update that has matched, which is too rare to suspend sharing for.
func (l *Locker) QueueAtThreshold(ctx context.Context, keys lockkey.Set) error {
	return l.queue(ctx, keys, func(error) {})
}

func (l *Locker) queue(ctx context.Context, keys lockkey.Set, onTimeout func(conflict error)) error {
	if l.waitsUnlocked() {
		l.Release() // it may get other rows this time, and keeping the earlier ones could deadlock
	}
	began := time.Now()
	waitCtx, p := StartPause(ctx, l.session, poolwatch.Waiter{XID: l.xid()}, keys.String(), l.waitsUnlocked())
	err := p.End(l.reserve(waitCtx, keys, max(l.deadline.Sub(began), 0)))
	if lost := p.Unpark(ctx); lost != nil {
		return cmp.Or(err, lost)
	}
	// Local transactions may deadlock among themselves, and their programs expect the database's error for that.
	if errors.Is(err, rm.ErrDeadlock) && !l.tx.Scope().LocksOnly || ctx.Err() != nil {
		return err
	}
	if CanWait(err) {
		onTimeout(err)
		l.timedOut = &queueTimeout{waited: time.Since(began), conflict: err}
	}
	l.queues = err == nil && time.Now().Before(l.deadline)
	return nil
}

// TryReserve reserves rows without waiting, if the statement TriesFirst. It fails only with Taken.
func (l *Locker) TryReserve(ctx context.Context, keys lockkey.Set) error {
	if !l.TriesFirst() {
		return nil
	}
	err := l.reserve(ctx, keys, 0)
	if errors.Is(err, rm.ErrLockConflict) {
		l.shared.speculations.askFirst.add(keys)
		return &Taken{err, l.xid(), keys, l.plan}
	}
	l.queues = err == nil
	return nil
}

// ReserveChanged is TryReserve for all rows of the journal, after a statement that has changed some.
func (l *Locker) ReserveChanged(ctx context.Context) error {
	if !l.TriesFirst() {
		return nil
	}
	keys := l.journal.Keys()
	if err := l.TryReserve(ctx, keys); err != nil {
		return err
	}
	return l.confirmGrant(ctx, keys)
}

// AwaitTaken precedes an implicit transaction. It waits for the rows that an earlier one did not get, and reserves them
// where it can.
func (l *Locker) AwaitTaken(ctx context.Context, taken *Taken, wait time.Duration) error {
	if supported, _ := l.source.Optional.Reservations(); supported && l.xid() != "" {
		l.plan = taken.plan
		err := l.reserve(ctx, taken.Keys, wait)
		if err != nil {
			l.Release()
		}
		if !errors.Is(err, errors.ErrUnsupported) {
			return err
		}
	}
	return l.source.Optional.Awaiter.AwaitLocks(ctx, taken.XID, protocol.TypeAT, l.source.ResourceID, taken.Keys.String(), wait)
}
