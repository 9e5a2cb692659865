package memory

import (
	"slices"

	"github.com/qiao-tx/qiao/storage"
)

// sharer is a branch that holds a shared lock on a row. Several transactions can
// hold such a lock at once if they are in the same lock group, which means that they
// move each of the row's counters in the same direction. A counter is a column that
// is only added to or subtracted from, such as a stock level.
type sharer struct {
	txn    *txn
	branch int64
	group  string
}

func (s sharer) lock() storage.Lock {
	l := lockOf(s.txn, s.branch)
	l.Shared = true
	l.Group = s.group
	return l
}

// sharers lists the holders of a shared lock on one row. It is sorted by the branches' sequence numbers, so the earliest
// holder comes first, whichever leader has registered it. Queries rely on this to ignore later holders.
type sharers []sharer

func (all sharers) find(branch int64) (int, bool) {
	return slices.BinarySearchFunc(all, branch, func(s sharer, id int64) int { return storage.CompareIDs(s.branch, id) })
}

// otherHolder returns the lock of the first holder that does not belong to t, or false if there is none. The lock's Group
// stands for all holders outside of t: it is storage.SeveralGroups if their groups differ.
func (all sharers) otherHolder(t *txn) (storage.Lock, bool) {
	i := slices.IndexFunc(all, func(s sharer) bool { return s.txn != t })
	if i < 0 {
		return storage.Lock{}, false
	}
	l := all[i].lock()
	for _, s := range all[i+1:] {
		if s.txn != all[i].txn {
			// Stop at a second transaction: only a transaction that holds the row alone can be in several groups.
			break
		}
		if s.group != l.Group {
			l.Group = storage.SeveralGroups
		}
	}
	return l, true
}

// SharesLocks implements storage.LockSharer.
func (s *Store) SharesLocks() bool { return true }

// GroupsLocks implements storage.LockGrouper.
func (s *Store) GroupsLocks() bool { return true }

// acquireShared adds s to the holders of a shared lock on row. If the branch already holds the row in a different
// group, its group becomes storage.SeveralGroups.
func (l *lockTable) acquireShared(locks *tableLocks, row string, s sharer) {
	i, held := locks.sharers[row].find(s.branch)
	if held {
		if own := &locks.sharers[row][i]; own.group != s.group {
			own.group = storage.SeveralGroups
		}
		return
	}
	if locks.sharers == nil {
		locks.sharers = make(map[string]sharers)
	}
	locks.sharers[row] = slices.Insert(locks.sharers[row], i, s)
	l.count++
}

func (l *lockTable) releaseShared(locks *tableLocks, row string, branch int64) {
	all := locks.sharers[row]
	i, held := all.find(branch)
	if !held {
		return
	}
	l.count--
	if len(all) == 1 {
		delete(locks.sharers, row)
	} else {
		locks.sharers[row] = slices.Delete(all, i, i+1)
	}
}

// sharedRows returns one heldRow for each holder of a shared row.
func sharedRows(row string, all sharers) []heldRow {
	rows := make([]heldRow, len(all))
	for i, s := range all {
		rows[i] = heldRow{row, s.lock()}
	}
	return rows
}
