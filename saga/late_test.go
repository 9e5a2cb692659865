package saga_test

import (
	"context"
	"errors"
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/rm"
	"github.com/qiao-tx/qiao/saga"
	"github.com/qiao-tx/qiao/saga/machine"
	"github.com/qiao-tx/qiao/saga/sagalog"
)

// absent is a fake coordinator that never learns of a saga's end. Tests send phase-two requests through its field
// orders.
type absent struct {
	saga.Coordinator
	orders rm.Resource
}

func (d *absent) Identity() (application, group string) { return "shop", "default" }

func (d *absent) RegisterResource(_ context.Context, r rm.Resource) error {
	d.orders = r
	return nil
}

func (d *absent) Begin(context.Context, string, time.Duration) (string, error) { return "tc:1:7", nil }

func (d *absent) RegisterBranch(context.Context, rm.Registration) (int64, error) {
	return 0, &rm.Unavailable{Op: "register branch", Cause: errors.New("the coordinator is away")}
}

func (d *absent) ReportBranch(context.Context, rm.Report) error {
	return errors.New("the coordinator is away")
}

func (d *absent) Report(context.Context, string, protocol.GlobalStatus) (protocol.GlobalStatus, error) {
	return 0, errors.New("the coordinator is away")
}

// A saga continues while the coordinator is unreachable. The coordinator then misses the saga's success, and requests a
// rollback at the timeout. The saga must not be undone, because its caller has been told that it succeeded.
func TestASagaThatHasSucceededOutlivesItsTime(t *testing.T) {
	for name, start := range map[string]func(e *saga.Engine, undo func() error) (*saga.Saga, error){
		"states": func(e *saga.Engine, undo func() error) (*saga.Saga, error) {
			require.NoError(t, e.Func("s", "do", func() {}))
			require.NoError(t, e.Func("s", "undo", undo))
			define(t, e, oneStep)
			return e.Start(t.Context(), "one", map[string]any{"x": 1}, saga.StartOptions{})
		},
		"code": func(e *saga.Engine, undo func() error) (*saga.Saga, error) {
			flow := saga.Code("pay", "1", func(c *saga.Context, _ string) (string, error) {
				return saga.Step(c, "charge", func(context.Context) (string, error) { return "", nil }, func(context.Context, string) error { return undo() })
			})
			require.NoError(t, e.Register(t.Context(), flow))
			run, err := flow.Start(t.Context(), e, "", saga.StartOptions{})
			require.NoError(t, err)
			return e.Wait(t.Context(), run.ID)
		},
	} {
		t.Run(name, func(t *testing.T) {
			tc := new(absent)
			e := openEngine(t, saga.Config{Store: sagalog.NewMemory(), Coordinator: tc, Logger: slog.New(slog.DiscardHandler)})
			undone := 0
			s, err := start(e, func() error { undone++; return nil })
			require.NoError(t, err)
			require.EqualValues(t, "SU", s.Status)
			order := rm.Branch{XID: s.ID, ID: -1, Type: protocol.TypeSaga, ApplicationData: protocol.StatusTimeoutRollbacking.String()}
			status, err := tc.orders.Rollback(t.Context(), order)
			require.NoError(t, err)
			require.Equal(t, protocol.BranchPhaseTwoCommitFailedRetryable, status)
			require.Zero(t, undone)
			status, err = tc.orders.Commit(t.Context(), order)
			require.NoError(t, err)
			require.Equal(t, protocol.BranchPhaseTwoCommitted, status)

			order.ApplicationData = protocol.StatusRollbacking.String() // an explicit rollback, not a timeout
			status, err = tc.orders.Rollback(t.Context(), order)
			require.NoError(t, err)
			require.Equal(t, protocol.BranchPhaseTwoRollbacked, status)
			require.Equal(t, 1, undone)
		})
	}
}

// slowAbsent is like absent, but each request to it takes some time.
type slowAbsent struct{ absent }

func (d *slowAbsent) RegisterBranch(ctx context.Context, r rm.Registration) (int64, error) {
	time.Sleep(15 * time.Second)
	return d.absent.RegisterBranch(ctx, r)
}

func (d *slowAbsent) ReportBranch(context.Context, rm.Report) error {
	time.Sleep(15 * time.Second)
	return &rm.Unavailable{Op: "report branch", Cause: errors.New("the coordinator is away")}
}

// An unreachable coordinator must not use up a saga's timeout, however many steps the saga has.
func TestNoCoordinatorTakesNoTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		e := openEngine(t, saga.Config{Store: sagalog.NewMemory(), Coordinator: new(slowAbsent), Logger: slog.New(slog.DiscardHandler)})
		const steps = 200
		flow := saga.Code("many", "1", func(c *saga.Context, _ string) (string, error) {
			for range steps {
				if _, err := saga.Step(c, "step", func(context.Context) (string, error) { return "", nil },
					func(context.Context, string) error { return nil }); err != nil {
					return "", err
				}
			}
			return "", errors.New("no")
		})
		require.NoError(t, e.Register(t.Context(), flow))
		run, err := flow.Start(t.Context(), e, "", saga.StartOptions{})
		require.NoError(t, err)
		s, err := e.Wait(t.Context(), run.ID)
		require.NoError(t, err)
		assert.Equal(t, "no", s.Failure.Message)
		assert.Equal(t, machine.Succeeded, s.Compensation)
		assert.Len(t, s.States, 2*steps)
	})
}

func TestTheReasonNamesTheStateThatIsNotUndone(t *testing.T) {
	tc := new(absent)
	e := openEngine(t, saga.Config{Store: sagalog.NewMemory(), Coordinator: tc, Logger: slog.New(slog.DiscardHandler)})
	require.NoError(t, e.Func("s", "do", func() {}))
	require.NoError(t, e.Func("s", "undo", func() error { return errors.New("no money") }))
	define(t, e, oneStep)
	s, err := e.Start(t.Context(), "one", map[string]any{"x": 1}, saga.StartOptions{})
	require.NoError(t, err)
	_, err = tc.orders.Rollback(t.Context(), rm.Branch{XID: s.ID, ID: -1, Type: protocol.TypeSaga})
	require.ErrorContains(t, err, "A could not be undone: no money")
}

// A saga with an unknown status and nothing to undo must be reported as rolled back. Otherwise the coordinator would
// repeat its rollback request for ever.
func TestASagaInDoubtWithNothingToUndoIsRolledBack(t *testing.T) {
	tc := new(absent)
	e := openEngine(t, saga.Config{Store: sagalog.NewMemory(), Coordinator: tc, Logger: quiet()})
	require.NoError(t, e.Func("s", "look", func() bool { return false }))
	define(t, e, `{"Name": "look", "StartState": "A", "States": {
	  "A": {"Type": "ServiceTask", "ServiceName": "s", "ServiceMethod": "look", "Status": {"#root == false": "UN"}}}}`)
	s, err := anyOutcome(e.Start(t.Context(), "look", nil, saga.StartOptions{}))
	require.NoError(t, err)
	require.EqualValues(t, "UN", s.Status)
	status, err := tc.orders.Rollback(t.Context(), rm.Branch{XID: s.ID, ID: protocol.WholeSaga, Type: protocol.TypeSaga})
	require.NoError(t, err)
	require.Equal(t, protocol.BranchPhaseTwoRollbacked, status)
}
