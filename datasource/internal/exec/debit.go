package exec

import (
	"context"
	"time"

	"github.com/qiao-tx/qiao/datasource/image"
)

// lockKey names rows to the coordinator. Those within its first shared bytes need only shared locks.
type lockKey struct {
	text   string
	shared int
}

// keyOf puts the shared rows first. A row that is in both lists is locked exclusively.
func keyOf(shared, exclusive string) lockKey {
	if shared != "" && exclusive != "" {
		exclusive = ";" + exclusive
	}
	return lockKey{shared + exclusive, len(shared)}
}

// lockKey names all rows that the transaction has changed.
func (j *journal) lockKey() lockKey { return keyOf(j.shared.String(), j.locks.String()) }

// lockKey names rows in the mode that the statement is expected to need.
func (s *step) lockKey(rows *image.Locks) lockKey {
	if s.journal.shares {
		return keyOf(rows.String(), "")
	}
	return keyOf("", rows.String())
}

// mayShare reports whether a debit takes shared locks. It is undone by its amount under either kind.
func (s *step) mayShare(ctx context.Context) bool {
	return (s.tx.implicit || time.Now().UnixNano() >= s.journal.source.exclusiveUntil.Load()) && s.coordinatorShares(ctx)
}

func (s *step) coordinatorShares(ctx context.Context) bool {
	c := s.journal.source.Optional.Sharer
	return c != nil && c.SharesLocks(ctx)
}

// exclusiveFor is how long explicit transactions do without shared locks after suspendSharing.
const exclusiveFor = time.Minute

// suspendSharing is for a transaction that has waited in vain while it had a counter locked in the database. A rollback
// that holds the awaited row may need that counter. Ordinary locks put such transactions in a row instead.
func (s *Source) suspendSharing(cause error) {
	if now := time.Now(); s.exclusiveUntil.Swap(now.Add(exclusiveFor).UnixNano()) < now.UnixNano() {
		s.Log.Warn("a local transaction waited for a row after a debit, so debits in local transactions take ordinary locks "+
			"for a minute; make the debit the last update of its transaction", "err", cause)
	}
}
