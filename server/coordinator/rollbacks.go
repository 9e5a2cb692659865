package coordinator

import (
	"maps"
	"sync"

	"github.com/qiao-tx/qiao/internal/aging"
	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/ext"
	"github.com/qiao-tx/qiao/server/txn"
	"github.com/qiao-tx/qiao/storage"
)

// maxRecentRollbacks is the number of rollbacks that recentRollbacks is certain to remember.
const maxRecentRollbacks = 1 << 16

// recentRollbacks remembers which branches each rollback covered when this node decided it. The initiator may ask only
// after the branches are gone, for example after a timeout, and a tombstone has nothing but the outcome.
type recentRollbacks struct {
	mu    sync.Mutex
	byXID aging.Map[string, ext.Undoing]
}

// add remembers a rollback. It ignores the zero value, which belongs to a commit.
func (r *recentRollbacks) add(xid string, undoing ext.Undoing) {
	if undoing == (ext.Undoing{}) {
		return
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.byXID.PutBounded(xid, undoing, maxRecentRollbacks)
}

// addIfRestored remembers that a transaction was undecided in a restored backup. Only an operator can roll it back.
func (r *recentRollbacks) addIfRestored(xid string, labels storage.Labels) {
	r.add(xid, ext.Undoing{Restored: labels.Get(storage.LabelRestored) != ""})
}

// describe adds the ext.Undoing of a transaction to the head map of a response with the given status, and returns the
// map. head may be nil. qiao says whether the client understands extensions.
func (r *recentRollbacks) describe(head ext.Head, qiao bool, xid string, status protocol.GlobalStatus) ext.Head {
	if !qiao || !txn.Undoes(status) {
		return head
	}
	r.mu.Lock()
	undoing := r.byXID.Get(xid)
	r.mu.Unlock()
	if head == nil {
		return undoing.Head()
	}
	maps.Copy(head, undoing.Head())
	return head
}
