package tm_test

import (
	"context"
	"io"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/internal/inflight"
	"github.com/qiao-tx/qiao/protocol/ext"
	"github.com/qiao-tx/qiao/protocol/xid"
	"github.com/qiao-tx/qiao/tm"
)

// startWrite starts a write of code that has joined the transaction with nothing but its XID.
func startWrite(ctx context.Context, t *testing.T) *inflight.Op {
	op, err := inflight.StartWrite(xid.FromContext(ctx), "the credit")
	require.NoError(t, err)
	return op
}

func TestWorkThatTheFunctionLeavesRunningPreventsTheCommit(t *testing.T) {
	for want, start := range map[string]func(context.Context, *testing.T) *inflight.Op{
		"the credit was still running": func(ctx context.Context, t *testing.T) *inflight.Op {
			op, err := inflight.ScopeOf(ctx).StartWrite(xid.FromContext(ctx), "the credit")
			require.NoError(t, err)
			return op
		},
		"the call POST /credit was still running": func(ctx context.Context, _ *testing.T) *inflight.Op {
			return inflight.StartCall(ctx, "POST /credit")
		},
	} {
		for _, checked := range []bool{false, true} {
			synctest.Test(t, func(t *testing.T) {
				r := checking(checked)
				began := time.Now()
				err := tm.New(r).Run(t.Context(), tm.Options{}, func(ctx context.Context) error { start(ctx, t); return nil })
				assert.ErrorIs(t, err, tm.ErrRollbackOnly)
				assert.ErrorContains(t, err, want)
				assert.Equal(t, []string{"begin 1 ", "rollback 1"}, r.calls)
				assert.Zero(t, time.Since(began))
			})
		}
	}
}

// The commit waits for the work of other code in this process that has joined the transaction, such as a handler.
func TestCommitAwaitsWork(t *testing.T) {
	finish := func(op *inflight.Op, err error) { time.AfterFunc(time.Second, func() { op.Done(err) }) }
	for name, c := range map[string]struct {
		work   func(context.Context, *testing.T)
		takes  time.Duration
		errs   []error
		logged string
	}{
		"a write": {
			takes: time.Second + inflight.QuietPeriod, logged: "wait for its goroutines",
			work: func(ctx context.Context, t *testing.T) { finish(startWrite(ctx, t), nil) },
		},
		"a write that fails beside one that hangs": {
			takes: time.Second, errs: []error{tm.ErrRollbackOnly, errBusiness},
			work: func(ctx context.Context, t *testing.T) {
				startWrite(ctx, t)
				finish(startWrite(ctx, t), errBusiness)
			},
		},
		"a write that hangs": {
			takes: tm.DefaultTimeout, errs: []error{tm.ErrTimedOut},
			work: func(ctx context.Context, t *testing.T) { startWrite(ctx, t) },
		},
		"a failure that the function has seen": {
			work: func(ctx context.Context, t *testing.T) { startWrite(ctx, t).Done(errBusiness) },
		},
		"the goroutine's next write": {
			takes: 2*time.Second + time.Millisecond, errs: []error{errBusiness},
			work: func(ctx context.Context, t *testing.T) {
				first := startWrite(ctx, t)
				time.AfterFunc(time.Second, func() {
					first.Done(nil)
					<-time.After(time.Millisecond)
					finish(startWrite(ctx, t), errBusiness)
				})
			},
		},
		"a write that a hook ends": {
			takes: inflight.QuietPeriod,
			work: func(ctx context.Context, t *testing.T) {
				op := startWrite(ctx, t)
				tm.AddHook(ctx, tm.Hook{BeforeCommit: func(context.Context, tm.Info) { op.Done(nil) }})
			},
		},
		"a write that adds a hook": {
			takes: time.Second + inflight.QuietPeriod, errs: []error{errBusiness},
			work: func(ctx context.Context, t *testing.T) {
				op := startWrite(ctx, t)
				time.AfterFunc(time.Second, func() {
					tm.AddHook(ctx, tm.Hook{BeforeCommit: func(ctx context.Context, _ tm.Info) { tm.SetRollbackOnly(ctx, errBusiness) }})
					op.Done(nil)
				})
			},
		},
		"a call that fails": {
			takes: time.Second, errs: []error{tm.ErrRollbackOnly, errBusiness},
			work: func(ctx context.Context, _ *testing.T) {
				handlerCtx, _ := inflight.Enter(ctx, ext.Call{XID: xid.FromContext(ctx)})
				finish(inflight.StartCall(handlerCtx, "POST /credit"), errBusiness)
			},
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := newRecorder()
				start := time.Now()
				var log strings.Builder
				m := tm.NewManager(r, tm.Config{Logger: slog.New(slog.NewTextHandler(&log, nil))})
				err := m.Run(t.Context(), tm.Options{}, func(ctx context.Context) error { c.work(ctx, t); return nil })
				assert.Equal(t, c.takes, time.Since(start))
				assert.Contains(t, log.String(), c.logged)
				if c.errs == nil {
					require.NoError(t, err)
					return
				}
				assert.Equal(t, []string{"begin 1 ", "rollback 1"}, r.calls)
				for _, want := range c.errs {
					assert.ErrorIs(t, err, want)
				}
			})
		})
	}
}

