package rollback

import (
	"context"
	"fmt"
	"sync"

	"github.com/qiao-tx/qiao/datasource/internal/undolog"
)

// attempts tracks the running rollbacks, so that at most one runs for each branch. A rollback may outlast the timeout
// of its phase-two request. It then continues in the background, and the retried request waits for its result.
type attempts struct {
	wg sync.WaitGroup

	mu      sync.Mutex
	closed  bool
	running map[undolog.Key]*attempt
}

// attempt is one running rollback.
type attempt struct {
	cancel context.CancelFunc
	done   chan struct{}
	err    error // set before done is closed
}

func newAttempts() *attempts { return &attempts{running: map[undolog.Key]*attempt{}} }

// do runs work and waits for its result. If a rollback of the same branch is already running, do waits for that
// rollback instead. Cancelling ctx only ends the wait: the context of work lasts until the data source is closed.
func (a *attempts) do(ctx context.Context, key undolog.Key, work func(context.Context) error) error {
	current := a.joinOrStart(ctx, key, work)
	if current == nil {
		return undolog.ErrClosed
	}
	select {
	case <-current.done:
		return current.err
	case <-ctx.Done():
		return fmt.Errorf("the rows are still being put back: %w", ctx.Err())
	}
}

// joinOrStart returns the running rollback of the branch, and starts work if there is none. It returns nil after close.
func (a *attempts) joinOrStart(ctx context.Context, key undolog.Key, work func(context.Context) error) *attempt {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.closed {
		return nil
	}
	if running := a.running[key]; running != nil {
		return running
	}
	ctx, cancel := context.WithCancel(context.WithoutCancel(ctx))
	started := &attempt{cancel: cancel, done: make(chan struct{})}
	a.running[key] = started
	a.wg.Go(func() {
		defer cancel()
		started.err = work(ctx)
		a.mu.Lock()
		delete(a.running, key)
		a.mu.Unlock()
		close(started.done)
	})
	return started
}

// close cancels the running rollbacks and waits for them. Their local transactions are rolled back.
func (a *attempts) close() {
	a.mu.Lock()
	a.closed = true
	for _, running := range a.running {
		running.cancel()
	}
	a.mu.Unlock()
	a.wg.Wait()
}
