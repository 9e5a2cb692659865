package saga_test

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/ext"
	"github.com/qiao-tx/qiao/saga"
	"github.com/qiao-tx/qiao/saga/machine"
	"github.com/qiao-tx/qiao/saga/sagalog"
)

func TestAnotherReplicaReportsAnEndAfterAnOutage(t *testing.T) {
	for engine := range starts {
		synctest.Test(t, func(t *testing.T) {
			f := newFleet(t)
			f.away.Store(true)
			f.during = func(name string) error {
				if name == "recall" {
					return errors.New("it has left")
				}
				return nil
			}
			a := f.open("a")
			succeeded := a.start(engine)
			notUndone := a.start(engine)
			synctest.Wait()
			for range 3 {
				_, err := anyOutcome(a.Compensate(t.Context(), notUndone, nil))
				require.NoError(t, err)
			}
			a.kill()
			b := f.open("b")
			time.Sleep(10 * time.Minute)
			purged, err := b.store.Purge(t.Context(), time.Now().Add(-5*time.Minute))
			require.NoError(t, err)
			assert.Zero(t, purged, "the coordinator would take it for one that never began")
			backlog, err := b.store.Backlog(t.Context())
			require.NoError(t, err)
			assert.Equal(t, 2, backlog.Unreported)
			assert.Equal(t, 2, f.ownerRows(), "one notice for each saga")
			assert.Less(t, b.logged.count("\n"), 12)

			f.away.Store(false)
			time.Sleep(7 * time.Second)
			assert.Equal(t, protocol.StatusCommitted, f.status(succeeded), engine)
			assert.Equal(t, protocol.StatusRollbackRetrying, f.status(notUndone), engine)
			assert.Zero(t, f.ownerRows())
		})
	}
}

func TestEndsWithoutANoticeAreReportedFromMemory(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFleet(t)
		f.away.Store(true)
		e := openEngine(t, saga.Config{Store: sagalog.NewMemory(), Coordinator: &replica{f: f}, Logger: quiet(), NoBranches: true})
		require.NoError(t, e.Func("s", "do", func() {}))
		require.NoError(t, e.Func("s", "undo", func() {}))
		define(t, e, oneStep)
		s, err := e.Start(t.Context(), "one", nil, saga.StartOptions{BusinessKey: "k"})
		require.NoError(t, err)
		_, err = e.Start(t.Context(), "one", nil, saga.StartOptions{BusinessKey: "k"})
		require.ErrorIs(t, err, sagalog.ErrExists)
		time.Sleep(time.Minute)
		f.away.Store(false)
		time.Sleep(6 * time.Second)
		assert.Equal(t, protocol.StatusCommitted, f.status(s.ID))
		assert.Equal(t, protocol.StatusFinished, f.status("tc:8091:2"))
	})
}

// If a continued saga is still running when the commit request ends, the error must be ErrRunning. Otherwise the
// metrics of the replica and of the coordinator would count the saga as failing.
func TestAContinuedSagaThatOutlastsItsRequest(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFleet(t)
		f.during = func(string) error { return errors.New("out of order") }
		a := f.open("a")
		id := a.start("machine")
		synctest.Wait()
		time.Sleep(time.Second)
		f.during = func(string) error { time.Sleep(2 * time.Minute); return nil }
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		status, err := a.commit(ctx, id)
		assert.Equal(t, protocol.BranchPhaseTwoCommitFailedRetryable, status)
		assert.ErrorIs(t, err, saga.ErrRunning)
		for _, advances := range []bool{false, true} { // first during the retry of the failed step, then during the next step
			report, err := a.phaseTwo.(ext.Responder).Inquire(t.Context(), id)
			require.NoError(t, err)
			assert.Equal(t, ext.Report{Busy: true, Advances: advances}, report)
			time.Sleep(2 * time.Minute)
		}
		s, err := a.Wait(t.Context(), id)
		require.NoError(t, err)
		assert.Equal(t, machine.Succeeded, s.Status)
	})
}

func TestStartReturnsWithItsContextWhileTheLogStalls(t *testing.T) {
	for engine, start := range starts {
		synctest.Test(t, func(t *testing.T) {
			f := newFleet(t)
			a := f.open("a")
			stall, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
			defer cancel()
			a.tap.watch(func(statement string) {
				if statement == "COMMIT" {
					<-stall.Done()
				}
			})
			// The first start is in the stalled transaction, and the second waits behind it.
			for i, want := range []error{sagalog.ErrUnanswered, sagalog.ErrNotWritten} {
				ctx, cancel := context.WithTimeout(t.Context(), 2*time.Second)
				began := time.Now()
				_, err := start(ctx, a, saga.StartOptions{BusinessKey: string(rune('a' + i))})
				cancel()
				assert.ErrorIs(t, err, want, engine)
				assert.ErrorIs(t, err, context.DeadlineExceeded, engine)
				assert.Less(t, time.Since(began), 2500*time.Millisecond, engine)
			}
			time.Sleep(3 * time.Minute)
			assert.Equal(t, []string{"charge", "ship"}, f.called(), engine)
			assert.Positive(t, a.logged.count("the log does not answer"), engine)
			f.mu.Lock()
			defer f.mu.Unlock()
			assert.Len(t, f.reported, 2, "no transaction stays open")
		})
	}
}
