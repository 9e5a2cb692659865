package coordinator

import (
	"cmp"
	"context"
	"maps"
	"slices"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/ext"
	"github.com/qiao-tx/qiao/server/lockqueue"
	"github.com/qiao-tx/qiao/server/txn"
	"github.com/qiao-tx/qiao/storage"
)

// In AT mode, a branch commits locally before its global transaction is decided, so
// other statements can see values that may yet be rolled back. Suppose that
// transaction A has reduced a stock to 0. Transaction B runs "UPDATE stock SET n = n
// - 1 WHERE id = 7 AND n > 0", which changes nothing, and B reports "sold out". If A
// then rolls back, that answer was wrong. B has changed no row, so it has asked for
// no global lock that would have made it wait.
//
// B's client therefore sends the request that this file handles, ext.CheckDecided.
// The reply says whether another transaction still holds one of the rows. It also
// says for how long the rows have been free of dirty values, which are values that
// were visible and were then rolled back or replaced.
//
// Transaction and branch ids end with a sequence number that only grows. The reply
// includes the current number as a cursor, and the client sends it back when it asks
// again. Work with a higher number started after the client's statement, and is
// ignored.

// decisionQuery holds the state of an ext.CheckDecided request. The client repeats
// the request until the holders of its rows are decided.
//
// The query never enters the lock queue, because the client does not want the rows
// and must not delay other writers.
type decisionQuery struct {
	lockRequest
	// cursor is this node's id sequence number at the client's first request. It is 0 in the first request.
	cursor int64
	// forRead is true if the query is the first part of an ext.CheckRead, which does
	// the same check for the rows of a SELECT.
	forRead bool
	// optional is ext.CheckRead.Optional.
	optional bool
	// statement is set if the rows count as read by a transaction with repeatable reads.
	statement string
	// tablePairs holds the entries of splitCommits under which two XA branches may have fractured the query.
	tablePairs []uint64
}

func (c *Coordinator) newDecisionQuery(m *protocol.GlobalLockQuery, head ext.Head) *decisionQuery {
	extension := ext.ParseCheckDecided(head)
	c.noteTables(m.ResourceID, m.LockKey, false /* writes */)
	q := &decisionQuery{lockRequest: c.baseLockRequest(m.ResourceID, m.LockKey, nil /* reply */), cursor: extension.Cursor}
	q.XID = m.XID
	q.statement = extension.Statement
	q.share(c.allowedSharing(m.LockKey, extension.Shared, extension.Groups))
	return q
}

// isWaiting reports whether this is a repeated request, from a client that has already met a lock and waits for its holder.
func (q *decisionQuery) isWaiting() bool { return q.cursor != 0 }

func (q *decisionQuery) answer(ctx context.Context) (protocol.Message, ext.Head) {
	decided, held, err := q.check(ctx)
	if err != nil {
		return q.c.failedQuery(err)
	}
	if q.statement != "" && held == nil {
		// If the application gives up because of this statement's answer, it may have combined that with an outdated read.
		if invalid := q.c.repeatable.read(q, q.statement, nil /* uses */, 0 /* age */, &decided); !invalid.Permanent {
			q.c.noteCheck(q.XID, ext.Conflict{Message: invalid.Reason})
		}
	}
	return q.result(ctx, decided, held)
}

// check returns how long the rows have been free of dirty values (see dirtyRows). It also returns the lock on the first
// row that may have an undecided value, or nil.
func (q *decisionQuery) check(ctx context.Context) (ext.Decided, *storage.LockHeld, error) {
	c := q.c
	decided := ext.Decided{Cursor: c.ids.counter.Load()}
	rows, err := q.rowKeys()
	if err != nil {
		return decided, nil, err
	}
	ignores := q.holderBeganLater
	var counters map[storage.RowKey]bool
	if q.forRead {
		// The rows that a read asks to share are counters: columns that several
		// transactions may add to or subtract from at once. A read accepts their
		// uncommitted changes.
		ignores = q.unseenByRead(ctx, cmp.Or(q.cursor, decided.Cursor))
		counters = q.Shared
	}
	err = q.firstConflict(ctx, rows, ignores)
	held := lockHeld(err)
	if err != nil && held == nil {
		return decided, nil, err
	}
	// In a reduced term, this node does not see every rollback, so it cannot say how
	// long the rows have been clean.
	if !c.sharesStore() {
		decided.CleanFor = c.dirty.cleanFor(rows, counters, c.cfg.Clock)
	}
	return decided, held, nil
}

