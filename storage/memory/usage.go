package memory

import (
	"strings"

	"github.com/qiao-tx/qiao/storage"
)

// memoryUsage estimates the memory that live transactions use, in total and for each application that began them.
// Reserve uses it to decide which application to refuse when memory is short.
type memoryUsage struct {
	byApplication map[string]*applicationUsage
	totalBytes    int64
}

// applicationUsage is the memory account of one application.
type applicationUsage struct {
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
	bulkRowBytes     = 16 // a row of a branch with very many rows, which are stored more compactly
)

// sizeOf estimates how many bytes of memory a batch, one atomic change of a
// transaction, adds.
func sizeOf(b *storage.Batch) (bytes int) {
	if b.Revision == 0 && b.Global != nil { // The batch begins a transaction.
		bytes += transactionBytes + len(b.Global.Labels)
	}
	for i := range b.Add {
		branch := &b.Add[i]
		bytes += branchBytes + len(branch.LockKey) + len(branch.ApplicationData)
		if branch.Locked && branch.LockKey != "" {
			rows := 1 + strings.Count(branch.LockKey, ",") + strings.Count(branch.LockKey, ";")
			if len(branch.LockKey) < minBulkKeyBytes {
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
	if t.account == nil {
		application := t.state.Global.ApplicationID
		t.account = h.byApplication[application]
		if t.account == nil {
			t.account = &applicationUsage{application: application}
			h.byApplication[application] = t.account
		}
		t.account.transactions++
	}
	size := int64(sizeOf(b))
	t.bytes += size
	t.account.bytes += size
	h.totalBytes += size
}

// drop subtracts the memory of a finished transaction.
func (h *memoryUsage) drop(t *txn) {
	h.totalBytes -= t.bytes
	t.account.bytes -= t.bytes
	t.account.transactions--
	if t.account.transactions == 0 {
		delete(h.byApplication, t.account.application)
	}
}

// usageOf returns the application that b's transaction belongs to, the bytes which that application uses, and the bytes
// that all applications use.
func (s *Store) usageOf(b *storage.Batch) (application string, applicationBytes, totalBytes int64) {
	s.mu.RLock()
	defer s.mu.RUnlock()
	if t, _ := s.find(b.XID); t != nil {
		return t.account.application, t.account.bytes, s.usage.totalBytes
	}
	if b.Global != nil {
		application = b.Global.ApplicationID
	}
	if h := s.usage.byApplication[application]; h != nil {
		applicationBytes = h.bytes
	}
	return application, applicationBytes, s.usage.totalBytes
}
