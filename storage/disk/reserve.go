package disk

import (
	"log/slog"
	"sync/atomic"
	"time"
)

// NearReserve is how many times the reserve should be free at least, so that somebody can make space in time.
const NearReserve = 4

// Reserve reports whether a disk has less free space than it should. It asks at most once a second, and logs when the
// answer changes: what is refused meanwhile only its clients would hear of.
type Reserve struct {
	dir     string
	bytes   int64
	log     *slog.Logger
	nextAsk atomic.Int64 // Unix nanoseconds
	isLow   atomic.Bool
}

// NewReserve returns the reserve of the disk with a directory; a negative one is none.
func NewReserve(dir string, bytes int64, log *slog.Logger) *Reserve {
	return &Reserve{dir: dir, bytes: bytes, log: log}
}

// Bytes is the size of the reserve.
func (r *Reserve) Bytes() int64 { return r.bytes }

// Low reports whether less than the reserve is free.
func (r *Reserve) Low() bool {
	if r.bytes < 0 {
		return false
	}
	now := time.Now().UnixNano()
	next := r.nextAsk.Load()
	// It is further away than a second when the clock was set back, perhaps by hours.
	if (now >= next || next-now > int64(time.Second)) && r.nextAsk.CompareAndSwap(next, now+int64(time.Second)) {
		// A disk that does not answer is found out by the next write.
		if free, err := FreeBytes(r.dir); err == nil {
			r.set(free)
		}
	}
	return r.isLow.Load()
}

func (r *Reserve) set(free int64) {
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
