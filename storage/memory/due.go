package memory

import (
	"cmp"
	"slices"
)

// dueWidthMillis is the time span of one bucket of the due index. Narrower buckets mean more keys to keep sorted. Wider
// buckets mean more transactions to sort when they become due.
const dueWidthMillis = 256

// dueIndex finds transactions by DueAt, the time at which the coordinator must next look at them, for example for a
// timeout. Nearly all transactions finish long before that time, so the index favors cheap insertion and removal.
type dueIndex struct{ buckets }

// move sets the due time under which t is indexed, and adds t if necessary. A dueAt of 0 removes t from the index.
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

// due returns the XIDs of at most limit transactions that are due at now, earliest first.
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
