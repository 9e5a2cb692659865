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

// numbers are requests whose size is themselves.
func numbers(beside int) *Queue[int] {
	return NewQueue(Limits[int]{Requests: 4, Size: 100, Of: func(n int) int { return n }, Beside: beside})
}

// What waits goes together up to the limits, in order; a large one goes all the same. After
// Close the writers end with what is there.
func TestRequestsGoTogether(t *testing.T) {
	q := numbers(0)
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

// A second writer takes requests only when there are enough of them, or when the first one
// takes long.
func TestAWriterBesideAnother(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		q := numbers(3)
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

// Gather ends when those that were answered are back, when its time is over, or with Close.
func TestGather(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		q := numbers(0)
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

// Who waits for a Batch learns its outcome, or that it is not known when the time is over.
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

// Writers are behind only with what they cannot take at once, however slow they are.
func TestHowFarWritersAreBehind(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		q := numbers(0)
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
