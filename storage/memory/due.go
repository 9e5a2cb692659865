package memory

import (
	"cmp"
	"slices"
)

// dueWidthMillis is the width of a due bucket. Narrower ones cost more keys to
// keep in order, wider ones more transactions to sort when they come due.
const dueWidthMillis = 256

// dueIndex finds transactions by DueAt. Nearly all of them finish long before.
type dueIndex struct{ buckets }

// move puts t, which may be in the index, where its due time is dueAt; 0 takes
// it out.
func (d *dueIndex) move(t *txn, dueAt int64) {
	if t.dueAt == dueAt {
		return
	}
	if t.dueAt != 0 {
		d.remove(t, t.dueAt/dueWidthMillis)
	}
	t.dueAt = dueAt
	if dueAt != 0 {
		d.insert(t, dueAt/dueWidthMillis)
	}
}

// due lists at most limit transactions due by now, earliest first.
func (d *dueIndex) due(now int64, limit int) []string {
	var xids []string
	var ready []*txn
	for key := range d.keys.all() {
		if len(xids) >= limit || key > now/dueWidthMillis {
			break
		}
		ready = ready[:0]
		for t := range d.in(key) {
			if t.dueAt <= now {
				ready = append(ready, t)
			}
		}
		slices.SortFunc(ready, func(a, b *txn) int {
			return cmp.Or(cmp.Compare(a.dueAt, b.dueAt), cmp.Compare(a.state.Global.ID, b.state.Global.ID))
		})
		for _, t := range ready[:min(len(ready), limit-len(xids))] {
			xids = append(xids, t.state.XID)
		}
	}
	return xids
}
