package coordinator

import (
	"sync"
	"time"
)

// releasesPerGeneration is the size of one generation of releaseTimes. It limits the memory to a few megabytes.
const releasesPerGeneration = 1 << 15

// releaseTimes records when rows were last released, by their hashes. It forgets old entries, and then reports a time
// that is too late, but never one that is too early.
type releaseTimes struct {
	mu sync.Mutex
	// young and old are two generations of entries. When young is full, it replaces old.
	young, old map[uint64]time.Time
	// horizon is the time since which the record is complete. youngSince is when the young generation began.
	horizon, youngSince time.Time
}

func (r *releaseTimes) init(now time.Time) {
	r.young = map[uint64]time.Time{}
	r.horizon = now
	r.youngSince = now
}

// note records that the rows are released now.
func (r *releaseTimes) note(rows []uint64, clock func() time.Time) {
	if len(rows) == 0 {
		return
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	now := clock()
	for _, row := range rows {
		if len(r.young) == releasesPerGeneration {
			r.old = r.young
			r.horizon = r.youngSince
			r.young = map[uint64]time.Time{}
			r.youngSince = now
		}
		r.young[row] = now
	}
}

// noteAll records that any row may be released now.
func (r *releaseTimes) noteAll(clock func() time.Time) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.init(clock())
}

// since returns the time since any of the rows was last released, or since the horizon. It is always positive.
func (r *releaseTimes) since(rows []uint64, clock func() time.Time) time.Duration {
	r.mu.Lock()
	defer r.mu.Unlock()
	last := r.horizon
	for _, row := range rows {
		at, found := r.young[row]
		if !found {
			at = r.old[row]
		}
		if at.After(last) {
			last = at
		}
	}
	return max(clock().Sub(last), 1)
}
