package rowlock

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"time"

	"github.com/qiao-tx/qiao/datasource/internal/lockkey"
	"github.com/qiao-tx/qiao/datasource/internal/poolwatch"
	"github.com/qiao-tx/qiao/datasource/internal/sidepool"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/rm"
)

// A writer that waits for a global lock while it has the row locked in the database
// would block the rollback of the lock's holder. So it first makes a reservation: it
// takes a place in the coordinator's queue for its rows, and gets a grant when it is
// its turn. Reservations only order the writers. Safety rests on the branch's
// registration.
//
// How a statement waits depends on its local transaction. An implicit transaction is
// one that AT has begun for an autocommit call. It can roll back and wait without
// any database locks, and so can an explicit transaction during its first statement.
// After that, a statement must wait while it keeps its locks.

// StartStatement must be called before each statement. It decides whether the statement reserves its rows, and sets the
// deadline for its wait. st is nil for a group of statements.
func (l *Locker) StartStatement(st *sqlparse.Statement) {
	l.deadline = time.Now().Add(l.limitWait(max(l.source.QueueWait, l.longWait())))
	l.reservesRows = false
	l.plan = nil

	noWait := st != nil && st.Kind == sqlparse.SelectForUpdate && st.Lock.Wait == sqlparse.NoWait
	autocommitOutsideGlobal := l.xid() == "" && l.tx.Implicit()
	if autocommitOutsideGlobal || l.timedOut != nil || noWait || l.Offline() {
		return
	}
	supported, bypassed := l.source.Optional.Reservations()
	if l.tx.Implicit() {
		// An implicit transaction needs a reservation only if its registration would
		// bypass the queue, as it does when Seata's server shares Qiao's store.
		l.reservesRows = supported && bypassed && !l.reservesAtBatchEnd
	} else {
		l.reservesRows = supported
	}
}

// SetSkipping says whether the current attempt gets a conflict at once for rows that it has locked in the database.
func (l *Locker) SetSkipping(skipping bool) { l.skipping = skipping }

// StartBatch must be called before a batch. In an implicit transaction, it postpones the statements' reservations until
// EndBatch. It does not if the batch has a protected query, which may have to register its locks at once.
func (l *Locker) StartBatch(hasProtectedQuery bool) {
	l.reservesAtBatchEnd = l.tx.Implicit() && !hasProtectedQuery
}

// EndBatch makes the reservation that StartBatch has postponed, if any. Call it after all statements of the batch have
// run.
func (l *Locker) EndBatch(ctx context.Context) error {
	if !l.reservesAtBatchEnd {
		return nil
	}
	l.reservesAtBatchEnd = false
	l.StartStatement(nil)
	return l.TryReserve(ctx, l.journal.Keys())
}

// reservationXID returns the XID under which reservations are made. Outside of global transactions it generates a random
// name, so that the coordinator can see that they belong together.
func (l *Locker) reservationXID() string {
	if known := cmp.Or(l.xid(), l.owner, l.localXID); known != "" {
		return known
	}
	l.localXID = "local-" + rand.Text()
	return l.localXID
}

// waitsUnlocked reports whether the transaction can roll back, wait without any lock or snapshot, and run again.
func (l *Locker) waitsUnlocked() bool { return l.tx.Implicit() || l.tx.Restartable() }

// Queues reports whether the current statement reserves its rows.
func (l *Locker) Queues() bool { return l.reservesRows }

// TriesFirst reports whether the current statement tries to reserve its rows without waiting. If they are taken, its
// transaction rolls back and then queues.
func (l *Locker) TriesFirst() bool { return l.reservesRows && l.waitsUnlocked() }

// QueuesInPlace reports whether the current statement waits for its rows while its transaction keeps the database locks
// of earlier statements.
func (l *Locker) QueuesInPlace() bool { return l.reservesRows && !l.waitsUnlocked() }

// MayWait reports whether the current statement is the first of an explicit transaction, and has time left to roll back
// and queue again.
func (l *Locker) MayWait() bool {
	return l.reservesRows && !l.tx.Implicit() && l.tx.Restartable() && time.Now().Before(l.deadline)
}

func (l *Locker) newReservation(keys lockkey.Set, wait time.Duration) rm.Reservation {
	return rm.Reservation{
		XID:        l.reservationXID(),
		ResourceID: l.source.ResourceID,
		LockKey:    keys.String(),
		Shared:     keys.SharedBytes(),
		Groups:     keys.Groups(),
		Holder:     l.ensureRequestKey(),
		Wait:       wait,
		HoldsLocks: !l.waitsUnlocked(),
	}
}

// reserve reserves the rows, waiting for at most wait, unless they are already
// granted. If the rows have been contended recently, the request also suggests
// columns that could be declared as counters, so that writers could share the rows.
func (l *Locker) reserve(ctx context.Context, keys lockkey.Set, wait time.Duration) error {
	if keys.Empty() || l.requested[keys] {
		return nil
	}
	r := l.newReservation(keys, wait)
	if wait <= 0 {
		return l.sendReservation(ctx, keys, r)
	}
	r.Counters = l.counterAdvice(keys)
	r.Waited = &l.waited
	l.waited = false
	err := l.sendReservation(ctx, keys, r)
	if l.waited || errors.Is(err, rm.ErrLockConflict) {
		l.shared.advisor.contended.add(keys)
	}
	return err
}

