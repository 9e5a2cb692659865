package shared

import (
	"fmt"
	"slices"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/xid"
	"github.com/qiao-tx/qiao/storage"
)

// This file has helpers with which a store validates a Batch and works out its row
// locks. A Batch is one atomic change of a global transaction, such as adding a
// branch. Its revision is the version of the transaction that it expects to find, so
// 0 means that the transaction must not exist yet. A branch lists the rows that it
// locks in its lock key, such as "stock:1,2;orders:7".

// CheckBegin validates a Batch with revision 0, which must begin a transaction: it needs a global record whose id
// matches the end of the XID. Batches with other revisions always pass.
func CheckBegin(b *storage.Batch) error {
	if b.Revision != 0 {
		return nil
	}
	_, id, err := xid.Parse(b.XID)
	valid := err == nil && b.Global != nil && id == b.Global.ID
	if !valid {
		return fmt.Errorf("%w: %q does not begin a transaction: want a global record with the id that ends the XID", storage.ErrInvalidBatch, b.XID)
	}
	return nil
}

// Wanted returns the rows that the Batch's new branches want to lock.
func Wanted(b *storage.Batch) (wanted []storage.RowKey, err error) {
	for i := range b.Add {
		branch := &b.Add[i]
		if !branch.Locked {
			continue
		}
		rows, err := storage.RowKeys(branch.ResourceID, branch.LockKey)
		if err != nil {
			return nil, fmt.Errorf("branch %d of %s: %w", branch.ID, b.XID, err)
		}
		if wanted == nil {
			wanted = rows
		} else {
			wanted = append(wanted, rows...)
		}
	}
	return wanted, nil
}

// Held returns the rows that a transaction has locked. Each row is mapped to the id of the first branch that locks it.
// Each row key is passed through normalize, which lets a store unify keys that it treats as equal.
func Held(s *storage.State, normalize func(storage.RowKey) storage.RowKey) map[storage.RowKey]int64 {
	var held map[storage.RowKey]int64
	for i := range s.Branches {
		b := &s.Branches[i]
		if !b.Locked || b.LockKey == "" {
			continue
		}
		if held == nil {
			held = make(map[storage.RowKey]int64)
		}
		// The lock key was validated when the branch was added.
		_ = storage.EachRow(b.LockKey, func(table, pk string) error {
			row := normalize(storage.NewRowKey(b.ResourceID, table, pk))
			if _, alreadyHeld := held[row]; !alreadyHeld {
				held[row] = b.ID
			}
			return nil
		})
	}
	return held
}

// Untouched returns the number of leading branches of s whose row locks b does not change, so that a store can skip
// them.
//
// The result is 0 unless b only appends branches, as in phase one, or only removes
// the last branches, as in a rollback. A row belongs to the first branch that locks
// it, so neither operation moves a row to another branch. The result is also 0 if b
// starts or ends a rollback, because that changes the "rolling back" flag of every
// lock (see Rolls).
func Untouched(s *storage.State, b *storage.Batch) int {
	n := len(s.Branches) - len(b.Remove)
	if n <= 0 {
		return 0
	}
	releasesLocks := b.Finish != nil || b.UnlockAll || len(b.Unlock) > 0
	addsAndRemoves := len(b.Add) > 0 && len(b.Remove) > 0
	changesRollbackMark := b.Global != nil && Rolls(b.Global.Status) != Rolls(s.Global.Status)
	if releasesLocks || addsAndRemoves || changesRollbackMark {
		return 0
	}
	for i := n; i < len(s.Branches); i++ {
		if !slices.Contains(b.Remove, s.Branches[i].ID) {
			return 0 // the removed branches are not the last branches
		}
	}
	return n
}

// HeldFrom is like Held, but ignores the first n branches of the transaction.
func HeldFrom(s *storage.State, n int, normalize func(storage.RowKey) storage.RowKey) map[storage.RowKey]int64 {
	return Held(&storage.State{Branches: s.Branches[n:]}, normalize)
}

// Itself returns row unchanged. Pass it to Held if row keys need no normalization.
func Itself(row storage.RowKey) storage.RowKey { return row }

// Rolls reports whether s is a rollback status in which Seata's Java coordinator marks the transaction's locks as
// rolling back (org.apache.seata.server.session.GlobalSession.changeGlobalStatus).
func Rolls(s protocol.GlobalStatus) bool {
	return s == protocol.StatusRollbacking || s == protocol.StatusTimeoutRollbacking ||
		s == protocol.StatusRollbackRetrying || s == protocol.StatusTimeoutRollbackRetrying
}
