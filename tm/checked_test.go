package tm_test

import (
	"context"
	"runtime"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/internal/inflight"
	"github.com/qiao-tx/qiao/internal/txlabel"
	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/ext"
	"github.com/qiao-tx/qiao/protocol/xid"
	"github.com/qiao-tx/qiao/tm"
)

// checkingCoordinator is a coordinator that accepts checked transactions, and reports a mismatch for the first few
// commits.
type checkingCoordinator struct {
	*recorder
	mismatches int
	conflict   error
}

func (c *checkingCoordinator) Begin(ctx context.Context, name string, timeout time.Duration) (string, error) {
	txlabel.CheckOf(ctx).Verdict = ext.Verdict{Compared: true, Validates: true}
	return c.recorder.Begin(ctx, name, timeout)
}

func (c *checkingCoordinator) Commit(ctx context.Context, x string) (protocol.GlobalStatus, error) {
	status := protocol.StatusCommitted
	check := txlabel.CheckOf(ctx)
	c.mismatches--
	if c.mismatches >= 0 && check.Receipt != nil {
		check.Verdict = ext.Verdict{Compared: true, Mismatch: "branch 7 is an orphan", Kind: ext.HazardOrphan}
		if check.Checked {
			status = protocol.StatusRollbacked
		}
	}
	return c.end(ctx, "commit", x, status)
}

func (c *checkingCoordinator) RollbackTelling(ctx context.Context, x string) (status protocol.GlobalStatus, conflict, err error) {
	status, err = c.Rollback(ctx, x)
	return status, c.conflict, err
}

func TestAMismatchIsRefusedOnlyIfChecked(t *testing.T) {
	run := func(checked bool, retries int) (attempts int, err error) {
		m := tm.NewManager(&checkingCoordinator{recorder: newRecorder(), mismatches: 2}, tm.Config{Checked: checked})
		err = m.Run(t.Context(), tm.Options{Retries: retries}, func(ctx context.Context) error {
			attempts++
			assert.Equal(t, checked, inflight.NewCall(ctx).Checked)
			return nil
		})
		return attempts, err
	}
	attempts, err := run(false, 5)
	require.NoError(t, err)
	assert.Equal(t, 1, attempts)

	_, err = run(true, 0)
	assert.ErrorIs(t, err, tm.ErrMismatch)
	assert.ErrorIs(t, err, tm.ErrRolledBack)
	assert.ErrorContains(t, err, "branch 7")

	attempts, err = run(true, 5)
	require.NoError(t, err)
	assert.Equal(t, 3, attempts)
}

func TestACheckedTransactionNeedsACoordinatorThatCompares(t *testing.T) {
	r := newRecorder()
	_, err := tm.NewManager(r, tm.Config{Checked: true}).Begin(t.Context(), tm.Options{})
	assert.ErrorIs(t, err, tm.ErrRefused)
	assert.Equal(t, []string{"begin 1 ", "rollback 1"}, r.calls)
}

// slowWrite starts a write in the scope of ctx, and returns a function that finishes the write after a second.
func slowWrite(ctx context.Context) func(context.Context) error {
	op, err := inflight.ScopeOf(ctx).StartWrite(xid.FromContext(ctx), "the credit")
	return func(context.Context) error {
		<-time.After(time.Second)
		op.Done(nil)
		return err
	}
}

func TestTheCommitAwaitsDeclaredWork(t *testing.T) {
	hang := func(ctx context.Context) error { <-ctx.Done(); return nil }
	for name, c := range map[string]struct {
		task  func(context.Context) error
		takes time.Duration
		err   error
	}{
		"a write after a pause": {func(ctx context.Context) error { <-time.After(time.Second); return slowWrite(ctx)(ctx) }, 2 * time.Second, nil},
		"a task of a task":      {func(ctx context.Context) error { return tm.Go(ctx, slowWrite(ctx)) }, time.Second, nil},
		"an error":              {func(ctx context.Context) error { _ = tm.Go(ctx, hang); return errBusiness }, 0, errBusiness},
		"a panic":               {func(context.Context) error { panic("nil map") }, 0, tm.ErrRollbackOnly},
		"Goexit":                {func(context.Context) error { runtime.Goexit(); return nil }, 0, tm.ErrRollbackOnly},
		"no end":                {hang, tm.DefaultTimeout, tm.ErrTimedOut},
		"a callee's conflict":   {func(context.Context) error { return errBusiness }, 0, tm.ErrLockConflict},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := &checkingCoordinator{recorder: newRecorder(), conflict: tm.ErrLockConflict}
				start := time.Now()
				err := tm.NewManager(r, tm.Config{Checked: true}).Run(t.Context(), tm.Options{}, func(ctx context.Context) error { return tm.Go(ctx, c.task) })
				assert.ErrorIs(t, err, c.err)
				assert.Equal(t, c.takes, time.Since(start))
				assert.Equal(t, c.err == nil, r.calls[1] == "commit 1")
			})
		})
	}
}

func TestGoOutsideOfATransactionCallsTheFunction(t *testing.T) {
	assert.Equal(t, errBusiness, tm.Go(t.Context(), func(context.Context) error { return errBusiness }))
}

func TestAnUndeclaredWriteIsRefusedOnlyIfChecked(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		run := func(checked bool, later func(context.Context, func())) error {
			m := tm.NewManager(&checkingCoordinator{recorder: newRecorder()}, tm.Config{Checked: checked})
			return m.Run(t.Context(), tm.Options{}, func(ctx context.Context) error {
				finish := slowWrite(ctx)
				later(ctx, func() { assert.NoError(t, finish(ctx)) })
				return nil
			})
		}
		inGoroutine := func(_ context.Context, f func()) { go f() }
		assert.ErrorContains(t, run(true, inGoroutine), "tm.Go")
		assert.NoError(t, run(false, inGoroutine))
		assert.NoError(t, run(true, func(ctx context.Context, f func()) {
			tm.AddHook(ctx, tm.Hook{BeforeCommit: func(context.Context, tm.Info) { f() }})
		}))
	})
}

// A leader of 0.6.0 cannot parse the receipt of a transaction with repeatable reads, and reports a mismatch.
func TestARepeatableCommitOnAnOlderLeaderNamesTheCause(t *testing.T) {
	m := tm.NewManager(&checkingCoordinator{recorder: newRecorder(), mismatches: 1}, tm.Config{})
	err := m.Run(t.Context(), tm.Options{RepeatableRead: true}, func(context.Context) error { return nil })
	assert.ErrorIs(t, err, tm.ErrCannotValidate)
	assert.ErrorIs(t, err, tm.ErrRolledBack)
	assert.NotErrorIs(t, err, tm.ErrMismatch)
}
