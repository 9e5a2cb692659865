package memory

import (
	"strings"

	"github.com/qiao-tx/qiao/storage"
)

// memoryUsage estimates the memory that live transactions use, in total and for each application that began them.
// Reserve uses it to decide which application to refuse when memory is short.
type memoryUsage struct {
	of  map[string]*holding
	all int64
}

// holding is the memory account of one application.
type holding struct {
	application  string
	transactions int
	bytes        int64
}

// These are the estimated sizes of a transaction, a branch and a locked row, without their strings.
// TestHoldingsAreWhatTheHeapGrowsBy compares them with the real heap.
const (
	transactionBytes = 290
	branchBytes      = 115
	rowBytes         = 85
	bulkRowBytes     = 16 // a row in a rowSet
)

// sizeOf estimates how many bytes of memory a batch adds.
func sizeOf(b *storage.Batch) (bytes int) {
	if b.Revision == 0 && b.Global != nil {
		bytes += transactionBytes + len(b.Global.Labels)
	}
	for i := range b.Add {
		branch := &b.Add[i]
		bytes += branchBytes + len(branch.LockKey) + len(branch.ApplicationData)
		if branch.Locked && branch.LockKey != "" {
			rows := 1 + strings.Count(branch.LockKey, ",") + strings.Count(branch.LockKey, ";")
			if len(branch.LockKey) < bulkKey {
				bytes += rows * rowBytes
			} else {
				bytes += rows * bulkRowBytes
			}
		}
	}
	for i := range b.Change {
		if data := b.Change[i].ApplicationData; data != nil {
			bytes += len(*data)
		}
	}
	return bytes
}

// add charges the size of b to t and its application. t.state must already include b. The memory of a removed branch
// stays charged until the transaction finishes, which usually happens soon.
func (h *memoryUsage) add(t *txn, b *storage.Batch) {
	if t.holder == nil {
		application := t.state.Global.ApplicationID
		t.holder = h.of[application]
		if t.holder == nil {
			t.holder = &holding{application: application}
			h.of[application] = t.holder
		}
		t.holder.transactions++
	}
	size := int64(sizeOf(b))
	t.bytes += size
	t.holder.bytes += size
	h.all += size
}

// drop subtracts the memory of a finished transaction.
func (h *memoryUsage) drop(t *txn) {
	h.all -= t.bytes
	t.holder.bytes -= t.bytes
	t.holder.transactions--
	if t.holder.transactions == 0 {
		delete(h.of, t.holder.application)
	}
}

// held returns the application that b's transaction belongs to, the bytes which that application uses, and the bytes
// that all applications use.
func (s *Store) held(b *storage.Batch) (application string, its, all int64) {
	s.mu.RLock()
	defer s.mu.RUnlock()
	if t, _ := s.find(b.XID); t != nil {
		return t.holder.application, t.holder.bytes, s.holdings.all
	}
	if b.Global != nil {
		application = b.Global.ApplicationID
	}
	if h := s.holdings.of[application]; h != nil {
		its = h.bytes
	}
	return application, its, s.holdings.all
}
