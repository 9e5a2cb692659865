package coordinator

import (
	"hash/maphash"
	"iter"
	"slices"
	"time"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/ext"
	"github.com/qiao-tx/qiao/server/txn"
	"github.com/qiao-tx/qiao/storage"
)

// dirtyRows records when each row was last released after it had a dirty value. A value is dirty if it was visible in
// the database but never became the committed value: its transaction rolled back, or overwrote it in a later branch. A
// statement may have read a dirty value just before the release. So finding the row unlocked does not prove that the
// statement saw committed data.
//
// Rows are identified by a hash of table and primary key. The hash omits the resource id, because a database can have
// several ids. A collision only makes a client read its row again.
type dirtyRows struct{ releaseTimes }

var dirtySeed = maphash.MakeSeed()

// sharedBit is set in the hash of a row that a branch has locked in shared mode.
// Such a branch only debits a counter, a column such as a stock level that several
// transactions may subtract from at once. Readers of counters accept dirty values
// from these debits.
const sharedBit = 1

func rowHash(table, pk string) uint64 {
	return maphash.Comparable(dirtySeed, [2]string{table, pk}) &^ sharedBit
}

// commits reports whether a transition that releases locks is the decision to commit.
func commits(before, next *storage.State) bool {
	return txn.Status(before) == protocol.StatusBegin && !txn.RollingBack(txn.Status(next))
}

// noteRelease records the dirty rows that the transition from the state before to
// the state next releases. Call it before the transition is submitted to the store,
// so that a reader that finds a row unlocked also finds the record.
func (d *dirtyRows) noteRelease(before, next *storage.State, clock func() time.Time) {
	var rows []uint64
	// A commit makes only intermediate values dirty. A rollback makes every changed
	// row dirty, as each branch releases it.
	if commits(before, next) {
		rows = rewrittenRows(before)
	} else {
		for b := range releasedBranches(before, next) {
			rows = appendChangedRows(rows, b)
		}
	}
	d.note(rows, clock)
}

// appendChangedRows appends the hashes of the rows that b has changed.
func appendChangedRows(rows []uint64, b *storage.Branch) []uint64 {
	if ext.LocksOnly(b.ApplicationData) { // the branch has locked rows without changing them
		return rows
	}
	// The store has accepted the lock key, so parsing it cannot fail.
	_ = storage.EachRowAt(b.LockKey, func(table, pk string, offset int) error {
		rows = append(rows, changeHash(b, table, pk, offset))
		return nil
	})
	return rows
}

// changeHash returns the hash of the row at an offset in the lock key of b.
func changeHash(b *storage.Branch, table, pk string, offset int) uint64 {
	if _, shared := b.SharedAt(offset); shared {
		return rowHash(table, pk) | sharedBit
	}
	return rowHash(table, pk)
}

// releasedBranches yields the branches that have changed rows, and that lose their locks in the transition from the
// state before to the state next.
func releasedBranches(before, next *storage.State) iter.Seq[*storage.Branch] {
	return func(yield func(*storage.Branch) bool) {
		for i := range before.Branches {
			b := &before.Branches[i]
			// A rollback removes branches from the end, so the remaining branches keep their indexes.
			keepsLocks := i < len(next.Branches) && next.Branches[i].ID == b.ID && next.Branches[i].Locked
			if !b.Locked || keepsLocks || ext.LocksOnly(b.ApplicationData) {
				continue
			}
			if !yield(b) {
				return
			}
		}
	}
}

// rewrittenRows returns the hashes of the rows that more than one branch has changed. Their intermediate values are
// dirty even if the transaction commits.
func rewrittenRows(s *storage.State) (rewritten []uint64) {
	var buffer [32]uint64
	rows := buffer[:0]
	for i := range s.Branches {
		if b := &s.Branches[i]; b.Locked && len(s.Branches) > 1 {
			rows = appendChangedRows(rows, b)
		}
	}
	slices.Sort(rows)
	for i := 1; i < len(rows); i++ {
		sameRow := rows[i]|sharedBit == rows[i-1]|sharedBit
		if sameRow {
			rewritten = append(rewritten, rows[i-1]) // the exclusive hash sorts first, so it is preferred
		}
	}
	return rewritten
}

// cleanFor returns the time since any of the rows was last released with a dirty value, or since the horizon if that is
// later. The result is always positive, and is sent as ext.Decided.CleanFor. Dirty debits are ignored for the rows in
// counters.
func (d *dirtyRows) cleanFor(rows []storage.RowKey, counters map[storage.RowKey]bool, clock func() time.Time) time.Duration {
	return d.since(hashesOfRead(rows, counters), clock)
}

// hashesOfRead returns the hashes of the changes that matter to a reader of the rows. These include debits, except for
// the rows in counters.
func hashesOfRead(rows []storage.RowKey, counters map[storage.RowKey]bool) []uint64 {
	hashes := make([]uint64, 0, 2*len(rows))
	for _, row := range rows {
		_, table, pk := row.Split()
		hash := rowHash(table, pk)
		hashes = append(hashes, hash)
		if !counters[row] {
			hashes = append(hashes, hash|sharedBit)
		}
	}
	return hashes
}
