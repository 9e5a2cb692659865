package move

import (
	"context"
	"sync"
)

// writers runs a limited number of writes concurrently, and keeps the first error.
type writers struct {
	// slots is a semaphore with one element for each running write.
	free   chan struct{}
	failed chan struct{} // closed by the first error
	once   sync.Once
	err    error
	busy   sync.WaitGroup
}

func newWriters(n int) *writers {
	return &writers{free: make(chan struct{}, n), failed: make(chan struct{})}
}

// write starts f in a goroutine, after waiting for a free slot. It returns false if it did not start f, because an
// earlier write has failed or ctx has ended.
func (w *writers) write(ctx context.Context, f func() error) bool {
	select {
	case w.free <- struct{}{}:
	case <-w.failed:
		return false
	case <-ctx.Done():
		w.fail(ctx.Err())
		return false
	}
	w.busy.Go(func() {
		defer func() { <-w.free }()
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
	w.busy.Wait()
	return w.err
}
