package sqldb

import (
	"maps"
	"slices"

	"github.com/qiao-tx/qiao/storage"
	"github.com/qiao-tx/qiao/storage/shared"
)

// A transaction takes a step for each of its branches, so a step that looked at all of them would make its cost
// quadratic. fewBranches is the number up to which steps do so anyway.
const fewBranches = 16

// recounts reports whether b has to count the rows of r's branches, which finds those that another program has added
// without a trace. Each change of status does. The steps in between do so less often the more branches there are, and
// the end of a transaction has a check of its own.
func recounts(r *record, b *storage.Batch) bool {
	return b.Global != nil && (b.Global.Status != r.Global.Status || r.Revision%uint64(1+len(r.Branches)/fewBranches) == 0)
}

// skipUntouched finds the branches whose row locks the group need not look at.
func (g *group) skipUntouched() {
	for _, b := range g.batches {
		r := g.before[b.XID]
		if r == nil || len(r.Branches) <= fewBranches || len(r.bare) > 0 ||
			slices.ContainsFunc(g.batches, func(other *storage.Batch) bool { return other != b && other.XID == b.XID }) {
			continue
		}
		if g.untouched == nil {
			g.untouched = make(map[string]int)
		}
		g.untouched[b.XID] = shared.Untouched(&r.State, b)
	}
}

// held is shared.Held without the untouched branches, and without the wanted rows that these hold. If they hold another
// row of a removed branch, that is listed but stays locked, because locks are deleted by their branch.
func (g *group) held(s *storage.State) map[storage.RowKey]int64 {
	n := g.untouched[s.XID]
	held := shared.HeldFrom(s, n, g.classes.of)
	if n > 0 {
		untouched := storage.State{Branches: s.Branches[:n]}
		maps.DeleteFunc(held, func(row storage.RowKey, _ int64) bool {
			h := g.found[row]
			return h.xid == s.XID && untouched.Branch(h.branch) != nil
		})
	}
	return held
}
