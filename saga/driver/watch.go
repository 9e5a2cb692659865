package driver

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/qiao-tx/qiao/internal/backoff"
)

// endWatch tracks the callers of AwaitEnd, which wait for the end of sagas that other processes run. They share one
// poll of the log, so that a thousand waiting callers do not crowd out the reads of the sagas themselves.
type endWatch struct {
	mu sync.Mutex
	// waiters maps the channel that wakes a caller to the id of the saga for which the caller waits.
	waiters map[chan struct{}]string
	// stop ends the poll. It is nil while there are no waiters.
	stop context.CancelFunc
}

// The delay between two polls doubles from firstEndPoll to longestEndPoll.
const (
	firstEndPoll   = 20 * time.Millisecond
	longestEndPoll = 250 * time.Millisecond
)

// AwaitEnd waits until the log shows that a saga has ended, whichever node runs it.
func (d *Driver) AwaitEnd(ctx context.Context, id string) error {
	for reads := 0; d.waitForPossibleEnd(ctx, id, reads); reads++ {
		i, err := d.Instance(ctx, id)
		if err != nil {
			return err
		}
		if !i.Live {
			return nil
		}
	}
	return fmt.Errorf("saga %s goes on: %w", id, context.Cause(ctx))
}

// waitForPossibleEnd waits until it is worth reading the saga again. reads is the number of earlier reads that found the saga
// running. It returns false if ctx ends first.
func (d *Driver) waitForPossibleEnd(ctx context.Context, id string, reads int) bool {
	if d.noticeBoard == nil { // The store cannot read several instances at once, so each caller polls by itself.
		return Sleep(ctx, backoff.Delay(reads, firstEndPoll, longestEndPoll))
	}
	wake := d.watchEnd(ctx, id)
	defer d.unwatchEnd(wake)
	select {
	case <-wake:
		return true
	case <-ctx.Done():
		return false
	}
}

// watchEnd registers a waiter for a saga, and returns the channel that wakes it. The first waiter starts the shared
// poll.
func (d *Driver) watchEnd(ctx context.Context, id string) chan struct{} {
	w := &d.endWatch
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.stop == nil {
		w.waiters = map[chan struct{}]string{}
		ctx, w.stop = context.WithCancel(context.WithoutCancel(ctx))
		go d.pollEnds(ctx)
	}
	wake := make(chan struct{}, 1)
	w.waiters[wake] = id
	return wake
}

func (d *Driver) unwatchEnd(wake chan struct{}) {
	w := &d.endWatch
	w.mu.Lock()
	defer w.mu.Unlock()
	delete(w.waiters, wake)
	if len(w.waiters) == 0 {
		w.stop()
		w.stop = nil
	}
}

// pollEnds polls the sagas of all waiters with one query, and wakes the waiters whose sagas are not running. If the
// query fails, it wakes all waiters. Each waiter then reads its saga itself, and returns the error if it persists.
func (d *Driver) pollEnds(ctx context.Context) {
	w := &d.endWatch
	for n := 0; Sleep(ctx, backoff.Delay(n, firstEndPoll, longestEndPoll)); n++ {
		w.mu.Lock()
		waiters := maps.Clone(w.waiters)
		w.mu.Unlock()
		readCtx, cancel := context.WithTimeout(ctx, stallAfter)
		distinctIDs := slices.Compact(slices.Sorted(maps.Values(waiters)))
		instances, _ := d.readInstances(readCtx, distinctIDs)
		cancel()
		for wake, id := range waiters {
			if i := instances[id]; i != nil && i.Live {
				continue
			}
			select {
			case wake <- struct{}{}:
			default:
			}
		}
	}
}
