package connwait

import (
	"sync"

	"github.com/qiao-tx/qiao/internal/aging"
)

// generationSize limits the number of XIDs in each of the two generations of
// tracked. When the young generation is full, the old one is dropped.
const generationSize = 1 << 14

// tracked holds the XIDs that were most recently passed to Track. They age out, because this process may never learn
// that a transaction has ended.
var tracked struct {
	sync.RWMutex
	xids aging.Map[string, bool]
}

// Track enables the detection of connection waits for transaction xid. The
// transaction's contexts (see [Observe]) then inspect the caller of their Done
// method, to notice when a pool of database/sql makes them wait. The contexts of
// other transactions skip that work.
func Track(xid string) {
	tracked.Lock()
	defer tracked.Unlock()
	if tracked.xids.Young() >= generationSize {
		tracked.xids.Age()
	}
	tracked.xids.Put(xid, true)
	tracking.Store(true)
}

func isTracked(xid string) bool {
	if !tracking.Load() {
		return false
	}
	tracked.RLock()
	defer tracked.RUnlock()
	return tracked.xids.Get(xid)
}
