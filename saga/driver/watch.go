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

// endWatch has the callers that wait for the end of sagas which other processes run. They share one poll of the log, so
// that a thousand waiting requests do not crowd out the reads of the sagas themselves.
type endWatch struct {
	mu sync.Mutex
	// waiters has the id of each caller's saga, by the channel that wakes the caller.
	waiters map[chan struct{}]string
	// stop ends the poll. It is nil while nobody waits.
	stop context.CancelFunc
}

// The pause between two reads doubles from the first value to the second.
const (
	firstEndPoll   = 20 * time.Millisecond
	longestEndPoll = 250 * time.Millisecond
)

// AwaitEnd waits until the log has the end of a saga that any node may run.
func (d *Driver) AwaitEnd(ctx context.Context, id string) error {
	for n := 0; d.mayHaveEnded(ctx, id, n); n++ {
		if i, err := d.Instance(ctx, id); err != nil || !i.Live {
			return err
		}
	}
	return fmt.Errorf("saga %s goes on: %w", id, context.Cause(ctx))
}

// mayHaveEnded waits until it is worth reading a saga again, after some reads that found it running. It returns false if
// ctx ends first.
func (d *Driver) mayHaveEnded(ctx context.Context, id string, reads int) bool {
	if d.board == nil { // the store cannot read several instances at once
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

// pollEnds wakes the waiters whose sagas are not running. After an error it wakes them all, so each reads for itself, and
// returns the error if it lasts.
func (d *Driver) pollEnds(ctx context.Context) {
	w := &d.endWatch
	for n := 0; Sleep(ctx, backoff.Delay(n, firstEndPoll, longestEndPoll)); n++ {
		w.mu.Lock()
		waiters := maps.Clone(w.waiters)
		w.mu.Unlock()
		read, cancel := context.WithTimeout(ctx, stallAfter)
		instances, _ := d.instances(read, slices.Compact(slices.Sorted(maps.Values(waiters))))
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
