package memory

import (
	"fmt"
	"log/slog"
	"math"
	"runtime"
	"runtime/debug"
	"runtime/metrics"
	"sync"
	"sync/atomic"
	"time"

	"github.com/qiao-tx/qiao/storage"
)

const (
	// fullForLargest and fullForAll are how many percent of the process's memory limit (GOMEMLIMIT) live objects
	// may take before the application that holds most of the open transactions, and then all, begin nothing new. In between an
	// application may hold a part of what all do, which falls from everything to nothing: so who holds little goes on while the
	// largest waits. The rest of the memory is for garbage, and for finishing what has begun.
	fullForLargest, fullForAll = 65, 75
	// reserveEvery is how often the memory is measured.
	reserveEvery = 50 * time.Millisecond
	// watchEvery is the shortest pause of Watch. After a garbage collection it pauses collectionPause times as long as
	// that took.
	watchEvery, collectionPause = 500 * time.Millisecond, 5
)

// Reserve keeps the state in memory from growing over what the process may use.
type Reserve struct {
	store   *Store
	log     *slog.Logger
	limit   func() int64  // in bytes; math.MaxInt64 is none
	live    func() uint64 // as of the last garbage collection
	collect func()
	nextAsk atomic.Int64  // Unix nanoseconds
	used    atomic.Uint64 // percent, a float64

	mu sync.Mutex
	// collected is what live said last, and heldThen what transactions held when that was new.
	collected uint64
	heldThen  int64
	warned    bool
}

// NewReserve returns the reserve of a process that keeps s.
func NewReserve(s *Store, log *slog.Logger) *Reserve {
	limit := func() int64 { return debug.SetMemoryLimit(-1) }
	return &Reserve{store: s, log: log, limit: limit, live: liveBytes, collect: runtime.GC}
}

// liveBytes is what the last garbage collection left.
func liveBytes() uint64 {
	sample := []metrics.Sample{{Name: "/gc/heap/live:bytes"}}
	metrics.Read(sample)
	return sample[0].Value.Uint64()
}

// Refuse returns nil if there is space for what b adds, or an error that wraps storage.ErrFull. Ask for batches that
// begin a transaction or add branches; others make space.
func (r *Reserve) Refuse(b *storage.Batch) error {
	now := time.Now().UnixNano()
	// It is further away than that when the clock was set back, perhaps by hours.
	if next := r.nextAsk.Load(); (now >= next || next-now > int64(reserveEvery)) && r.nextAsk.CompareAndSwap(next, now+int64(reserveEvery)) {
		r.measure()
	}
	used, full := r.Usage()
	if !full || r.store.expiresKeys(b) {
		return nil
	}
	application, its, all := r.store.held(b)
	size := int64(sizeOf(b))
	if part := (fullForAll - used) / (fullForAll - fullForLargest); float64(its+size) <= part*float64(all+size) {
		return nil
	}
	return fmt.Errorf("%w: open transactions and their locks take %.0f %% of the %d MiB of memory that this server may use, %d MiB of it for the application %q: "+
		"let its transactions end, or give the server more memory", storage.ErrFull, used, r.limit()>>20, its>>20, application)
}

// Usage returns the percentage of the memory limit that is in use, and reports whether that causes refusals.
func (r *Reserve) Usage() (percent float64, full bool) {
	percent = math.Float64frombits(r.used.Load())
	return percent, percent >= fullForLargest
}

// Watch collects garbage while the memory counts as full, until stop is closed. Only a collection shows that memory
// was freed, and a server that refuses work allocates too little to cause one.
func (r *Reserve) Watch(stop <-chan struct{}) {
	for pause := watchEvery; ; {
		select {
		case <-stop:
			return
		case <-time.After(pause):
		}
		began := time.Now()
		if _, full := r.Usage(); full {
			r.collect()
		}
		pause = max(watchEvery, collectionPause*time.Since(began))
		r.measure()
	}
}

// measure counts what transactions have taken since the last garbage collection to what that left: a
// quick application fills much memory between two.
func (r *Reserve) measure() {
	r.mu.Lock()
	defer r.mu.Unlock()
	limit, live := r.limit(), r.live()
	r.store.mu.RLock()
	held := r.store.holdings.all
	r.store.mu.RUnlock()
	if live != r.collected {
		r.collected, r.heldThen = live, held
	}
	used := 0.0
	if limit != math.MaxInt64 {
		used = (float64(live) + float64(max(0, held-r.heldThen))) / float64(limit) * 100
	}
	r.used.Store(math.Float64bits(used))
	switch {
	case used >= fullForLargest && !r.warned:
		r.warned = true
		r.log.Warn("the memory is nearly full: the application with the most open transactions, and soon every application, cannot begin new ones until some have ended",
			"limit_mib", limit>>20, "used_percent", int(used), "application", r.store.largest())
	case used < fullForLargest*9/10 && r.warned:
		r.warned = false
		r.log.Info("enough memory is free again: all new transactions and branches are accepted", "limit_mib", limit>>20, "used_percent", int(used))
	}
}

// largest is the application that holds most.
func (s *Store) largest() (application string) {
	s.mu.RLock()
	defer s.mu.RUnlock()
	most := int64(-1)
	for _, h := range s.holdings.of {
		if h.bytes > most {
			application, most = h.application, h.bytes
		}
	}
	return application
}
