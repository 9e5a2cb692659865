package disk

import (
	"log/slog"
	"sync/atomic"
	"time"
)

// NearReserve is the factor for an early warning: the disk counts as nearly full when its free space is less than
// NearReserve times the reserve. That gives an operator time to free space.
const NearReserve = 4

// Reserve monitors whether a disk still has a minimum amount of free space, the reserve. Below it, the store refuses
// new transactions and branches.
//
// It checks the disk at most once a second. It logs each change of the result, because otherwise only the clients would
// notice the refusals.
type Reserve struct {
	dir       string
	bytes     int64
	log       *slog.Logger
	nextCheck atomic.Int64 // time of the next check, in Unix nanoseconds
	isLow     atomic.Bool
}

// NewReserve returns a Reserve of the given size for the disk that holds dir. A negative size disables the check.
func NewReserve(dir string, bytes int64, log *slog.Logger) *Reserve {
	return &Reserve{dir: dir, bytes: bytes, log: log}
}

// Bytes returns the size of the reserve.
func (r *Reserve) Bytes() int64 { return r.bytes }

// Low reports whether the free space is less than the reserve.
func (r *Reserve) Low() bool {
	if r.bytes < 0 {
		return false
	}
	now := time.Now().UnixNano()
	next := r.nextCheck.Load()
	// The next check is more than a second away only if the clock was set back, perhaps by hours. Check immediately in
	// that case.
	isDue := now >= next || next-now > int64(time.Second)
	if isDue && r.nextCheck.CompareAndSwap(next, now+int64(time.Second)) {
		// Ignore an error. If the disk is failing, the next write will report it.
		if free, err := FreeBytes(r.dir); err == nil {
			r.update(free)
		}
	}
	return r.isLow.Load()
}

// update records whether free is below the reserve, and logs a change of that result.
func (r *Reserve) update(free int64) {
	low := free < r.bytes
	if r.isLow.Swap(low) == low {
		return
	}
	if low {
		r.log.Warn("the disk is nearly full: new transactions and branches are refused until there is room again",
			"dir", r.dir, "free_mib", free>>20, "reserve_mib", r.bytes>>20)
		return
	}
	r.log.Info("the disk has room again: new transactions and branches are accepted", "dir", r.dir, "free_mib", free>>20, "reserve_mib", r.bytes>>20)
}
