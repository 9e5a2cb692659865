package xa

import (
	"slices"
	"sync"

	"github.com/qiao-tx/qiao/internal/aging"
)

// siblingsPerGeneration bounds the memory of publishedBranches, whose entries remain if another process finishes them.
const siblingsPerGeneration = 4096

// publishedBranches holds the published branches of this process by XID. It spans all data sources, because a caller
// and its callee may each have one for the same database.
var publishedBranches struct {
	sync.Mutex
	byXID aging.Map[string, []*branch]
}

// publish records that the branch keeps its locks and its writes so far until phase two.
func (t *localTx) publish() {
	t.conn.res.poolWatch.Hold(t.xid, "")
	if t.hasNewChange {
		t.caller.NoteChange()
		t.hasNewChange = false
	}
	if t.branch.published.Swap(new(t.record)) != nil {
		return
	}
	all := &publishedBranches
	all.Lock()
	defer all.Unlock()
	all.byXID.PutBounded(t.xid, append(all.byXID.Get(t.xid), t.branch), siblingsPerGeneration)
}

// unpublish removes a branch that has failed or is finished.
func unpublish(b *branch) {
	all := &publishedBranches
	all.Lock()
	defer all.Unlock()
	rest := slices.DeleteFunc(all.byXID.Get(b.name.xid), func(other *branch) bool { return other == b })
	if len(rest) == 0 {
		all.byXID.Delete(b.name.xid)
		return
	}
	all.byXID.Put(b.name.xid, rest)
}

// siblings returns the published branches of global transaction xid on this database, except for own, which may be nil.
func (r *Resource) siblings(xid string, own *branch) (found []*branch) {
	all := &publishedBranches
	all.Lock()
	defer all.Unlock()
	for _, b := range all.byXID.Get(xid) {
		if b != own && b.tx.conn.res.ID() == r.ID() {
			found = append(found, b)
		}
	}
	return found
}
