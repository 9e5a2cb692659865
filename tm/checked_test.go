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
	"github.com/qiao-tx/qiao/internal/safeguard"
	"github.com/qiao-tx/qiao/internal/txlabel"
	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/ext"
	"github.com/qiao-tx/qiao/protocol/xid"
	"github.com/qiao-tx/qiao/tm"
)

// checkingCoordinator is a coordinator that validates reads, and reports a mismatch for the first few commits.
type checkingCoordinator struct {
	*recorder
	mismatches int
	conflict   error
}

func (c *checkingCoordinator) Begin(ctx context.Context, name string, timeout time.Duration) (string, error) {
	x, err := c.recorder.Begin(ctx, name, timeout)
	txlabel.CheckOf(ctx).Validates = true
	return x, err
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

// checking returns a recorder whose client has the safeguard CheckedCommits only if checked is true.
func checking(checked bool) *recorder {
	r := newRecorder()
	if !checked {
		r.without = safeguard.CheckedCommits
	}
	return r
}

func TestAMismatchIsRefusedOnlyIfChecked(t *testing.T) {
	run := func(checked bool, retries int) (attempts int, err error) {
		m := tm.New(&checkingCoordinator{recorder: checking(checked), mismatches: 2})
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
	r.seata = true
	_, err := tm.New(r).Begin(t.Context(), tm.Options{})
	assert.ErrorIs(t, err, tm.ErrRefused)
	assert.ErrorContains(t, err, "Without: client.CheckedCommits")
	assert.Equal(t, []string{"begin 1 ", "rollback 1"}, r.calls)
}

// testDouble is a Coordinator as a user can write it: it knows nothing of safeguards and receipts.
type testDouble struct{ tm.Coordinator }

func TestATestDoubleLacksOnlyTheComparisonOfReceipts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRecorder()
		r.seata = true
		m := tm.New(testDouble{r})
		require.NoError(t, m.Run(t.Context(), tm.Options{}, noWork))
		require.ErrorContains(t, m.Run(t.Context(), tm.Options{}, func(ctx context.Context) error {
			inflight.StartCall(ctx, "POST /credit")
			return nil
		}), "POST /credit was still running")
	})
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
				err := tm.New(r).Run(t.Context(), tm.Options{}, func(ctx context.Context) error { return tm.Go(ctx, c.task) })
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

func TestAnUndeclaredWriteIsRefused(t *testing.T) {
	for _, checked := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			run := func(later func(context.Context, func())) error {
				return tm.New(checking(checked)).Run(t.Context(), tm.Options{}, func(ctx context.Context) error {
					finish := slowWrite(ctx)
					later(ctx, func() { assert.NoError(t, finish(ctx)) })
					return nil
				})
			}
			assert.ErrorContains(t, run(func(_ context.Context, f func()) { go f() }), "tm.Go")
			assert.NoError(t, run(func(ctx context.Context, f func()) {
				tm.AddHook(ctx, tm.Hook{BeforeCommit: func(context.Context, tm.Info) { f() }})
			}))
		})
	}
}
