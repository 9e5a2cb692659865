package saga_test

import (
	"context"
	"log/slog"
	"path/filepath"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/saga"
	"github.com/qiao-tx/qiao/saga/machine"
	"github.com/qiao-tx/qiao/saga/sagalog"
)

const outerOfOne = `{"Name": "outer", "StartState": "In", "Version": "1", "States": {
  "In": {"Type": "SubStateMachine", "StateMachineName": "one", "CompensateState": "Undo"},
  "Undo": {"Type": "CompensateSubMachine"}}}`

// A recovered saga in code gets its full timeout again. Until that timeout expires, no other engine may take the saga
// over, even if its coordinator requests that.
func TestARecoveredSagaIsNotTakenFromItsEngine(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := sagalog.NewMemory()
		release := make(chan struct{})
		undone := 0
		open := func(do func(context.Context) (string, error)) (*saga.Engine, *saga.Flow[string, string]) {
			e, err := saga.Open(t.Context(), saga.Config{Store: store, Timeout: time.Hour, Logger: slog.New(slog.DiscardHandler)})
			require.NoError(t, err)
			flow := saga.Code("pay", "1", func(c *saga.Context, _ string) (string, error) {
				return saga.Step(c, "charge", do, func(context.Context, string) error { undone++; return nil })
			})
			require.NoError(t, e.Register(t.Context(), flow))
			return e, flow
		}
		dying, flow := open(func(ctx context.Context) (string, error) { <-ctx.Done(); return "", ctx.Err() })
		run, err := flow.Start(t.Context(), dying, "", saga.StartOptions{})
		require.NoError(t, err)
		now, cancel := context.WithCancel(t.Context())
		cancel()
		require.Error(t, dying.Close(now))
		time.Sleep(50 * time.Minute)
		e, _ := open(func(context.Context) (string, error) { <-release; return "", nil })
		_, err = e.Recover(t.Context())
		require.NoError(t, err)
		time.Sleep(20 * time.Minute)
		other, _ := open(func(context.Context) (string, error) { return "", nil })
		_, err = other.Compensate(t.Context(), run.ID, nil)
		assert.ErrorIs(t, err, saga.ErrRunning)
		close(release)
		_, err = e.Wait(t.Context(), run.ID)
		assert.NoError(t, err)
		assert.Zero(t, undone)
		require.NoError(t, e.Close(t.Context()))
		require.NoError(t, other.Close(t.Context()))
	})
}

// A nested machine that was interrupted by a failure of the log has not failed. Both it and the outer machine must
// continue when the log works again.
func TestAFailureOfTheLogFailsNoState(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := &broken{Store: sagalog.NewMemory()}
		e := openEngine(t, saga.Config{Store: store, Timeout: time.Minute, Logger: slog.New(slog.DiscardHandler)})
		fail := sync.OnceFunc(func() { store.set(true) })
		require.NoError(t, e.Func("s", "do", func() { fail() }))
		require.NoError(t, e.Func("s", "undo", func() {}))
		define(t, e, oneStep, outerOfOne)
		_, err := e.Recover(t.Context())
		require.NoError(t, err)
		run, err := e.StartAsync(t.Context(), "outer", nil, saga.StartOptions{})
		require.NoError(t, err)
		time.Sleep(90 * time.Second)
		store.set(false)
		time.Sleep(time.Hour)
		s, err := e.Get(t.Context(), run.ID)
		require.NoError(t, err)
		assert.False(t, s.Running)
		assert.Equal(t, machine.Succeeded, s.Status, states(s))
	})
}

// Like the outer machine, an interrupted nested machine must wait for a process that has its functions.
func TestARunningMachineWaitsForItsFunctions(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := sagalog.NewMemory()
		open := func(do func(context.Context)) *saga.Engine {
			e, err := saga.Open(t.Context(), saga.Config{Store: store, Logger: slog.New(slog.DiscardHandler)})
			require.NoError(t, err)
			if do != nil {
				require.NoError(t, e.Func("s", "do", do))
				require.NoError(t, e.Func("s", "undo", func() {}))
			}
			define(t, e, oneStep, outerOfOne)
			return e
		}
		dying := open(func(ctx context.Context) { <-ctx.Done() })
		run, err := dying.StartAsync(t.Context(), "outer", nil, saga.StartOptions{})
		require.NoError(t, err)
		synctest.Wait()
		now, cancel := context.WithCancel(t.Context())
		cancel()
		require.Error(t, dying.Close(now))
		e := open(nil)
		_, err = e.Recover(t.Context())
		assert.ErrorIs(t, err, saga.ErrNoService)
		require.NoError(t, e.Close(t.Context()))
		e = open(func(context.Context) {})
		_, err = e.Recover(t.Context())
		require.NoError(t, err)
		s, err := e.Get(t.Context(), run.ID)
		require.NoError(t, err)
		assert.Equal(t, machine.Succeeded, s.Status, states(s))
		require.NoError(t, e.Close(t.Context()))
	})
}

