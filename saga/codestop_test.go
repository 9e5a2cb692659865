package saga_test

import (
	"context"
	"errors"
	"sync/atomic"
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

// refusing is a Store that permanently fails the batches that its function refuses selects, as if the engine had lost
// its sagas.
type refusing struct {
	sagalog.Store
	refuses func(*machine.Batch) bool
}

func (s refusing) Write(ctx context.Context, b *machine.Batch) error {
	if s.refuses(b) {
		return sagalog.ErrTaken
	}
	return s.Store.Write(ctx, b)
}

// The coordinator forgets a transaction once it is told that the saga has ended. So the engine must report an end only
// if that end is in the log.
func TestAnOrderWhoseRunStopsIsNotReportedAsDone(t *testing.T) {
	// Each saga halts, because its only step fails on the first call.
	engines := map[string]func(t *testing.T, e *saga.Engine, do func() error) (id string){
		"states": func(t *testing.T, e *saga.Engine, do func() error) string {
			require.NoError(t, e.Func("s", "do", func(int) error { return do() }))
			require.NoError(t, e.Func("s", "undo", func() {}))
			define(t, e, oneStep)
			s, err := anyOutcome(e.Start(t.Context(), "one", map[string]any{"x": 1}, saga.StartOptions{}))
			require.NoError(t, err)
			return s.ID
		},
		"code": func(t *testing.T, e *saga.Engine, do func() error) string {
			flow := saga.Code("pay", "1", func(c *saga.Context, _ int) (int, error) {
				_, err := saga.Step(c, "charge", func(context.Context) (int, error) { return 1, do() }, func(context.Context, int) error { return nil })
				return 0, saga.Halt(err)
			})
			require.NoError(t, e.Register(t.Context(), flow))
			_, err := flow.Run(t.Context(), e, 0, saga.StartOptions{})
			var failed *saga.FailedError
			require.ErrorAs(t, err, &failed)
			return failed.Saga.ID
		},
	}
	stops := map[string]func(*machine.Batch) bool{
		"at the end of a step": func(b *machine.Batch) bool { return len(b.Done) > 0 },
		"at its end":           func(b *machine.Batch) bool { return b.Finish != nil },
	}
	orders := map[protocol.BranchStatus]func(rm.Resource, context.Context, rm.Branch) (protocol.BranchStatus, error){
		protocol.BranchPhaseTwoCommitFailedRetryable:   rm.Resource.Commit,
		protocol.BranchPhaseTwoRollbackFailedRetryable: rm.Resource.Rollback,
	}
	for engine, halt := range engines {
		for where, stop := range stops {
			for want, order := range orders {
				t.Run(engine+"/"+where+"/"+want.String(), func(t *testing.T) {
					var ordered atomic.Bool
					tc := new(absent)
					store := refusing{sagalog.NewMemory(), func(b *machine.Batch) bool { return ordered.Load() && stop(b) }}
					e := openEngine(t, saga.Config{Store: store, Coordinator: tc, Logger: quiet()})
					id := halt(t, e, func() error {
						if !ordered.Load() {
							return errors.New("busy")
						}
						return nil
					})
					ordered.Store(true)
					status, err := order(tc.orders, t.Context(), rm.Branch{XID: id, ID: protocol.WholeSaga, Type: protocol.TypeSaga})
					assert.Equal(t, want, status)
					assert.ErrorIs(t, err, sagalog.ErrTaken)
				})
			}
		}
	}
}

func TestAnUndoThatStopsHasNotSucceeded(t *testing.T) {
	store := refusing{sagalog.NewMemory(), func(b *machine.Batch) bool { return len(b.Begun) > 0 && b.Begun[0].IsCompensation() }}
	e := openEngine(t, saga.Config{Store: store, Logger: quiet()})
	flow := saga.Code("pay", "1", func(c *saga.Context, _ int) (int, error) {
		return saga.Step(c, "charge", func(context.Context) (int, error) { return 1, nil }, func(context.Context, int) error { return nil })
	})
	require.NoError(t, e.Register(t.Context(), flow))
	s, err := flow.Start(t.Context(), e, 0, saga.StartOptions{})
	require.NoError(t, err)
	_, err = s.Wait(t.Context())
	require.NoError(t, err)
	got, err := e.Compensate(t.Context(), s.ID, nil)
	require.ErrorIs(t, err, sagalog.ErrTaken)
	assert.Equal(t, machine.Running, got.Compensation)
}

// besideAWait returns a saga that runs a step while a nested saga waits for a signal that never arrives.
func besideAWait(t *testing.T, e *saga.Engine, do func(context.Context) (int, error)) *saga.Flow[int, int] {
	inner := saga.Code("inner", "1", func(c *saga.Context, _ int) (int, error) { return saga.Await[int](c, "never", 0) })
	outer := saga.Code("outer", "1", func(c *saga.Context, _ int) (int, error) {
		g := c.Group()
		g.Go(func(c *saga.Context) error { _, err := inner.Call(c, 0); return err })
		g.Go(func(c *saga.Context) error { _, err := saga.Step(c, "pay", do, nil); return err })
		return 0, g.Wait()
	})
	require.NoError(t, e.Register(t.Context(), inner, outer))
	return outer
}

func TestARunThatStopsDoesNotWaitForItsNestedSaga(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := refusing{sagalog.NewMemory(), func(b *machine.Batch) bool { return len(b.Done) > 0 && b.Done[0].Name == "pay" }}
		e := openEngine(t, saga.Config{Store: store, Logger: quiet()})
		began := time.Now()
		_, err := besideAWait(t, e, func(context.Context) (int, error) { return 1, nil }).Run(t.Context(), e, 0, saga.StartOptions{})
		require.ErrorIs(t, err, sagalog.ErrTaken)
		assert.Less(t, time.Since(began), time.Minute, "on the test's own clock; the saga's time-out is longer")
	})
}

func TestCloseWaitsForAStepBesideANestedSagaThatIsParked(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := sagalog.NewMemory()
		e := openEngine(t, saga.Config{Store: store, Logger: quiet()})
		s, err := besideAWait(t, e, func(ctx context.Context) (int, error) {
			time.Sleep(time.Second)
			return 1, ctx.Err()
		}).Start(t.Context(), e, 0, saga.StartOptions{})
		require.NoError(t, err)
		synctest.Wait()
		require.NoError(t, e.Close(t.Context()))
		log, err := store.Load(t.Context(), s.ID)
		require.NoError(t, err)
		statuses := map[string]machine.Status{}
		for _, row := range log.Rows {
			statuses[row.Name] = row.Status
		}
		assert.Equal(t, map[string]machine.Status{"inner@1": machine.Running, "pay": machine.Succeeded}, statuses)
	})
}

// hanging is a Store whose database never responds to the query for signals.
type hanging struct{ sagalog.Store }

func (hanging) Signals(ctx context.Context, _ []string) ([]*machine.Row, error) {
	<-ctx.Done()
	return nil, ctx.Err()
}

func TestCloseEndsTheSearchForSignals(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		e := openEngine(t, saga.Config{Store: hanging{sagalog.NewMemory()}, Logger: quiet()})
		require.NoError(t, e.Register(t.Context(), saga.Code("order", "1", func(*saga.Context, int) (int, error) { return 0, nil })))
		time.Sleep(time.Minute)
		require.NoError(t, e.Close(t.Context()))
	})
}
