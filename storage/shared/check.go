package shared

import (
	"fmt"
	"slices"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/xid"
	"github.com/qiao-tx/qiao/storage"
)

// CheckBegin refuses a Batch that begins no transaction although it should.
func CheckBegin(b *storage.Batch) error {
	if b.Revision != 0 {
		return nil
	}
	if _, id, err := xid.Parse(b.XID); err != nil || b.Global == nil || id != b.Global.ID {
		return fmt.Errorf("%w: %q does not begin a transaction: want a global record with the id that ends the XID", storage.ErrInvalidBatch, b.XID)
	}
	return nil
}

// Wanted lists the rows that the Batch's new branches lock.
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

// Held maps the rows that a transaction holds to the first of its branches that names
// each. A row is what as makes of it.
func Held(s *storage.State, as func(storage.RowKey) storage.RowKey) map[storage.RowKey]int64 {
	var held map[storage.RowKey]int64
	for i := range s.Branches {
		b := &s.Branches[i]
		if !b.Locked || b.LockKey == "" {
			continue
		}
		if held == nil {
			held = make(map[storage.RowKey]int64)
		}
		// The lock key was checked when the branch was added.
		_ = storage.EachRow(b.LockKey, func(table, pk string) error {
			row := as(storage.NewRowKey(b.ResourceID, table, pk))
			if _, first := held[row]; !first {
				held[row] = b.ID
			}
			return nil
		})
	}
	return held
}

// Untouched returns how many leading branches of s keep their row locks exactly as they are under b, so that a store need
// not look at them. It is 0 unless b only appends branches, as phase one does, or only removes the last ones, as a
// rollback does: a row belongs to the first branch that names it, so neither passes a row to another branch.
func Untouched(s *storage.State, b *storage.Batch) int {
	n := len(s.Branches) - len(b.Remove)
	switch {
	case n <= 0, b.Finish != nil, b.UnlockAll, len(b.Unlock) > 0, len(b.Add) > 0 && len(b.Remove) > 0,
		b.Global != nil && Rolls(b.Global.Status) != Rolls(s.Global.Status),
		slices.ContainsFunc(s.Branches[n:], func(last storage.Branch) bool { return !slices.Contains(b.Remove, last.ID) }):
		return 0
	}
	return n
}

// HeldFrom is Held as if the transaction lacked its first n branches.
func HeldFrom(s *storage.State, n int, as func(storage.RowKey) storage.RowKey) map[storage.RowKey]int64 {
	return Held(&storage.State{Branches: s.Branches[n:]}, as)
}

// Itself is for Held where each row stands for itself.
func Itself(row storage.RowKey) storage.RowKey { return row }

// Rolls reports whether Java marks the locks of a transaction with that status
// (org.apache.seata.server.session.GlobalSession.changeGlobalStatus).
func Rolls(s protocol.GlobalStatus) bool {
	return s == protocol.StatusRollbacking || s == protocol.StatusTimeoutRollbacking ||
		s == protocol.StatusRollbackRetrying || s == protocol.StatusTimeoutRollbackRetrying
}