// Once another engine has taken over a saga, the first engine must begin no further step, not even in a nested saga.
func TestASagaInASagaIsTakenUp(t *testing.T) {
	for name, store := range stores(t) {
		t.Run(name, func(t *testing.T) {
			second := 0
			open := func(do func()) (*saga.Engine, *saga.Flow[string, string]) {
				e := openEngine(t, saga.Config{Store: store, Logger: slog.New(slog.DiscardHandler)})
				inner := saga.Code("inner", "1", func(c *saga.Context, _ string) (string, error) {
					if _, err := saga.Step(c, "first", func(context.Context) (string, error) { do(); return "", nil }, nil); err != nil {
						return "", err
					}
					return saga.Step(c, "second", func(context.Context) (string, error) { second++; return "", nil }, nil)
				})
				flow := saga.Code("outer", "1", func(c *saga.Context, in string) (string, error) { return inner.Call(c, in) })
				require.NoError(t, e.Register(t.Context(), inner, flow))
				return e, flow
			}
			entered := make(chan struct{})
			release := make(chan struct{})
			slow, flow := open(func() { close(entered); <-release })
			run, err := flow.Start(t.Context(), slow, "", saga.StartOptions{})
			require.NoError(t, err)
			<-entered
			e, _ := open(func() {})
			_, err = e.Recover(t.Context())
			require.NoError(t, err)
			_, err = e.Wait(t.Context(), run.ID)
			require.NoError(t, err)
			close(release)
			_, err = run.Wait(t.Context())
			assert.ErrorIs(t, err, sagalog.ErrTaken)
			assert.Equal(t, 1, second)
		})
	}
}

// Recover reports the sagas that it cannot read, and continues the other sagas.
func TestAnUnreadableSaga(t *testing.T) {
	db, err := openDB(filepath.Join(t.TempDir(), "saga.db"))
	require.NoError(t, err)
	defer func() { require.NoError(t, db.Close()) }()
	open := func(do func(context.Context)) (*saga.Engine, *sagalog.SQL) {
		store, err := openStore(t, db)
		require.NoError(t, err)
		e, err := saga.Open(t.Context(), saga.Config{Store: store, Logger: slog.New(slog.DiscardHandler)})
		require.NoError(t, err)
		require.NoError(t, e.Func("s", "do", do))
		require.NoError(t, e.Func("s", "undo", func() {}))
		define(t, e, oneStep)
		return e, store
	}
	dying, store := open(func(ctx context.Context) { <-ctx.Done() })
	var runs []*saga.Run
	for range 3 {
		run, err := dying.StartAsync(t.Context(), "one", map[string]any{"x": 1}, saga.StartOptions{})
		require.NoError(t, err)
		runs = append(runs, run)
	}
	now, cancel := context.WithCancel(t.Context())
	cancel()
	require.Error(t, dying.Close(now))
	require.NoError(t, store.Close())
	for n, statement := range []string{"UPDATE seata_state_machine_inst SET start_params = '{' WHERE id = ?", "UPDATE seata_state_inst SET input_params = '{' WHERE machine_inst_id = ?"} {
		_, err = db.ExecContext(t.Context(), statement, runs[n].ID)
		require.NoError(t, err)
	}
	e, store := open(func(context.Context) {})
	n, err := e.Recover(t.Context())
	assert.Equal(t, 3, n)
	assert.ErrorContains(t, err, runs[0].ID)
	assert.ErrorContains(t, err, runs[1].ID)
	s, err := e.Get(t.Context(), runs[2].ID)
	require.NoError(t, err)
	assert.Equal(t, machine.Succeeded, s.Status, states(s))
	require.NoError(t, e.Close(t.Context()))
	require.NoError(t, store.Close())
}

