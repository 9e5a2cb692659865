package exec

import (
	"context"
	"time"
)

// A Java transaction that keeps a row locked in the database passes reservations. If it then rolls back, a transaction
// that has changed the row meanwhile must give way. At COMMIT that is a failure, but a first statement can run again.

// expectPassersFor is how long after a lost turn first statements check theirs, which costs a round trip.
const expectPassersFor = time.Minute

// notePassed records that the transaction has lost its turn, if err says so.
func (l *locker) notePassed(err error) {
	if canWait(err) && len(l.grants) > 0 && l.timedOut == nil {
		l.source.passersUntil.Store(time.Now().Add(expectPassersFor).UnixNano())
	}
}

// confirmTurn follows a first statement that has changed its reserved rows. Nobody can pass it from then on.
func (l *locker) confirmTurn(ctx context.Context, keys lockKey) error {
	if keys.text == "" || keys.shared > 0 || keys.groups != "" || !l.mayRetry() || time.Now().UnixNano() > l.source.passersUntil.Load() {
		return nil
	}
	if err := l.awaitFree(ctx, keys.text); canWait(err) && l.mayRetry() {
		return l.requeueIfPassed(err, keys)
	}
	return nil // the registration decides
}

// requeueIfPassed turns the conflict of a first statement into another wait for its turn.
func (l *locker) requeueIfPassed(err error, keys lockKey) error {
	if !canWait(err) || !l.mayRetry() {
		return err
	}
	l.notePassed(err)
	return &takenRows{err, l.tx.scope.XID, keys}
}
