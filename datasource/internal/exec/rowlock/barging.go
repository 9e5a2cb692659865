package rowlock

import (
	"context"
	"time"

	"github.com/qiao-tx/qiao/datasource/internal/lockkey"
)

// A writer reserves its rows by queueing for them at the coordinator, and gets a
// grant when it is its turn. A grant is not yet a global lock. Barging means taking
// rows ahead of the transactions that have reserved them. A Java transaction barges,
// because it keeps the row locked in the database while it asks for the global lock.
// If it then rolls back, a transaction that has changed the row in the meantime must
// give way.
//
// If that conflict shows only at COMMIT, the transaction fails. But a transaction's
// first statement can still be rolled back and run again without the application
// noticing. So this file detects the conflict right after that statement, and
// returns a *Taken, the error that makes the executor restart and queue again.

// expectBargingFor is how long first statements confirm their grants after some transaction has lost a grant. The
// period is limited because each confirmation costs a round trip.
const expectBargingFor = time.Minute

// noteBarging turns on the confirmation of grants if err shows that the transaction has lost rows that it had been
// granted.
func (l *Locker) noteBarging(err error) {
	if CanWait(err) && len(l.grants) > 0 && l.timedOut == nil {
		l.shared.bargingUntil.Store(time.Now().Add(expectBargingFor).UnixNano())
	}
}

// confirmGrant checks that no transaction has barged past the grant, after a first statement has changed its reserved
// rows. It returns a *Taken if one has. The rows are locked in the database by then, so no later barging is possible.
// It does nothing unless barging was seen recently.
func (l *Locker) confirmGrant(ctx context.Context, keys lockkey.Set) error {
	// MayWait is true only for the first statement of an explicit transaction, while
	// it has time left to queue again.
	if keys.Empty() || keys.HasShared() || !l.MayWait() {
		return nil
	}
	if time.Now().UnixNano() > l.shared.bargingUntil.Load() { // no barging was seen recently
		return nil
	}
	err := l.AwaitFree(ctx, keys)
	if taken := l.takenIfRestartable(err, keys); taken != nil {
		return taken
	}
	return nil // leave any other error to the registration
}

// AwaitFreeOrRequeue calls AwaitFree for rows that were reserved. If a first statement has lost the rows, it returns a
// *Taken, so that the statement restarts and queues again.
func (l *Locker) AwaitFreeOrRequeue(ctx context.Context, keys lockkey.Set) error {
	err := l.AwaitFree(ctx, keys)
	if taken := l.takenIfRestartable(err, keys); taken != nil {
		return taken
	}
	return err
}

// takenIfRestartable returns a Taken if err is a lock conflict after which the statement can restart and queue again. Otherwise it
// returns nil.
func (l *Locker) takenIfRestartable(err error, keys lockkey.Set) *Taken {
	if !CanWait(err) || !l.MayWait() {
		return nil
	}
	l.noteBarging(err)
	return &Taken{Conflict: err, XID: l.xid(), Keys: keys, plan: l.plan}
}
