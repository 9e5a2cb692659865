package rowlock

import (
	"context"
	"time"

	"github.com/qiao-tx/qiao/datasource/schema"
)

// A counter is a column that the user has declared as only subtracted from, or only
// added to. A debit is such a change, as in SET n = n - 1. Several global
// transactions may debit the same row at once, under a shared global lock.

// sharingSuspension is how long explicit transactions take only exclusive locks after suspendSharing.
const sharingSuspension = time.Minute

// CoordinatorShares reports whether the coordinator supports shared locks. Without a coordinator, the undo log tells
// debits from other changes.
func (l *Locker) CoordinatorShares(ctx context.Context) bool {
	c := l.source.Optional.Sharer
	return l.Offline() || (c != nil && c.SharesLocks(ctx))
}

// MayShare reports whether a debit of a counter may take shared locks in this transaction.
func (l *Locker) MayShare(ctx context.Context) bool {
	suspended := !l.tx.Implicit() && l.SharingSuspended()
	return !suspended && l.CoordinatorShares(ctx)
}

// SharingSuspended reports whether the debits of explicit transactions currently take exclusive locks.
func (l *Locker) SharingSuspended() bool {
	return time.Now().UnixNano() < l.shared.exclusiveUntil.Load()
}

// NoteSharedRead records that a query of the global transaction locks rows of the table in shared mode.
func (l *Locker) NoteSharedRead(table *schema.Table) {
	h := &l.shared.held
	h.mu.Lock()
	defer h.mu.Unlock()
	h.sharedTables.PutBounded(readTable{l.xid(), table.FullName()}, true, heldPerGeneration)
}

// HasSharedRead reports whether NoteSharedRead has recorded the table for the global transaction.
func (l *Locker) HasSharedRead(table *schema.Table) bool {
	h := &l.shared.held
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.sharedTables.Get(readTable{l.xid(), table.FullName()})
}

// suspendSharing turns off shared locks in the data source's explicit transactions for a while, if this transaction
// holds any. It is called after a timeout in the lock queue.
//
// The timeout may hide a deadlock: this transaction has locked a counter's row in the database, and the holder of the
// awaited row needs that counter for its rollback. Exclusive locks avoid this, because they make the two transactions
// run one after the other.
func (l *Locker) suspendSharing(cause error) {
	if !l.journal.HasSharedLocks() {
		return
	}
	now := time.Now()
	previousEnd := l.shared.exclusiveUntil.Swap(now.Add(sharingSuspension).UnixNano())
	if previousEnd < now.UnixNano() { // warn only when a suspension begins, and not when it is extended
		l.source.Log.Warn("a local transaction waited for a row after a debit, so debits in local transactions take ordinary locks "+
			"for a minute; make the debit the last update of its transaction", "err", cause)
	}
}