// An engine may be presumed dead, for example after a long pause of its process. When it returns, it must run new sagas
// again, and also its old sagas that no other engine could run. It must stop the sagas that another engine has taken
// over.
func TestAnEngineThatWasTakenForDead(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		db, err := openDB(filepath.Join(t.TempDir(), "saga.db"))
		require.NoError(t, err)
		defer func() { require.NoError(t, db.Close()) }()
		open := func(node string, do func(context.Context)) (*saga.Engine, *sagalog.SQL) {
			store, err := sagalog.OpenSQL(t.Context(), sagalog.Config{DB: db, Node: node})
			require.NoError(t, err)
			e, err := saga.Open(t.Context(), saga.Config{Store: store, Logger: slog.New(slog.DiscardHandler)})
			require.NoError(t, err)
			require.NoError(t, e.Func("s", "do", do))
			require.NoError(t, e.Func("s", "undo", func() {}))
			define(t, e, oneStep)
			_, err = e.Recover(t.Context())
			require.NoError(t, err)
			return e, store
		}
		stuck := true
		e, store := open("a", func(ctx context.Context) {
			if stuck {
				<-ctx.Done()
			}
		})
		asleep := saga.Code("sleep", "1", func(c *saga.Context, _ string) (string, error) {
			c.Sleep(10 * time.Minute)
			return "awake", nil
		})
		release := make(chan struct{})
		deaf := saga.Code("deaf", "1", func(c *saga.Context, _ string) (string, error) {
			return saga.Step(c, "wait", func(context.Context) (string, error) { <-release; return "done", nil }, nil)
		})
		require.NoError(t, e.Register(t.Context(), asleep, deaf))
		own, err := asleep.Start(t.Context(), e, "", saga.StartOptions{})
		require.NoError(t, err)
		hung, err := deaf.Start(t.Context(), e, "", saga.StartOptions{})
		require.NoError(t, err)
		taken, err := e.StartAsync(t.Context(), "one", nil, saga.StartOptions{})
		require.NoError(t, err)
		synctest.Wait()
		stuck = false
		_, err = db.ExecContext(t.Context(), "CREATE TRIGGER paused BEFORE UPDATE OF alive_until ON qiao_saga_node WHEN NEW.node = 'a' AND NEW.alive_until > 0 "+
			"BEGIN SELECT RAISE(ABORT, 'paused'); END")
		require.NoError(t, err)
		other, living := open("b", func(context.Context) {})
		_, err = taken.Wait(t.Context())
		require.ErrorIs(t, err, sagalog.ErrFenced)
		_, err = e.StartAsync(t.Context(), "one", nil, saga.StartOptions{})
		require.ErrorIs(t, err, sagalog.ErrFenced)
		_, err = db.ExecContext(t.Context(), "DROP TRIGGER paused")
		require.NoError(t, err)
		time.Sleep(time.Minute)
		s, err := e.Start(t.Context(), "one", nil, saga.StartOptions{})
		require.NoError(t, err)
		assert.Equal(t, machine.Succeeded, s.Status)
		s, err = other.Get(t.Context(), taken.ID)
		require.NoError(t, err)
		assert.Equal(t, machine.Succeeded, s.Status)
		assert.Equal(t, "awake", resultOf(t, asleep, e, own.ID))
		close(release)
		time.Sleep(time.Minute)
		assert.Equal(t, "done", resultOf(t, deaf, e, hung.ID))
		for _, e := range []*saga.Engine{e, other} {
			require.NoError(t, e.Close(t.Context()))
		}
		for _, s := range []*sagalog.SQL{store, living} {
			require.NoError(t, s.Close())
		}
	})
}

func resultOf(t *testing.T, flow *saga.Flow[string, string], e *saga.Engine, id string) string {
	t.Helper()
	out, err := flow.Result(t.Context(), e, id)
	require.NoError(t, err)
	return out
}

// slow is a Store that calls the hook until at the start of one Load. before is the number of earlier Loads to let
// through.
type slow struct {
	sagalog.Store
	before atomic.Int64
	until  func()
}

func (s *slow) Load(ctx context.Context, id string) (*machine.Log, error) {
	if s.before.Add(-1) == -1 {
		s.until()
	}
	return s.Store.Load(ctx, id)
}

// A request for a saga can arrive just as Recover reaches that saga, for example from a coordinator that sees the
// engine again. The saga then seems to be running, but Recover must come back to it later.
func TestRecoverComesBackToWhatSomebodyAskedFor(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := &slow{Store: sagalog.NewMemory()}
		open := func(do func(context.Context)) *saga.Engine {
			e := openEngine(t, saga.Config{Store: store, Logger: quiet()})
			require.NoError(t, e.Func("s", "do", do))
			require.NoError(t, e.Func("s", "undo", func() {}))
			define(t, e, oneStep)
			return e
		}
		dying := open(func(ctx context.Context) { <-ctx.Done() })
		run, err := dying.StartAsync(t.Context(), "one", nil, saga.StartOptions{})
		require.NoError(t, err)
		now, cancel := context.WithCancel(t.Context())
		cancel()
		require.Error(t, dying.Close(now))

		e := open(func(context.Context) {})
		store.before.Store(1) // the first Load only finds out the kind of the saga
		store.until = func() {
			_, err := e.Recover(t.Context())
			assert.NoError(t, err)
		}
		_, err = e.Compensate(t.Context(), run.ID, nil)
		require.ErrorIs(t, err, saga.ErrRunning)
		require.Eventually(t, func() bool {
			s, err := e.Get(t.Context(), run.ID)
			require.NoError(t, err)
			return !s.Running && s.Status == machine.Succeeded
		}, time.Hour, time.Second)
	})
}
