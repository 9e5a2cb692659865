package tm_test

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/xid"
	"github.com/qiao-tx/qiao/rm"
	"github.com/qiao-tx/qiao/tm"
)

func TestRetriesFollowOnlyACertainRollback(t *testing.T) {
	conflict := &rm.LockConflict{}
	all := []tm.ErrorRule{func(error) bool { return true }}
	for name, c := range map[string]struct {
		opts tm.Options
		err  error
		set  func(r *recorder)
		runs int
	}{
		"success":               {opts: tm.Options{RetryFor: all}, runs: 1},
		"conflict":              {err: conflict, runs: 3},
		"another error":         {err: errBusiness, runs: 1},
		"a named error":         {opts: tm.Options{RetryFor: all}, err: errBusiness, runs: 3},
		"an error that commits": {opts: tm.Options{NoRollbackFor: all}, err: conflict, runs: 1},
		"its own lock":          {opts: tm.Options{RetryFor: all}, err: &rm.LockConflict{Holder: "tc:8091:1"}, runs: 1},
		"doubt inside":          {err: errors.Join(conflict, tm.ErrOutcomeUnknown), runs: 1},
		"rollback unanswered":   {err: conflict, set: func(r *recorder) { r.endErr = &tm.Unavailable{} }, runs: 1},
		"rollback failed":       {err: conflict, set: func(r *recorder) { r.rollback = protocol.StatusRollbackFailed }, runs: 1},
		"commit unanswered":     {opts: tm.Options{RetryFor: all}, set: func(r *recorder) { r.endErr = &tm.Unavailable{} }, runs: 1},
		"commit refused":        {opts: tm.Options{RetryFor: all}, set: func(r *recorder) { r.commit = protocol.StatusRollbacked }, runs: 3},
	} {
		t.Run(name, func(t *testing.T) {
			r := newRecorder()
			if c.set != nil {
				c.set(r)
			}
			c.opts.Retries = 2
			c.opts.RetryDelay = 1
			_ = tm.New(r).Run(t.Context(), c.opts, func(context.Context) error { return c.err })
			require.Equal(t, c.runs, r.begun)
		})
	}
}

func TestRetriesBackOffUntilTheContextEnds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := tm.New(newRecorder())
		opts := tm.Options{Retries: 1000}
		runs := 0
		fail := func(context.Context) error { runs++; return &rm.LockConflict{} }
		require.Error(t, m.Run(xid.NewContext(t.Context(), "tc:8091:7"), opts, fail))
		require.Equal(t, 1, runs, "a Run that joins does not retry")
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		err := m.Run(ctx, opts, fail)
		require.ErrorIs(t, err, tm.ErrLockConflict)
		require.ErrorIs(t, err, context.DeadlineExceeded)
		require.InDelta(t, 7, runs, 1)
	})
}

// statusReporter is a recorder whose replies to status queries come from a function.
type statusReporter struct {
	*recorder
	status func() protocol.GlobalStatus
}

func (r statusReporter) Status(context.Context, string) (protocol.GlobalStatus, error) {
	return r.status(), nil
}

func TestARetryWaitsUntilEveryBranchIsRolledBack(t *testing.T) {
	conflict := &rm.LockConflict{}
	rules := []tm.ErrorRule{tm.Is(tm.ErrLockConflict), tm.Is(tm.ErrRolledBack)}
	for name, c := range map[string]struct {
		retries int
		err     error
		end     protocol.GlobalStatus
		runs    int
		want    error
	}{
		"undone late":         {1, conflict, protocol.StatusRollbacked, 2, nil},
		"a refused commit":    {1, nil, protocol.StatusTimeoutRollbacked, 2, nil},
		"the undo fails":      {1, conflict, protocol.StatusRollbackFailed, 1, tm.ErrHeuristic},
		"the undo never ends": {1, conflict, protocol.StatusRollbackRetrying, 1, tm.ErrLockConflict},
		"the caller retries":  {0, conflict, protocol.StatusRollbacked, 1, tm.ErrLockConflict},
	} {
		synctest.Test(t, func(t *testing.T) {
			r := newRecorder()
			undone := time.Now().Add(time.Second)
			r.rollback = protocol.StatusRollbackRetrying
			r.commit = protocol.StatusTimeoutRollbacking
			m := tm.New(statusReporter{r, func() protocol.GlobalStatus {
				if time.Now().Before(undone) {
					return protocol.StatusRollbackRetrying
				}
				return c.end
			}})
			err := m.Run(t.Context(), tm.Options{Retries: c.retries, RetryFor: rules}, func(context.Context) error {
				if r.begun == 1 {
					return c.err
				}
				require.False(t, time.Now().Before(undone), name)
				r.commit = protocol.StatusCommitted
				return nil
			})
			require.ErrorIs(t, err, c.want, name)
			require.Equal(t, c.runs, r.begun, name)
			require.False(t, time.Now().Before(undone), name)
		})
	}
}
