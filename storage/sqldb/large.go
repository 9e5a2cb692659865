package sqldb

import (
	"maps"
	"slices"

	"github.com/qiao-tx/qiao/storage"
	"github.com/qiao-tx/qiao/storage/shared"
)

// fewBranches is the number of branches up to which every step looks at all branches of its transaction. Larger
// transactions use the shortcuts in this file. A transaction takes a step (a Batch) for each branch, so its cost would
// otherwise grow quadratically.
const fewBranches = 16

// mustCountBranches reports whether the group must count the branch rows of r before it applies b. Counting detects branches
// that another program has added without leaving a trace.
//
// Every change of status counts the rows. Other steps count less often the more branches there are: with 48 branches,
// every fourth step does. The end of a transaction has a separate check, in changeWriter.deleteFinished.
func mustCountBranches(r *record, b *storage.Batch) bool {
	if b.Global == nil {
		return false
	}
	if b.Global.Status != r.Global.Status {
		return true
	}
	stepsPerCount := uint64(1 + len(r.Branches)/fewBranches)
	return r.Revision%stepsPerCount == 0
}

// skipUntouched fills g.untouched with the number of leading branches whose row locks the group can ignore. It does so
// only for large transactions that have one Batch in the group, and no branches from other programs.
func (g *group) skipUntouched() {
	for _, b := range g.batches {
		r := g.before[b.XID]
		if r == nil || len(r.Branches) <= fewBranches || len(r.foreignBranches) > 0 {
			continue
		}
		sameTransaction := func(other *storage.Batch) bool { return other != b && other.XID == b.XID }
		if slices.ContainsFunc(g.batches, sameTransaction) {
			continue
		}
		if g.untouched == nil {
			g.untouched = make(map[string]int)
		}
		g.untouched[b.XID] = shared.Untouched(&r.State, b)
	}
}

// heldRows is like shared.Held, but omits the untouched branches, and the wanted rows that the untouched branches hold.
//
// The result may include a row that is not wanted, and that both a removed branch and an untouched branch lock. That
// row stays locked, because locks are deleted by branch id, and its lock belongs to the untouched branch.
func (g *group) heldRows(s *storage.State) map[storage.RowKey]int64 {
	n := g.untouched[s.XID]
	held := shared.HeldFrom(s, n, g.classes.representative)
	if n > 0 {
		untouched := storage.State{Branches: s.Branches[:n]}
		maps.DeleteFunc(held, func(row storage.RowKey, _ int64) bool {
			h := g.storedHolders[row]
			return h.xid == s.XID && untouched.Branch(h.branch) != nil
		})
	}
	return held
}
