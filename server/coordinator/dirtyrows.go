package coordinator

import (
	"hash/maphash"
	"slices"
	"sync"
	"time"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/ext"
	"github.com/qiao-tx/qiao/server/txn"
	"github.com/qiao-tx/qiao/storage"
)

// dirtyPerGeneration bounds the memory of dirtyRows to a few megabytes.
const dirtyPerGeneration = 1 << 15

// dirtyRows remembers when rows were last released by a transaction that had shown a value of them which it did not
// commit: by a rollback, or by a commit of several branches with the same row. A statement may have read such a value
// just before, so a free row alone does not prove its answer.
//
// Rows are known by a hash that leaves the resource out, since a database can have several names. A collision only makes
// a client read its row again.
type dirtyRows struct {
	mu         sync.Mutex
	young, old map[uint64]time.Time
	// horizon is from when on it knows all, and youngSince when the young generation began.
	horizon, youngSince time.Time
}

var dirtySeed = maphash.MakeSeed()

func rowHash(table, pk string) uint64 { return maphash.Comparable(dirtySeed, [2]string{table, pk}) }

func (d *dirtyRows) init(now time.Time) {
	d.young = map[uint64]time.Time{}
	d.horizon = now
	d.youngSince = now
}

// noteRelease must precede a Batch that releases locks, so that whoever finds a row free also finds the note.
func (d *dirtyRows) noteRelease(was, next *storage.State, clock func() time.Time) {
	var rows []uint64
	if commits := txn.Status(was) == protocol.StatusBegin && !txn.RollingBack(txn.Status(next)); commits {
		rows = rewrittenRows(was)
	} else {
		rows = releasedRows(was, next)
	}
	if len(rows) == 0 {
		return
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	now := clock()
	for _, row := range rows {
		if len(d.young) == dirtyPerGeneration {
			d.old = d.young
			d.horizon = d.youngSince
			d.young = map[uint64]time.Time{}
			d.youngSince = now
		}
		d.young[row] = now
	}
}

func appendRows(rows []uint64, b *storage.Branch) []uint64 {
	if ext.LocksOnly(b.ApplicationData) { // it has changed nothing
		return rows
	}
	_ = storage.EachRowAt(b.LockKey, func(table, pk string, _ int) error { // the store has accepted the key
		rows = append(rows, rowHash(table, pk))
		return nil
	})
	return rows
}

// releasedRows returns the rows of the branches that lose their locks.
func releasedRows(was, next *storage.State) (rows []uint64) {
	for i := range was.Branches {
		b := &was.Branches[i]
		keeps := i < len(next.Branches) && next.Branches[i].ID == b.ID && next.Branches[i].Locked
		if b.Locked && !keeps { // a rollback begins at the end, so the others keep their positions
			rows = appendRows(rows, b)
		}
	}
	return rows
}

// rewrittenRows returns the rows that more than one branch has locked.
func rewrittenRows(s *storage.State) (rewritten []uint64) {
	var buffer [32]uint64
	rows := buffer[:0]
	for i := range s.Branches {
		if b := &s.Branches[i]; b.Locked && len(s.Branches) > 1 {
			rows = appendRows(rows, b)
		}
	}
	slices.Sort(rows)
	for i := 1; i < len(rows); i++ {
		if rows[i] == rows[i-1] {
			rewritten = append(rewritten, rows[i])
		}
	}
	return rewritten
}

// cleanFor returns ext.Decided.CleanFor, which is positive.
func (d *dirtyRows) cleanFor(rows []storage.RowKey, clock func() time.Time) time.Duration {
	d.mu.Lock()
	defer d.mu.Unlock()
	last := d.horizon
	for _, row := range rows {
		_, table, pk := row.Split()
		hash := rowHash(table, pk)
		last = slices.MaxFunc([]time.Time{last, d.young[hash], d.old[hash]}, time.Time.Compare)
	}
	return max(clock().Sub(last), 1)
}
