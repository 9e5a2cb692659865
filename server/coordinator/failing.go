package coordinator

import (
	"maps"
	"math"
	"sync"
	"sync/atomic"
	"time"

	"github.com/qiao-tx/qiao/server/txn"
	"github.com/qiao-tx/qiao/storage"
)

// failingTransactions are those whose phase two fails, and that this node has tried last. So the counts of a store's
// nodes add up. They are learned from this node's Batches, which every retry has, and cost no read of the store.
type failingTransactions struct {
	// size lets a healthy transaction pass without the lock.
	size atomic.Int64

	mu    sync.Mutex
	xids  map[string]failingTransaction
	swept int64
}

// failingTransaction has times in milliseconds since the Unix epoch.
type failingTransaction struct {
	since int64
	// until is when it counts as another node's, which may end it unnoticed.
	until int64
}

const (
	// takeoverMillis is how long after a transaction's due time some node of a shared store has tried it again.
	takeoverMillis = 2000
	// sweepMillis is the interval at which those of other nodes are forgotten.
	sweepMillis = 60_000
)

// trackFailure takes the state to which a Batch of this node has led.
func (c *Coordinator) trackFailure(x string, s *storage.State) {
	f, since := &c.failing, txn.FailingSince(s)
	if since == 0 && f.size.Load() == 0 {
		return
	}
	until := int64(math.MaxInt64)
	if c.sharesStore() {
		until = s.Global.DueAt + takeoverMillis
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	if since == 0 {
		delete(f.xids, x)
	} else {
		f.xids[x] = failingTransaction{since: since, until: until}
	}
	f.size.Store(int64(len(f.xids)))
}

// sweep bounds the memory of a node whose metrics nobody reads.
func (f *failingTransactions) sweep(now int64) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if now-f.swept < sweepMillis {
		return
	}
	f.swept = now
	maps.DeleteFunc(f.xids, func(_ string, t failingTransaction) bool { return t.until < now })
	f.size.Store(int64(len(f.xids)))
}

// summary returns their number, and for how long the oldest has been failing.
func (f *failingTransactions) summary(now int64) (count int, age time.Duration) {
	f.mu.Lock()
	defer f.mu.Unlock()
	oldest := now
	for _, t := range f.xids {
		if t.until >= now {
			count++
			oldest = min(oldest, t.since)
		}
	}
	return count, time.Duration(now-oldest) * time.Millisecond
}
