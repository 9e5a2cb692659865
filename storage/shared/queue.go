package shared

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/qiao-tx/qiao/storage"
)

// Apply is Submit for who waits for the outcome.
func Apply(ctx context.Context, b *storage.Batch, submit func(*storage.Batch, func(error)) error) error {
	if err := ctx.Err(); err != nil {
		return fmt.Errorf("%w: %w", storage.ErrUnavailable, err)
	}
	answered := make(chan error, 1) // the caller may have gone
	if err := submit(b, func(err error) { answered <- err }); err != nil {
		return err
	}
	select {
	case err := <-answered:
		return err
	case <-ctx.Done():
		return fmt.Errorf("%w: %w", storage.ErrUnknown, ctx.Err())
	}
}

// Limits say how many requests a writer takes at once.
type Limits[R any] struct {
	// Requests bounds their number. Size bounds what Of makes of them together; one alone
	// may be larger.
	Requests, Size int
	Of             func(R) int
	// Beside is how many requests are worth a writer of their own while another is at
	// work; fewer wait for its end. 0: any.
	Beside int
}

// stalledAfter is when a writer is not waited for any more: its connection may hang while others
// do not.
const stalledAfter = 100 * time.Millisecond

// Queue holds requests until a writer is free, and then as many as may go together.
type Queue[R any] struct {
	limits  Limits[R]
	mu      sync.Mutex
	filled  sync.Cond
	waiting []R
	// writing is how many writers are at work, but for those that take long.
	writing int
	closed  bool
	// enough is closed when as many wait as are gathered.
	enough   chan struct{}
	gathered int
	// behind is in nanoseconds.
	behind atomic.Int64
}

// NewQueue returns an empty queue.
func NewQueue[R any](limits Limits[R]) *Queue[R] {
	q := &Queue[R]{limits: limits}
	q.filled.L = &q.mu
	return q
}

// Put adds r; storage.ErrClosed says that the queue is closed.
func (q *Queue[R]) Put(r R) error {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.closed {
		return storage.ErrClosed
	}
	q.waiting = append(q.waiting, r)
	q.filled.Signal()
	q.tellEnough()
	return nil
}

// Idle reports whether nobody waits.
func (q *Queue[R]) Idle() bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	return len(q.waiting) == 0
}

// Behind is how long the writers need for what waits beyond what they may take next. It is 0 as long as they keep up,
// however slow they are.
func (q *Queue[R]) Behind() time.Duration { return time.Duration(q.behind.Load()) }

// Close lets the writers end when they have written what is there.
func (q *Queue[R]) Close() {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.closed = true
	q.filled.Broadcast()
	q.tellEnough()
}

// Serve has write carry out what is queued, until the queue is closed and empty. Each
// writer calls it.
func (q *Queue[R]) Serve(write func([]R)) {
	for {
		requests := q.take()
		if len(requests) == 0 {
			return
		}
		late, began := time.AfterFunc(stalledAfter, q.done), time.Now()
		write(requests)
		q.measure(len(requests), time.Since(began))
		if late.Stop() {
			q.done()
		}
	}
}

// measure finds out how far behind the writers are, of whom one took a time for a number of requests.
func (q *Queue[R]) measure(written int, took time.Duration) {
	q.mu.Lock()
	left := len(q.waiting) - q.limits.Requests
	q.mu.Unlock()
	q.behind.Store(int64(took) * int64(max(0, left)) / int64(written))
}

// take waits for requests; none means that the queue is closed and empty. After others
// done must be called.
func (q *Queue[R]) take() []R {
	q.mu.Lock()
	defer q.mu.Unlock()
	for !q.closed && (len(q.waiting) == 0 || q.writing > 0 && len(q.waiting) < q.limits.Beside) {
		q.filled.Wait()
	}
	n, size := 0, 0
	for n < len(q.waiting) && n < q.limits.Requests && size < q.limits.Size {
		size += q.limits.Of(q.waiting[n])
		n++
	}
	taken := slices.Clone(q.waiting[:n])
	q.waiting = slices.Delete(q.waiting, 0, n)
	if n > 0 {
		q.writing++
	}
	if len(q.waiting) > 0 {
		q.filled.Signal()
	}
	return taken
}

// done ends what take began, or the wait for it.
func (q *Queue[R]) done() {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.writing--
	if len(q.waiting) > 0 {
		q.filled.Signal()
	}
}

// Gather is for a store with one writer, which calls it between two groups. It waits, for
// d at most, until those that were answered a moment ago have come back with their next
// step beside those that wait already. Otherwise the callers would fall into two halves
// that wait for each other's groups.
func (q *Queue[R]) Gather(answered int, d time.Duration) {
	q.mu.Lock()
	if len(q.waiting) == 0 || q.closed {
		q.mu.Unlock()
		return
	}
	enough := make(chan struct{})
	q.enough, q.gathered = enough, min(q.limits.Requests, len(q.waiting)+answered)
	q.tellEnough()
	q.mu.Unlock()
	late := time.NewTimer(d)
	defer late.Stop()
	select {
	case <-enough:
	case <-late.C:
	}
}

func (q *Queue[R]) tellEnough() {
	if q.enough != nil && (q.closed || len(q.waiting) >= q.gathered) {
		close(q.enough)
		q.enough = nil
	}
}
