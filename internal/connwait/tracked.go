package connwait

import (
	"sync"

	"github.com/qiao-tx/qiao/internal/aging"
)

// generationSize limits the number of XIDs in each generation of tracked.
const generationSize = 1 << 14

// tracked holds the XIDs that were most recently passed to Track. They age out, because this process may never learn
// that a transaction has ended.
var tracked struct {
	sync.RWMutex
	xids aging.Map[string, bool]
}

// Track makes the contexts of transaction xid notice when it queues in a pool of database/sql. Other transactions'
// contexts never inspect their caller.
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