// sendReservation sends the reservation r, and records it if it may need releasing.
func (l *Locker) sendReservation(ctx context.Context, keys lockkey.Set, r rm.Reservation) error {
	err := l.source.Optional.Reserver.ReserveLocks(ctx, r)
	if !errors.Is(err, rm.ErrLockConflict) || ctx.Err() != nil { // after a conflict there is nothing to release
		l.noteRequest(keys, err)
	}
	return err
}

// noteRequest records a reservation that must be released later. If err is nil, it also records the grant.
func (l *Locker) noteRequest(keys lockkey.Set, err error) {
	if l.requested == nil {
		l.requested = map[lockkey.Set]bool{}
	}
	l.requested[keys] = err == nil
	if err == nil {
		l.grants = append(l.grants, grant{holder: l.requestKey, keys: keys, savepoints: l.journal.Savepoints()})
		l.source.Watch.Hold(l.xid(), keys.String())
	}
}

// Queue waits in the coordinator's queue until the rows are granted. It returns an error only after a deadlock, when
// ctx ends, or if a connection that was lent to other transactions during the wait
// cannot be regained.
//
// After a timeout it returns nil, and the statement runs without a grant. The keys were only a guess, and the
// registration will detect any real conflict.
func (l *Locker) Queue(ctx context.Context, keys lockkey.Set) error {
	return l.queue(ctx, keys, l.suspendSharing)
}

// QueueAtThreshold works like Queue, but a timeout does not make the data source
// suspend its use of shared locks. It serves a threshold update, which tests a
// counter column for a bound, as in WHERE stock <= 0. It is called only if that
// update has matched its row, which is too rare to justify a suspension.
func (l *Locker) QueueAtThreshold(ctx context.Context, keys lockkey.Set) error {
	return l.queue(ctx, keys, func(error) {})
}

func (l *Locker) queue(ctx context.Context, keys lockkey.Set, onTimeout func(conflict error)) error {
	if l.waitsUnlocked() {
		l.Release() // The statement may need different rows this time, and keeping the earlier ones could cause a deadlock.
	}

	began := time.Now()
	waitCtx, pause := StartPause(ctx, l.session, poolwatch.Waiter{XID: l.xid()}, keys.String(), l.waitsUnlocked())
	timeLeft := max(l.deadline.Sub(began), 0)
	reserveErr := l.awaitGrant(waitCtx, keys, timeLeft)
	err := pause.End(reserveErr)
	if unparkErr := pause.Unpark(ctx); unparkErr != nil {
		return cmp.Or(err, unparkErr)
	}

	// Ignore a deadlock outside of global transactions. Local transactions may deadlock among themselves, and their
	// programs expect the database's own error for that.
	if errors.Is(err, rm.ErrDeadlock) && !l.tx.Scope().LocksOnly {
		return err
	}
	if ctx.Err() != nil {
		return err
	}
	if CanWait(err) {
		onTimeout(err)
		l.timedOut = &queueTimeout{waited: time.Since(began), conflict: err}
	}
	// After a failure, or with no time left, the statement makes no further reservations.
	l.reservesRows = err == nil && time.Now().Before(l.deadline)
	return nil
}

// longWait returns the scope's LongWait, unless the transaction has database locks. The row's holder may need those, and
// neither the coordinator nor the database would see that deadlock.
func (l *Locker) longWait() time.Duration {
	if !l.waitsUnlocked() {
		return 0
	}
	return l.tx.Scope().LongWait
}

// awaitGrant calls reserve. For a long wait it repeats the request, because the client limits the wait of each request.
func (l *Locker) awaitGrant(ctx context.Context, keys lockkey.Set, wait time.Duration) error {
	if l.longWait() == 0 {
		return l.reserve(ctx, keys, wait)
	}
	poller := sidepool.Poller{For: "global locks", Wait: wait, Interval: l.source.LockPoll, Retry: CanWait}
	return poller.Do(ctx, func(left time.Duration) error { return l.reserve(ctx, keys, left) })
}

// TryReserve reserves rows without waiting. It does nothing unless TriesFirst is true. It returns a *Taken if the rows
// are taken, and ignores all other errors.
func (l *Locker) TryReserve(ctx context.Context, keys lockkey.Set) error {
	if !l.TriesFirst() {
		return nil
	}
	err := l.reserve(ctx, keys, 0)
	if errors.Is(err, rm.ErrLockConflict) {
		l.shared.speculations.contendedRows.add(keys) // Statements on these rows should not run ahead of their grant.
		return &Taken{Conflict: err, XID: l.xid(), Keys: keys, plan: l.plan}
	}
	l.reservesRows = err == nil // After any other error, continue without reservations.
	return nil
}

// ReserveChanged calls TryReserve for all rows that the transaction has changed. If
// other transactions have recently jumped the queue, it also confirms that the grant
// still holds. Call it after a statement that has changed rows.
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

// AwaitTaken waits for the rows that the previous transaction of an autocommit call failed to get. Call it before the
// next implicit transaction begins. It reserves the rows if the coordinator supports that, and otherwise only waits
// until they are free.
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