// result builds the reply. It is lockable if held is nil, and otherwise describes the conflict.
func (q *decisionQuery) result(ctx context.Context, decided ext.Decided, held *storage.LockHeld) (protocol.Message, ext.Head) {
	result := lockable(held == nil)
	head := decided.Head()
	if held == nil {
		return result, head
	}
	maps.Copy(head, q.c.conflictHeadWithRow(true /* qiao */, held, q.reasonToYield(ctx, held)))
	if q.forRead {
		// The usual message may add advice about locks that queries have taken. A read
		// waits only for changed rows, so replace the message by one without that
		// advice.
		maps.Copy(head, ext.Conflict{Message: lockqueue.ConflictText(held)}.Head())
	}
	if txn.RollingBack(held.Holder.Status) {
		result.Exception = protocol.ExceptionLockKeyConflictFailFast
	}
	return result, head
}

// unseenByRead returns a predicate for the locks that a read can ignore, because it cannot have seen a change by their
// holder. Either the holder has only read the row, or it registered its change after the cursor, and therefore after
// the read.
func (q *decisionQuery) unseenByRead(ctx context.Context, cursor int64) func(*storage.LockHeld) bool {
	visible := func(b *storage.Branch) bool {
		return b != nil && b.ID&sequenceMask <= cursor && !ext.LocksOnly(b.ApplicationData)
	}
	// The map caches, for each holder's XID, the sorted hashes of the rows that its visible branches have changed.
	changedRowsByXID := map[string][]uint64{}
	return func(held *storage.LockHeld) bool {
		if held.Holder.Shared {
			return q.holderBeganLater(held)
		}
		changed, cached := changedRowsByXID[held.Holder.XID]
		if !cached {
			s, err := q.c.cfg.Store.Load(ctx, held.Holder.XID)
			if err != nil {
				return false
			}
			if visible(s.Branch(held.Holder.BranchID)) {
				return false
			}
			for i := range s.Branches {
				// The lock names only one branch, but other branches of the holder may have changed the row.
				if visible(&s.Branches[i]) {
					changed = appendChangedRows(changed, &s.Branches[i])
				}
			}
			slices.Sort(changed)
			changedRowsByXID[held.Holder.XID] = changed
		}
		_, table, pk := held.Key.Split()
		// The lowest bit of a hash, sharedBit, only marks a shared lock, so the
		// search ignores it.
		_, found := slices.BinarySearchFunc(changed, rowHash(table, pk), func(row, want uint64) int {
			return cmp.Compare(row&^sharedBit, want)
		})
		return !found
	}
}

// holderBeganLater reports whether the lock's holder began after the client's first
// request, so that the client's statement cannot depend on it. Without this rule,
// the client could wait forever for a row that passes from one writer to the next.
// For a shared lock, the store returns the earliest holder, so checking that holder
// is enough. The rule is not applied in a reduced term, where each coordinator counts its
// own sequence numbers.
func (q *decisionQuery) holderBeganLater(held *storage.LockHeld) bool {
	return q.isWaiting() && !q.c.sharesStore() && q.c.ids.sequenceOf(held.Holder.XID) > q.cursor
}

// reasonToYield records the client's wait for deadlock detection. It returns a non-empty reason if the client must stop
// waiting, because the wait could never end or could make another transaction fail.
func (q *decisionQuery) reasonToYield(ctx context.Context, held *storage.LockHeld) string {
	if !q.isWaiting() || q.XID == "" {
		return ""
	}
	// The client's transaction may have been begun inside the holder, which then
	// cannot be decided first.
	if held.Holder.Status == protocol.StatusBegin && q.c.isBlockedBy(ctx, held.Holder.XID, q.XID) {
		return "deadlock: " + lockqueue.ConflictText(held) + ", which is suspended until " + q.XID + " ends"
	}
	l := &q.c.locks
	l.mu.Lock()
	// stepAndUnlock releases l.mu.
	return l.stepAndUnlock(lockqueue.AwaitDecision{XID: q.XID, Held: held, Required: q.forRead && !q.optional, Now: q.c.nowMillis()})
}