func TestTheCallersDeadlineEndsTheWait(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		err := tm.New(newRecorder()).Run(ctx, tm.Options{}, func(ctx context.Context) error { startWrite(ctx, t); return nil })
		require.ErrorIs(t, err, context.DeadlineExceeded)
		require.ErrorContains(t, err, "the credit was still running")
	})
}

func TestNothingJoinsOnceTheCommitIsRequested(t *testing.T) {
	r := newRecorder()
	var inside context.Context
	committed := false
	r.onEnd = func(context.Context) error {
		_, err := inflight.StartWrite(xid.FromContext(inside), "the credit")
		assert.ErrorIs(t, err, inflight.ErrSealed)
		assert.False(t, tm.SetRollbackOnly(inside, errBusiness))
		assert.False(t, tm.AddHook(inside, tm.Hook{BeforeCommit: func(context.Context, tm.Info) {}}))
		assert.True(t, tm.AddHook(inside, tm.Hook{AfterCommit: func(context.Context, tm.Info) { committed = true }}))
		return nil
	}
	require.NoError(t, tm.New(r).Run(t.Context(), tm.Options{}, func(ctx context.Context) error { inside = ctx; return nil }))
	assert.True(t, committed)
}

func TestNoEffectOnAnEndedTransaction(t *testing.T) {
	for _, result := range []error{nil, errBusiness} {
		var inside context.Context
		err := tm.New(newRecorder()).Run(t.Context(), tm.Options{}, func(ctx context.Context) error { inside = ctx; return result })
		require.Equal(t, result, err)
		assert.False(t, tm.AddHook(inside, tm.Hook{AfterCompletion: func(context.Context, tm.Info, error) {}}))
		assert.False(t, tm.SetRollbackOnly(inside, errBusiness))
	}
}

func TestWorkContinuesAfterACommitThatWasNotSent(t *testing.T) {
	r := newRecorder()
	tx, err := tm.New(r).Begin(t.Context(), tm.Options{})
	require.NoError(t, err)
	ctx, cancel := tx.Bind(t.Context())
	defer cancel()
	r.endErr = &tm.Unavailable{SafeToRetry: true, Cause: io.EOF}
	require.ErrorIs(t, tx.Commit(ctx), tm.ErrUnavailable)
	r.endErr = nil
	require.NotNil(t, startWrite(ctx, t))
	require.True(t, tm.SetRollbackOnly(ctx, errBusiness))
	require.ErrorIs(t, tx.Commit(ctx), errBusiness)
}

func TestNestedIgnoresRules(t *testing.T) {
	for _, ignores := range []bool{false, true} {
		var log strings.Builder
		m := tm.NewManager(newRecorder(), tm.Config{NestedIgnoresRules: ignores, Logger: slog.New(slog.NewTextHandler(&log, nil))})
		part := tm.Options{Propagation: tm.Nested, RollbackFor: []tm.ErrorRule{tm.Is(io.EOF)}}
		err := m.Run(t.Context(), tm.Options{}, func(ctx context.Context) error {
			for range 2 {
				_ = m.Run(ctx, part, func(context.Context) error { return errBusiness })
			}
			return nil
		})
		if ignores {
			assert.ErrorIs(t, err, tm.ErrRollbackOnly)
		} else {
			assert.NoError(t, err)
			assert.Equal(t, 1, strings.Count(log.String(), "NestedIgnoresRules"))
		}
	}
}
