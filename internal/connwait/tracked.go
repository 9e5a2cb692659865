package connwait

import (
	"sync"

	"github.com/qiao-tx/qiao/internal/aging"
)

// generationSize bounds the memory of tracked.
const generationSize = 1 << 14

// tracked has the latest XIDs of Track. Their ends may be seen by other processes only, so they age out.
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
