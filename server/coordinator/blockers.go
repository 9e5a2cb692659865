package coordinator

import (
	"cmp"
	"maps"
	"slices"

	"github.com/qiao-tx/qiao/storage"
)

// Blocker is a transaction whose row locks have recently caused requests of other transactions to be refused.
type Blocker struct {
	XID string
	// Refused is a lower bound on the number of refused requests.
	Refused int
	// Last is the time of the latest refusal, in Unix milliseconds. Row is the row that was requested then.
	Last int64
	Row  storage.RowKey
}

const (
	// blockerRetentionMillis is how long a refusal is remembered, in milliseconds.
	blockerRetentionMillis = 60_000
	// maxBlockers limits the number of blockers that are tracked.
	maxBlockers = 100
)

// blockers tracks, by XID, the transactions whose locks have caused the most refusals. A snapshot of the current
// waiters would usually miss these transactions, because a client gives up waiting for a row after a few seconds and
// retries later.
type blockers map[string]Blocker

// recordRefusal records that a request was refused because of the given lock, and has stopped waiting for it.
func (b blockers) recordRefusal(held *storage.LockHeld, now int64) {
	blocker, known := b[held.Holder.XID]
	if known || len(b) < maxBlockers {
		b[held.Holder.XID] = Blocker{XID: held.Holder.XID, Refused: blocker.Refused + 1, Last: now, Row: held.Key}
		return
	}
	// The table is full, so decrement every count instead of adding an entry. This evicts the many transactions that
	// hold a busy row only briefly. A transaction that causes more than 1/maxBlockers of all refusals is never evicted
	// (Misra and Gries, Finding repeated elements, 1982).
	for xid, blocker := range b {
		blocker.Refused--
		if blocker.Refused == 0 {
			delete(b, xid)
		} else {
			b[xid] = blocker
		}
	}
}

// list drops expired entries, and returns the remaining blockers with the most refusals first. Some of these
// transactions may have ended already.
func (b blockers) list(now int64) []Blocker {
	maps.DeleteFunc(b, func(_ string, blocker Blocker) bool { return now-blocker.Last > blockerRetentionMillis })
	return slices.SortedFunc(maps.Values(b), func(blocker, other Blocker) int {
		return cmp.Or(cmp.Compare(other.Refused, blocker.Refused), cmp.Compare(blocker.XID, other.XID))
	})
}
