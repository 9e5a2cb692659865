package rowlock

import (
	"context"
	"time"
)

// exclusiveFor is how long explicit transactions do without shared locks after suspendSharing.
const exclusiveFor = time.Minute

// CoordinatorShares reports whether the coordinator knows shared locks.
func (l *Locker) CoordinatorShares(ctx context.Context) bool {
	c := l.source.Optional.Sharer
	return c != nil && c.SharesLocks(ctx)
}

// MayShare reports whether a debit takes shared locks.
func (l *Locker) MayShare(ctx context.Context) bool {
	return (l.tx.Implicit() || time.Now().UnixNano() >= l.shared.exclusiveUntil.Load()) && l.CoordinatorShares(ctx)
}

// suspendSharing follows a wait in vain. If the transaction has a counter locked in the database, a rollback that holds
// the awaited row may need that counter. Ordinary locks put such transactions in a row instead.
func (l *Locker) suspendSharing(cause error) {
	if !l.journal.HasSharedLocks() {
		return
	}
	if now := time.Now(); l.shared.exclusiveUntil.Swap(now.Add(exclusiveFor).UnixNano()) < now.UnixNano() {
		l.source.Log.Warn("a local transaction waited for a row after a debit, so debits in local transactions take ordinary locks "+
			"for a minute; make the debit the last update of its transaction", "err", cause)
	}
}
