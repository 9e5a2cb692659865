package tm_test

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/tm"
)

var errStopping = errors.New("stopping")

func noWork(context.Context) error { return nil }

// runLater starts a Run that calls fn after ten seconds.
func runLater(t *testing.T, m *tm.Manager, fn func(context.Context) error) <-chan error {
	result := make(chan error, 1)
	go func() {
		result <- m.Run(t.Context(), tm.Options{}, func(ctx context.Context) error {
			<-time.After(10 * time.Second)
			return fn(ctx)
		})
	}()
	synctest.Wait()
	return result
}

func TestShutdownAwaitsARun(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRecorder()
		m := tm.New(r)
		result := runLater(t, m, func(ctx context.Context) error {
			refused := m.Run(t.Context(), tm.Options{}, noWork)
			assert.ErrorIs(t, refused, errStopping)
			assert.ErrorIs(t, refused, tm.ErrUnavailable)
			return m.Run(ctx, tm.Options{Propagation: tm.RequiresNew}, noWork)
		})
		require.NoError(t, m.Shutdown(t.Context(), errStopping))
		assert.Equal(t, []string{"begin 1 ", "begin 2 ", "commit 2", "commit 1"}, r.calls)
		require.NoError(t, <-result)
	})
}

func TestShutdownRollsBackWhenItsContextEnds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRecorder()
		start := time.Now()
		r.onEnd = func(ctx context.Context) error { // the coordinator is slow, too
			select {
			case <-ctx.Done():
			case <-time.After(time.Minute):
			}
			return ctx.Err()
		}
		m := tm.New(r)
		result := runLater(t, m, noWork)
		ctx, cancel := context.WithTimeout(t.Context(), 3*time.Second)
		defer cancel()
		require.ErrorIs(t, m.Shutdown(ctx, errStopping), context.DeadlineExceeded)
		assert.Equal(t, 4*time.Second, time.Since(start))
		require.ErrorIs(t, <-result, errStopping)
		assert.Equal(t, []string{"begin 1 ", "rollback 1", "rollback 1"}, r.calls)
	})
}

func TestShutdownRollsBackAnAbandonedTx(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRecorder()
		start := time.Now()
		m := tm.New(r)
		_, err := m.Begin(t.Context(), tm.Options{})
		require.NoError(t, err)
		prompt, err := m.Begin(t.Context(), tm.Options{})
		require.NoError(t, err)
		time.AfterFunc(time.Second, func() { assert.NoError(t, prompt.Commit(t.Context())) })
		require.NoError(t, m.Shutdown(t.Context(), errStopping))
		assert.Equal(t, 2*time.Second, time.Since(start))
		assert.Equal(t, []string{"begin 1 ", "begin 2 ", "commit 2", "rollback 1"}, r.calls)
	})
}

func TestShutdownRefusesABeginThatItOvertakes(t *testing.T) {
	r := newRecorder()
	m := tm.New(r)
	overtake := tm.Hook{BeforeBegin: func(ctx context.Context, _ tm.Info) { assert.NoError(t, m.Shutdown(ctx, errStopping)) }}
	require.ErrorIs(t, m.Run(t.Context(), tm.Options{Hooks: []tm.Hook{overtake}}, noWork), errStopping)
	assert.Equal(t, []string{"begin 1 ", "rollback 1"}, r.calls)
}
