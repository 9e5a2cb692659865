package connwait

import "sync"

// generationSize bounds the memory of tracked.
const generationSize = 1 << 14

// tracked has the latest XIDs of Track. Their ends may be seen by other processes only, so they age out.
var tracked struct {
	sync.RWMutex
	young, old map[string]bool
}

// Track makes the contexts of transaction xid notice when it queues in a pool of database/sql. Other transactions'
// contexts never inspect their caller.
func Track(xid string) {
	tracked.Lock()
	defer tracked.Unlock()
	if tracked.young == nil || len(tracked.young) >= generationSize {
		tracked.young, tracked.old = map[string]bool{}, tracked.young
	}
	tracked.young[xid] = true
	tracking.Store(true)
}

func isTracked(xid string) bool {
	if !tracking.Load() {
		return false
	}
	tracked.RLock()
	defer tracked.RUnlock()
	return tracked.young[xid] || tracked.old[xid]
}
