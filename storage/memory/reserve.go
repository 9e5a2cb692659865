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
	// fullForLargest and fullForAll are thresholds for the live heap, in percent of the process's memory limit
	// (GOMEMLIMIT). Below fullForLargest, all new work is accepted. Above fullForAll, no application can begin a
	// transaction or add a branch. The rest of the memory is needed for garbage, and for finishing the open
	// transactions.
	//
	// Between the thresholds, each application may hold a limited share of the memory of all open transactions. That
	// share falls linearly from all to nothing: at 70 %, for example, an application that holds more than half is
	// refused. So small applications continue while the largest waits.
	fullForLargest = 65
	fullForAll     = 75
	// measureInterval is the minimum interval at which Refuse measures the memory.
	measureInterval = 50 * time.Millisecond
	// minWatchPause is the shortest pause between two rounds of Watch. After a garbage collection, Watch pauses at least
	// gcPauseFactor times as long as the collection took.
	minWatchPause = 500 * time.Millisecond
	gcPauseFactor = 5
)

// Reserve keeps a Store from outgrowing the memory limit of the process. When memory is nearly full, it refuses new
// transactions and branches, starting with the application that uses the most. This leaves enough memory to finish the
// open transactions.
type Reserve struct {
	store           *Store
	log             *slog.Logger
	limit           func() int64  // memory limit in bytes; math.MaxInt64 means none
	live            func() uint64 // live heap after the last garbage collection
	collect         func()
	nextMeasurement atomic.Int64  // time of Refuse's next measurement, in Unix nanoseconds
	used            atomic.Uint64 // percentage of the limit in use, as float64 bits

	mu sync.Mutex
	// lastLiveBytes is the last result of live. heldAtLastGC is the estimated size of all open transactions when that
	// result was first seen.
	lastLiveBytes uint64
	heldAtLastGC  int64
	warned        bool
}

// NewReserve returns a Reserve that guards s against the memory limit of this process.
func NewReserve(s *Store, log *slog.Logger) *Reserve {
	limit := func() int64 { return debug.SetMemoryLimit(-1) } // A negative argument only reads the limit.
	return &Reserve{store: s, log: log, limit: limit, live: liveBytes, collect: runtime.GC}
}

// liveBytes returns the size of the heap objects that survived the last garbage collection.
func liveBytes() uint64 {
	sample := []metrics.Sample{{Name: "/gc/heap/live:bytes"}}
	metrics.Read(sample)
	return sample[0].Value.Uint64()
}

// Refuse returns nil if there is enough memory for b, and otherwise an error that wraps storage.ErrFull. Call it only
// for batches that begin a transaction or add branches. Other batches must pass, because they lead to memory being
// freed.
func (r *Reserve) Refuse(b *storage.Batch) error {
	now := time.Now().UnixNano()
	// If the next measurement is more than measureInterval away, the clock was set back, perhaps by hours. Measure at once
	// in that case, too.
	next := r.nextMeasurement.Load()
	due := now >= next || next-now > int64(measureInterval)
	if due && r.nextMeasurement.CompareAndSwap(next, now+int64(measureInterval)) {
		r.measure()
	}

	used, full := r.Usage()
	// A batch that makes old idempotency keys expire is admitted even when memory is
	// full. Only batches advance the store's clock, so those keys would otherwise
	// never be freed.
	if !full || r.store.expiresKeys(b) {
		return nil
	}
	application, applicationBytes, totalBytes := r.store.usageOf(b)
	size := int64(sizeOf(b))
	allowedShare := (fullForAll - used) / (fullForAll - fullForLargest)
	if float64(applicationBytes+size) <= allowedShare*float64(totalBytes+size) {
		return nil
	}
	return fmt.Errorf("%w: open transactions and their locks take %.0f %% of the %d MiB of memory that this server may use, %d MiB of it for the application %q: "+
		"let its transactions end, or give the server more memory", storage.ErrFull, used, r.limit()>>20, applicationBytes>>20, application)
}

// Usage returns the percentage of the memory limit that is in use, and reports whether that causes refusals.
func (r *Reserve) Usage() (percent float64, full bool) {
	percent = math.Float64frombits(r.used.Load())
	return percent, percent >= fullForLargest
}

// Watch forces garbage collections while the memory counts as full, until stop is closed. Only a collection shows that
// memory was freed, and a server that refuses work allocates too little to trigger one.
func (r *Reserve) Watch(stop <-chan struct{}) {
	pause := minWatchPause
	for {
		select {
		case <-stop:
			return
		case <-time.After(pause):
		}
		began := time.Now()
		if _, full := r.Usage(); full {
			r.collect()
		}
		pause = max(minWatchPause, gcPauseFactor*time.Since(began))
		r.measure()
	}
}

// measure updates r.used, and logs when the memory becomes full or free again. The estimate is the live heap after the
// last garbage collection, plus the growth of the open transactions since then. The growth matters because a fast
// application can fill a lot of memory between two collections.
func (r *Reserve) measure() {
	r.mu.Lock()
	defer r.mu.Unlock()
	limit := r.limit()
	live := r.live()
	r.store.mu.RLock()
	held := r.store.usage.totalBytes
	r.store.mu.RUnlock()
	if live != r.lastLiveBytes {
		r.lastLiveBytes = live
		r.heldAtLastGC = held
	}

	used := 0.0
	if limit != math.MaxInt64 {
		growth := max(0, held-r.heldAtLastGC)
		used = (float64(live) + float64(growth)) / float64(limit) * 100
	}
	r.used.Store(math.Float64bits(used))

	switch {
	case used >= fullForLargest && !r.warned:
		r.warned = true
		r.log.Warn("the memory is nearly full: the application with the most open transactions, and soon every application, cannot begin new ones until some have ended",
			"limit_mib", limit>>20, "used_percent", int(used), "application", r.store.largestApplication())
	case used < fullForLargest*9/10 && r.warned: // The margin keeps the log quiet while the usage hovers at the threshold.
		r.warned = false
		r.log.Info("enough memory is free again: all new transactions and branches are accepted", "limit_mib", limit>>20, "used_percent", int(used))
	}
}

// largestApplication returns the application whose open transactions use the most memory.
func (s *Store) largestApplication() (application string) {
	s.mu.RLock()
	defer s.mu.RUnlock()
	maxBytes := int64(-1)
	for _, h := range s.usage.byApplication {
		if h.bytes > maxBytes {
			application = h.application
			maxBytes = h.bytes
		}
	}
	return application
}
