package rowlock

import (
	"context"
	"time"

	"github.com/qiao-tx/qiao/datasource/internal/lockkey"
)

// A Java transaction that keeps a row locked in the database barges past reservations. If it then rolls back, a transaction
// that has changed the row meanwhile must give way. At COMMIT that is a failure, but a first statement can run again.

// expectBargingFor is how long after a lost grant first statements confirm theirs, which costs a round trip.
const expectBargingFor = time.Minute

// noteBarging records that the transaction has lost its grant, if err says so.
func (l *Locker) noteBarging(err error) {
	if CanWait(err) && len(l.grants) > 0 && l.timedOut == nil {
		l.shared.bargingUntil.Store(time.Now().Add(expectBargingFor).UnixNano())
	}
}

// confirmGrant follows a first statement that has changed its reserved rows. Nobody can barge in from then on.
func (l *Locker) confirmGrant(ctx context.Context, keys lockkey.Set) error {
	if keys.Empty() || keys.HasShared() || !l.MayWait() || time.Now().UnixNano() > l.shared.bargingUntil.Load() {
		return nil
	}
	if taken := l.requeue(l.AwaitFree(ctx, keys), keys); taken != nil {
		return taken
	}
	return nil // the registration decides
}

// AwaitFreeOrRequeue is AwaitFree for reserved rows. A first statement that has lost them gets Taken.
func (l *Locker) AwaitFreeOrRequeue(ctx context.Context, keys lockkey.Set) error {
	err := l.AwaitFree(ctx, keys)
	if taken := l.requeue(err, keys); taken != nil {
		return taken
	}
	return err
}

// requeue returns nil unless err is a conflict after which the statement can queue again.
func (l *Locker) requeue(err error, keys lockkey.Set) *Taken {
	if !CanWait(err) || !l.MayWait() {
		return nil
	}
	l.noteBarging(err)
	return &Taken{err, l.xid(), keys, l.plan}
}
