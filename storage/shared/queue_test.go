package shared

import (
	"context"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/storage"
)

// newIntQueue returns a queue of integers, in which the size of each request is its value.
func newIntQueue(beside int) *Queue[int] {
	return NewQueue(Limits[int]{Requests: 4, Size: 100, Of: func(n int) int { return n }, Beside: beside})
}

// Waiting requests are grouped in order, up to the limits. A request that exceeds the size limit is still written.
// After Close, the writers finish the queued requests and return.
func TestRequestsGoTogether(t *testing.T) {
	q := newIntQueue(0)
	for _, n := range []int{1, 2, 3, 4, 5, 99, 500, 7} {
		require.NoError(t, q.Put(n))
	}
	require.False(t, q.Idle())
	q.Close()
	require.ErrorIs(t, q.Put(8), storage.ErrClosed)
	var groups [][]int
	q.Serve(func(group []int) { groups = append(groups, group) })
	require.Equal(t, [][]int{{1, 2, 3, 4}, {5, 99}, {500}, {7}}, groups)
	require.True(t, q.Idle())
}

// A second writer takes requests only when enough requests are waiting, or when the first writer has stalled.
func TestAWriterBesideAnother(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		q := newIntQueue(3)
		var mu sync.Mutex
		var groups [][]int
		release := make(chan struct{})
		var writers sync.WaitGroup
		for range 2 {
			writers.Go(func() {
				q.Serve(func(group []int) {
					mu.Lock()
					groups = append(groups, group)
					mu.Unlock()
					<-release
				})
			})
		}
		written := func() [][]int {
			synctest.Wait()
			mu.Lock()
			defer mu.Unlock()
			return slices.Clone(groups)
		}
		put := func(all ...int) {
			for _, n := range all {
				require.NoError(t, q.Put(n))
			}
		}
		put(1)
		require.Equal(t, [][]int{{1}}, written())
		put(2, 3)
		require.Len(t, written(), 1, "too few for a writer beside the first")
		time.Sleep(stalledAfter)
		require.Equal(t, [][]int{{1}, {2, 3}}, written())
		close(release)
		q.Close()
		writers.Wait()
	})
}

// Gather returns when the expected number of requests has arrived, when its timeout expires, or when the queue is
// closed.
func TestGather(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		q := newIntQueue(0)
		gathers := func(answered int) (waited func() time.Duration) {
			began := time.Now()
			took := make(chan time.Duration, 1)
			go func() {
				q.Gather(answered, time.Second)
				took <- time.Since(began)
			}()
			synctest.Wait()
			return func() time.Duration { return <-took }
		}
		require.Zero(t, gathers(2)(), "nobody waits")
		require.NoError(t, q.Put(1))
		waited := gathers(2)
		time.Sleep(time.Millisecond)
		require.NoError(t, q.Put(2))
		time.Sleep(time.Millisecond)
		require.NoError(t, q.Put(3))
		require.Equal(t, 2*time.Millisecond, waited())
		require.Equal(t, time.Second, gathers(1)())
		require.NoError(t, q.Put(4))
		require.Zero(t, gathers(10)(), "as many wait as go together")
	})
}

// Apply returns the outcome of the Batch, or storage.ErrUnknown if the context ends while it waits.
func TestApply(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	answer := func(_ *storage.Batch, done func(error)) error { go done(storage.ErrMoved); return nil }
	require.ErrorIs(t, Apply(ctx, nil, answer), storage.ErrMoved)
	refuse := func(*storage.Batch, func(error)) error { return storage.ErrClosed }
	require.ErrorIs(t, Apply(ctx, nil, refuse), storage.ErrClosed)
	silent := func(*storage.Batch, func(error)) error { cancel(); return nil }
	require.ErrorIs(t, Apply(ctx, nil, silent), storage.ErrUnknown)
	require.ErrorIs(t, Apply(ctx, nil, silent), storage.ErrUnavailable, "it was not begun")
}

// Behind counts only the requests that do not fit into the next group, however slow the writers are.
func TestHowFarWritersAreBehind(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		q := newIntQueue(0)
		for n := range 10 {
			require.NoError(t, q.Put(n))
		}
		q.Close()
		var behind []time.Duration
		q.Serve(func([]int) {
			behind = append(behind, q.Behind())
			time.Sleep(20 * time.Millisecond)
		})
		require.Equal(t, []time.Duration{0, 10 * time.Millisecond, 0}, behind)
	})
}
