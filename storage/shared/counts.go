package shared

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/qiao-tx/qiao/storage"
)

// Counts are what a store has done, and what its server has told last of what it holds.
type Counts struct {
	Batches, Entries atomic.Uint64
	known            atomic.Pointer[storage.Stats]
}

// countTimeout bounds a query for statistics, whose readers give up soon.
const countTimeout = 3 * time.Second

// Stats asks the server what it holds, for less time when it is not ready. What it does
// not tell now is as it was told last.
func (c *Counts) Stats(timeout time.Duration, ready bool, ask func(context.Context) (storage.Stats, error)) storage.Stats {
	timeout = min(timeout, countTimeout)
	if !ready {
		timeout /= 10
	}
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	stats, err := ask(ctx)
	if err == nil {
		told := stats
		c.known.Store(&told)
	} else if last := c.known.Load(); last != nil {
		stats = *last
	} else {
		stats = storage.Stats{}
	}
	stats.Batches, stats.Entries = c.Batches.Load(), c.Entries.Load()
	return stats
}
