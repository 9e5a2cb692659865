package tm_test

import (
	"context"
	"log/slog"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/client/carry"
	"github.com/qiao-tx/qiao/rm"
	"github.com/qiao-tx/qiao/tm"
)

// lingering counts running tasks. Each task runs until its context ends, and then needs some time to clean up.
type lingering struct {
	running atomic.Int32
	cleanup time.Duration
}

func (l *lingering) start(ctx context.Context) error {
	l.running.Add(1)
	return tm.Go(ctx, func(ctx context.Context) error {
		defer l.running.Add(-1)
		<-ctx.Done()
		<-time.After(l.cleanup)
		return ctx.Err()
	})
}

func meetConflict(context.Context) error { return &rm.LockConflict{} }

func TestTasksEndBeforeTheNextAttemptAndBeforeRunReturns(t *testing.T) {
	for name, fail := range map[string]func(context.Context) error{
		"the function fails": meetConflict,
		"another task fails": func(ctx context.Context) error { return tm.Go(ctx, meetConflict) },
	} {
		synctest.Test(t, func(t *testing.T) {
			r := newRecorder()
			tasks := lingering{cleanup: time.Second}
			err := tm.New(r).Run(t.Context(), tm.Options{Retries: 2}, func(ctx context.Context) error {
				assert.Zero(t, tasks.running.Load(), name)
				require.NoError(t, tasks.start(ctx))
				require.NoError(t, tasks.start(context.WithoutCancel(ctx)))
				return fail(ctx)
			})
			assert.ErrorIs(t, err, tm.ErrLockConflict, name)
			assert.Equal(t, 3, r.begun, name)
			assert.Zero(t, tasks.running.Load(), name)
		})
	}
}

func TestTasksEndBeforeAPanicGoesOn(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		tasks := lingering{cleanup: time.Second}
		assert.Panics(t, func() {
			_ = tm.New(newRecorder()).Run(t.Context(), tm.Options{}, func(ctx context.Context) error { panic(tasks.start(ctx)) })
		})
		assert.Zero(t, tasks.running.Load())
	})
}

func TestTasksEndWithTheirTx(t *testing.T) {
	for name, end := range map[string]func(*tm.Tx, context.Context) error{"Commit": (*tm.Tx).Commit, "Rollback": (*tm.Tx).Rollback} {
		synctest.Test(t, func(t *testing.T) {
			tasks := lingering{cleanup: time.Second}
			tx, err := tm.New(newRecorder()).Begin(t.Context(), tm.Options{})
			require.NoError(t, err)
			ctx, cancel := tx.Bind(t.Context())
			defer cancel()
			require.NoError(t, tasks.start(ctx))
			require.NoError(t, tm.Go(ctx, meetConflict))
			_ = end(tx, ctx)
			assert.Zero(t, tasks.running.Load(), name)
		})
	}
}

func TestACommitLeavesTheContextOfADetachedTaskAlive(t *testing.T) {
	var kept context.Context
	require.NoError(t, tm.New(newRecorder()).Run(t.Context(), tm.Options{}, func(ctx context.Context) error {
		return tm.Go(context.WithoutCancel(ctx), func(ctx context.Context) error {
			kept = ctx
			return nil
		})
	}))
	require.NoError(t, kept.Err())
}

func TestTasksEndBeforeTheirHandlerReplies(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		tasks := lingering{cleanup: time.Second}
		var request carry.Received
		request.Add("TX_XID", "10.0.0.7:8091:42")
		ctx, in, err := carry.Policy{}.Serve(t.Context(), &request)
		require.NoError(t, err)
		_, err = in.Run(ctx, func() error {
			require.NoError(t, tasks.start(ctx))
			return tm.Go(ctx, meetConflict)
		})
		assert.ErrorIs(t, err, tm.ErrLockConflict)
		assert.Zero(t, tasks.running.Load())
	})
}

