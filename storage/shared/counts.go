package shared

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/qiao-tx/qiao/storage"
)

// Counts holds the statistics of a store: counters of its own writes, and the numbers that were last read from the
// database or Redis server.
type Counts struct {
	// Batches counts the applied Batches (atomic changes of one transaction).
	// Entries counts the writes to the server, each of which may carry several
	// Batches.
	Batches, Entries atomic.Uint64
	// lastStats caches the last successful result of the query in Stats.
	lastStats atomic.Pointer[storage.Stats]
}

// countTimeout limits a query for statistics, because the clients that request them give up soon.
const countTimeout = 3 * time.Second

// Stats calls query to get statistics from the server, and adds the counters of c. If the store is not ready, it allows
// only a tenth of the timeout. If query fails, Stats uses the last successful result.
func (c *Counts) Stats(timeout time.Duration, ready bool, query func(context.Context) (storage.Stats, error)) storage.Stats {
	timeout = min(timeout, countTimeout)
	if !ready {
		timeout /= 10
	}
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	stats, err := query(ctx)
	if err == nil {
		cached := stats
		c.lastStats.Store(&cached)
	} else if last := c.lastStats.Load(); last != nil {
		stats = *last
	} else {
		stats = storage.Stats{}
	}
	stats.Batches = c.Batches.Load()
	stats.Entries = c.Entries.Load()
	return stats
}
