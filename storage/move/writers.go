package move

import (
	"context"
	"sync"
)

// writers runs a limited number of writes concurrently, and keeps the first error.
type writers struct {
	// slots is a semaphore with one element for each running write.
	slots   chan struct{}
	failed  chan struct{} // closed by the first error
	once    sync.Once
	err     error
	running sync.WaitGroup
}

func newWriters(n int) *writers {
	return &writers{slots: make(chan struct{}, n), failed: make(chan struct{})}
}

// write starts f in a goroutine, after waiting for a free slot. It returns false if it did not start f, because an
// earlier write has failed or ctx has ended.
func (w *writers) write(ctx context.Context, f func() error) bool {
	select {
	case w.slots <- struct{}{}:
	case <-w.failed:
		return false
	case <-ctx.Done():
		w.fail(ctx.Err())
		return false
	}
	w.running.Go(func() {
		defer func() { <-w.slots }()
		if err := f(); err != nil {
			w.fail(err)
		}
	})
	return true
}

func (w *writers) fail(err error) {
	w.once.Do(func() {
		w.err = err
		close(w.failed)
	})
}

// wait waits for all writes to finish, and returns the first error.
func (w *writers) wait() error {
	w.running.Wait()
	return w.err
}