func TestATaskThatIgnoresItsContext(t *testing.T) {
	for name, c := range map[string]struct {
		retries        int
		cleanup, takes time.Duration
		want           error
	}{
		"delays a retry":         {1, 30 * time.Second, 31 * time.Second, nil},
		"prevents a retry":       {1, time.Hour, tm.DefaultTimeout + 4*time.Second, tm.ErrLockConflict},
		"does not hang an error": {0, time.Hour, 4 * time.Second, tm.ErrLockConflict},
	} {
		synctest.Test(t, func(t *testing.T) {
			r := newRecorder()
			tasks := lingering{cleanup: c.cleanup}
			start := time.Now()
			err := tm.New(r).Run(t.Context(), tm.Options{Retries: c.retries}, func(ctx context.Context) error {
				if r.begun > 1 {
					assert.Zero(t, tasks.running.Load(), name)
					return nil
				}
				require.NoError(t, tasks.start(ctx))
				return meetConflict(ctx)
			})
			assert.ErrorIs(t, err, c.want, name)
			assert.Less(t, time.Since(start), c.takes, name)
			<-time.After(c.cleanup)
			synctest.Wait()
		})
	}
}

// watchedTx begins a transaction whose hooks wait briefly, and then check that their context has not ended. The
// transaction must log no warning.
func watchedTx(t *testing.T) (*tm.Tx, context.Context) {
	check := func(ctx context.Context, _ tm.Info) {
		<-time.After(time.Millisecond)
		assert.NoError(t, ctx.Err(), "the context of a hook")
	}
	hook := tm.Hook{
		BeforeCommit: check, AfterCommit: check, BeforeRollback: check, AfterRollback: check,
		AfterCompletion: func(ctx context.Context, info tm.Info, _ error) { check(ctx, info) },
	}
	var log strings.Builder
	m := tm.NewManager(newRecorder(), tm.Config{Hooks: []tm.Hook{hook}, Logger: slog.New(slog.NewTextHandler(&log, nil))})
	tx, err := m.Begin(t.Context(), tm.Options{})
	require.NoError(t, err)
	ctx, cancel := tx.Bind(t.Context())
	t.Cleanup(func() {
		cancel()
		assert.Empty(t, log.String())
	})
	return tx, ctx
}

func TestTasksThatEndTheirTxDoNotWaitForThemselves(t *testing.T) {
	for name, end := range map[string]func(*tm.Tx, context.Context) error{"Commit": (*tm.Tx).Commit, "Rollback": (*tm.Tx).Rollback} {
		for _, tasks := range []int{1, 2} {
			synctest.Test(t, func(t *testing.T) {
				tx, ctx := watchedTx(t)
				start := time.Now()
				var ended sync.WaitGroup
				ended.Add(tasks)
				for range tasks {
					require.NoError(t, tm.Go(ctx, func(ctx context.Context) error {
						defer ended.Done()
						<-time.After(time.Millisecond)
						assert.NoError(t, end(tx, ctx), name)
						assert.NoError(t, ctx.Err(), name)
						return nil
					}))
				}
				ended.Wait()
				assert.Less(t, time.Since(start), time.Second, name)
			})
		}
	}
}

func TestATaskThatCommitsWaitsForTheOthers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		tx, ctx := watchedTx(t)
		require.NoError(t, tm.Go(ctx, func(context.Context) error {
			<-time.After(time.Second)
			return errBusiness
		}))
		result := make(chan error)
		require.NoError(t, tm.Go(ctx, func(ctx context.Context) error {
			result <- tx.Commit(ctx)
			return nil
		}))
		assert.ErrorIs(t, <-result, errBusiness)
	})
}

func TestATaskThatRollsBackCancelsItsParentAfterTheHooks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		tx, ctx := watchedTx(t)
		start := time.Now()
		cancelled := make(chan struct{})
		require.NoError(t, tm.Go(ctx, func(ctx context.Context) error {
			defer close(cancelled)
			assert.NoError(t, tm.Go(ctx, tx.Rollback))
			<-ctx.Done()
			return nil
		}))
		<-cancelled
		assert.Less(t, time.Since(start), time.Second)
	})
}

func TestATaskRollsBackBesideTheOwner(t *testing.T) {
	for name, wait := range map[string]func(context.Context){
		"at the same time":     func(context.Context) { <-time.After(1500 * time.Microsecond) },
		"once it is cancelled": func(ctx context.Context) { <-ctx.Done() },
	} {
		synctest.Test(t, func(t *testing.T) {
			tx, ctx := watchedTx(t)
			start := time.Now()
			require.NoError(t, tm.Go(ctx, func(ctx context.Context) error {
				wait(ctx)
				assert.NoError(t, tx.Rollback(ctx), name)
				<-ctx.Done()
				return nil
			}))
			assert.NoError(t, tx.Rollback(ctx), name)
			assert.Less(t, time.Since(start), time.Second, name)
		})
	}
}
