package undolog

import (
	"context"
	"sync"
	"time"

	"github.com/qiao-tx/qiao/internal/phasetwo"
)

const (
	// maxBatch bounds the rows that one statement deletes, and deleteTimeout its time.
	maxBatch      = 1000
	deleteTimeout = 5 * time.Second
	// A statement waits up to maxLinger for up to lingerBatch records. For many more it would have to be prepared.
	maxLinger   = 200 * time.Millisecond
	lingerBatch = 40
	// lingerBackoff is how long statements do not wait after one has waited in vain.
	lingerBackoff = 20 * maxLinger
	// closeGrace is how long a statement may go on after close.
	closeGrace = time.Second
)

// deletion is one undo record that somebody waits to see deleted.
type deletion struct {
	key Key
	// written is the result of Log.Forget.
	written time.Time
	// absent is set if the record is known not to have existed. It and err may be read once done is closed.
	absent bool
	err    error
	done   chan struct{}
}

func keysOf(batch []*deletion) []Key {
	keys := make([]Key, len(batch))
	for i, w := range batch {
		keys[i] = w.key
	}
	return keys
}

// deleter deletes the undo records of committed branches in batches.
type deleter struct {
	delete func(context.Context, []*deletion) error
	queue  chan *deletion
	closed chan struct{}
	cancel context.CancelFunc
	once   sync.Once
	done   sync.WaitGroup
	// lingerFrom is when statements may wait for further records again. Only run uses it.
	lingerFrom time.Time
}

func newDeleter(del func(context.Context, []*deletion) error) *deleter {
	ctx, cancel := context.WithCancel(context.Background())
	d := &deleter{delete: del, queue: make(chan *deletion, maxBatch), closed: make(chan struct{}), cancel: cancel}
	d.lingerFrom = time.Now().Add(lingerBackoff)
	d.done.Go(func() { d.run(ctx) })
	return d
}

// remove returns when the record is deleted, for good. On an error it may still
// be there; the same record may be removed again.
func (d *deleter) remove(ctx context.Context, w *deletion) error {
	w.done = make(chan struct{})
	select {
	case d.queue <- w:
		phasetwo.Park(ctx) // or else a batch would keep rollbacks waiting
	case <-d.closed:
		return ErrClosed
	case <-ctx.Done():
		return ctx.Err()
	}
	select {
	case <-w.done:
		return w.err
	case <-d.closed:
		return ErrClosed
	case <-ctx.Done():
		return ctx.Err()
	}
}

// close ends the goroutine, after the statement that runs or closeGrace. The coordinator repeats what is left.
func (d *deleter) close() {
	d.once.Do(func() { close(d.closed) })
	defer d.cancel()
	defer time.AfterFunc(closeGrace, d.cancel).Stop()
	d.done.Wait()
}

func (d *deleter) run(ctx context.Context) {
	for {
		batch := d.gather()
		if batch == nil {
			return
		}
		ctx, cancel := context.WithTimeout(ctx, deleteTimeout)
		err := d.delete(ctx, batch)
		cancel()
		for _, w := range batch {
			w.err = err
			close(w.done)
		}
	}
}

// gather waits for one record, and briefly for more. That also keeps the statement out of the way of the next writer
// of a hot row, who starts at the same moment. It returns nil after close.
func (d *deleter) gather() (batch []*deletion) {
	var linger <-chan time.Time
	var first, last time.Time
	for want := 1; len(batch) < want || len(batch) < maxBatch && len(d.queue) > 0; {
		select {
		case <-d.closed:
			return nil
		case now := <-linger:
			// Records that stop coming may be all that the sender has open, and waiting would throttle it.
			if want = 0; last.Sub(first) < maxLinger/3 {
				d.lingerFrom = now.Add(lingerBackoff)
			}
		case w := <-d.queue:
			if batch, last = append(batch, w), time.Now(); len(batch) == 1 && last.After(d.lingerFrom) {
				first, want, linger = last, lingerBatch, time.After(maxLinger)
			}
		}
	}
	return batch
}
