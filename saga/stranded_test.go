package saga_test

import (
	"context"
	"errors"
	"log/slog"
	"path/filepath"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/saga"
	"github.com/qiao-tx/qiao/saga/machine"
	"github.com/qiao-tx/qiao/saga/sagalog"
)

// broken is a store that fails while it is down. Its Interrupted method calls the hook read before it returns.
type broken struct {
	sagalog.Store
	mu sync.Mutex
	// While down is set, all operations fail. If breaks is set, the store goes down right after its next write.
	down, breaks bool
	read         func()
}

var errDown = errors.New("the database is away")

func (s *broken) set(down bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.down = down
}

func (s *broken) err() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.down {
		return errDown
	}
	return nil
}

func (s *broken) Write(ctx context.Context, b *machine.Batch) error {
	if err := s.err(); err != nil {
		return err
	}
	err := s.Store.Write(ctx, b)
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.breaks {
		s.down, s.breaks = true, false
		return errDown
	}
	return err
}

func (s *broken) Load(ctx context.Context, id string) (*machine.Log, error) {
	if err := s.err(); err != nil {
		return nil, err
	}
	return s.Store.Load(ctx, id)
}

func (s *broken) Interrupted(ctx context.Context) ([]*machine.Log, error) {
	if err := s.err(); err != nil {
		return nil, err
	}
	logs, err := s.Store.Interrupted(ctx)
	if s.read != nil {
		s.read()
	}
	return logs, err
}

// If the log fails for longer than a saga's timeout, the engine has to give the saga up. That saga must continue when
// the log works again, and so must the sagas that Recover could not read.
func TestALongFailureOfTheLogStrandsNoSaga(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		memory := sagalog.NewMemory()
		store := &broken{Store: memory}
		open := func(do func(context.Context)) *saga.Engine {
			e := openEngine(t, saga.Config{Store: store, Timeout: time.Minute, Logger: slog.New(slog.DiscardHandler)})
			require.NoError(t, e.Func("s", "do", do))
			require.NoError(t, e.Func("s", "undo", func() {}))
			define(t, e, oneStep)
			return e
		}
		ended := func(e *saga.Engine, id string) func() bool {
			return func() bool {
				s, err := e.Get(t.Context(), id)
				require.NoError(t, err)
				return !s.Running && s.Status == machine.Succeeded
			}
		}
		fail := sync.OnceFunc(func() { store.set(true) })
		e := open(func(context.Context) { fail() })
		_, err := e.Recover(t.Context())
		require.NoError(t, err)
		run, err := e.StartAsync(t.Context(), "one", nil, saga.StartOptions{})
		require.NoError(t, err)
		_, err = run.Wait(t.Context())
		require.ErrorIs(t, err, errDown)
		store.set(false)
		require.Eventually(t, ended(e, run.ID), time.Hour, time.Second)

		store.mu.Lock()
		store.breaks = true
		store.mu.Unlock()
		_, err = e.Compensate(t.Context(), run.ID, nil)
		require.ErrorIs(t, err, errDown)
		store.set(false)
		require.Eventually(t, func() bool {
			s, err := e.Get(t.Context(), run.ID)
			require.NoError(t, err)
			return !s.Running && s.Compensation == machine.Succeeded
		}, time.Hour, time.Second)

		dying := open(func(ctx context.Context) { <-ctx.Done() })
		run, err = dying.StartAsync(t.Context(), "one", nil, saga.StartOptions{})
		require.NoError(t, err)
		now, cancel := context.WithCancel(t.Context())
		cancel()
		require.Error(t, dying.Close(now))
		next := open(func(context.Context) {})
		store.set(true)
		_, err = next.Recover(t.Context())
		require.ErrorIs(t, err, errDown)
		store.set(false)
		require.Eventually(t, ended(next, run.ID), time.Hour, time.Second)
	})
}

// A saga that begins and ends while Recover reads the log is not run a second time.
func TestRecoverLeavesWhatHasEnded(t *testing.T) {
	for name, inner := range stores(t) {
		t.Run(name, func(t *testing.T) {
			var run *saga.Run
			entered := make(chan struct{})
			release := make(chan struct{})
			store := &broken{Store: inner, read: func() {
				close(release)
				_, err := run.Wait(t.Context())
				assert.NoError(t, err)
			}}
			e := openEngine(t, saga.Config{Store: store})
			calls := 0
			require.NoError(t, e.Func("s", "do", func() {
				calls++
				if calls == 1 {
					close(entered)
				}
				<-release
			}))
			require.NoError(t, e.Func("s", "undo", func() {}))
			define(t, e, oneStep)
			var err error
			run, err = e.StartAsync(t.Context(), "one", nil, saga.StartOptions{})
			require.NoError(t, err)
			<-entered
			_, err = e.Recover(t.Context())
			require.NoError(t, err)
			assert.Equal(t, 1, calls)
		})
	}
}

// Recover may reach a saga long after it has read the log. In the meantime, another engine may have taken the saga
// over, for example at the coordinator's request after a timeout. Recover must then leave the saga to that engine.
func TestRecoverLeavesWhatAnotherEngineHasTaken(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := &broken{Store: sagalog.NewMemory()}
		undone := 0
		entered := make(chan struct{})
		release := make(chan struct{})
		open := func(do func(context.Context)) *saga.Engine {
			e, err := saga.Open(t.Context(), saga.Config{Store: store, Logger: slog.New(slog.DiscardHandler)})
			require.NoError(t, err)
			require.NoError(t, e.Func("s", "do", do))
			require.NoError(t, e.Func("s", "undo", func() {
				undone++
				if undone == 1 {
					close(entered)
					<-release
				}
			}))
			define(t, e, oneStep)
			return e
		}
		dying := open(func(ctx context.Context) { <-ctx.Done() })
		run, err := dying.StartAsync(t.Context(), "one", nil, saga.StartOptions{})
		require.NoError(t, err)
		now, cancel := context.WithCancel(t.Context())
		cancel()
		require.Error(t, dying.Close(now))
		time.Sleep(time.Hour)

		other := open(func(context.Context) {})
		e := open(func(context.Context) {})
		var undoing sync.WaitGroup
		store.read = func() {
			undoing.Go(func() {
				s, err := other.Compensate(t.Context(), run.ID, nil)
				assert.NoError(t, err)
				assert.Equal(t, machine.Succeeded, s.Compensation)
			})
			<-entered
		}
		_, err = e.Recover(t.Context())
		require.NoError(t, err)
		close(release)
		undoing.Wait()
		assert.Equal(t, 1, undone)
		require.NoError(t, e.Close(t.Context()))
		require.NoError(t, other.Close(t.Context()))
	})
}

// During a database outage, the leases of all nodes expire. Afterwards, a live node must keep its sagas, and a node
// that has lost its sagas must not take over from other nodes.
func TestNodesAfterAFailureOfTheDatabase(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		db, err := openDB(filepath.Join(t.TempDir(), "saga.db"))
		require.NoError(t, err)
		defer func() { require.NoError(t, db.Close()) }()
		open := func(node string) *sagalog.SQL {
			s, err := sagalog.OpenSQL(t.Context(), sagalog.Config{DB: db, Node: node})
			require.NoError(t, err)
			return s
		}
		expire := func() {
			_, err := db.ExecContext(t.Context(), "UPDATE qiao_saga_node SET alive_until = 1")
			require.NoError(t, err)
		}
		a, b := open("a"), open("b")
		defer func() { require.NoError(t, b.Close()) }()
		i := &machine.Instance{ID: "i", MachineID: "m", Tenant: "t", Started: time.Now(), Updated: time.Now(), Status: machine.Running, Live: true}
		require.NoError(t, a.Write(t.Context(), &machine.Batch{Insert: i}))
		expire()
		adopted, err := b.Adopt(t.Context())
		require.NoError(t, err)
		assert.Empty(t, adopted, "a lives")

		anew := open("b")
		defer func() { require.NoError(t, anew.Close()) }()
		require.NoError(t, a.Close())
		expire()
		_, err = b.Adopt(t.Context())
		require.ErrorIs(t, err, sagalog.ErrFenced)
		adopted, err = anew.Adopt(t.Context())
		require.NoError(t, err)
		assert.Len(t, adopted, 1)
	})
}

// loner is the store of an application whose nodes never take over sagas.
type loner struct{ *sagalog.SQL }

func (loner) Adopt(context.Context) ([]*machine.Log, error) { return nil, nil }

// Several applications may share the tables. If one application is down, its sagas must wait until it returns, or until
// another process can run them.
func TestSagasThatNobodyElseCanRun(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		db, err := openDB(filepath.Join(t.TempDir(), "saga.db"))
		require.NoError(t, err)
		defer func() { require.NoError(t, db.Close()) }()
		open := func(node string) (*saga.Engine, *sagalog.SQL) {
			store, err := sagalog.OpenSQL(t.Context(), sagalog.Config{DB: db, Node: node})
			require.NoError(t, err)
			cfg := saga.Config{Store: store, Logger: slog.New(slog.DiscardHandler)}
			if node == "loner" {
				cfg.Store = loner{store}
			}
			if node == "tenant" {
				cfg.Tenant = "another"
			}
			e, err := saga.Open(t.Context(), cfg)
			require.NoError(t, err)
			return e, store
		}
		shop := func(node string, do func(context.Context)) (*saga.Engine, *sagalog.SQL) {
			e, store := open(node)
			require.NoError(t, e.Func("s", "do", do))
			require.NoError(t, e.Func("s", "undo", func() {}))
			define(t, e, oneStep, outerOfOne)
			return e, store
		}
		closed := func(e *saga.Engine, store *sagalog.SQL) {
			ctx, cancel := context.WithCancel(context.Background())
			cancel()
			_ = e.Close(ctx) // stops the running sagas
			require.NoError(t, store.Close())
		}
		e, store := shop("shop", func(ctx context.Context) { <-ctx.Done() })
		var runs []*saga.Run
		for _, name := range []string{"one", "outer"} {
			run, err := e.StartAsync(t.Context(), name, nil, saga.StartOptions{})
			require.NoError(t, err)
			runs = append(runs, run)
		}
		synctest.Wait()
		closed(e, store)
		time.Sleep(time.Hour)

		bank, store := open("bank")
		defer closed(bank, store)
		n, err := bank.Recover(t.Context())
		require.NoError(t, err)
		assert.Zero(t, n)
		for _, node := range []string{"loner", "tenant"} {
			e, store = shop(node, func(context.Context) {})
			defer closed(e, store)
			n, err = e.Recover(t.Context())
			require.NoError(t, err)
			assert.Zero(t, n, node)
		}
		e, store = shop("shop-2", func(context.Context) {})
		defer closed(e, store)
		n, err = e.Recover(t.Context())
		require.NoError(t, err)
		assert.Equal(t, 2, n)
		for _, run := range runs {
			s, err := e.Get(t.Context(), run.ID)
			require.NoError(t, err)
			assert.Equal(t, machine.Succeeded, s.Status, states(s))
		}
	})
}

// readOnly is a store that cannot be written.
type readOnly struct{ sagalog.Store }

func (readOnly) Write(context.Context, *machine.Batch) error { return errDown }

// A call that restarts sagas must return when its context ends, even while the log cannot be written.
func TestTakingUpEndsWithItsContext(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := sagalog.NewMemory()
		now, cancel := context.WithCancel(t.Context())
		cancel()
		open := func(store sagalog.Store) (*saga.Engine, *saga.Flow[string, string]) {
			e, err := saga.Open(t.Context(), saga.Config{Store: store, Logger: slog.New(slog.DiscardHandler)})
			require.NoError(t, err)
			require.NoError(t, e.Func("s", "do", func(ctx context.Context) { <-ctx.Done() }))
			require.NoError(t, e.Func("s", "undo", func() {}))
			define(t, e, oneStep)
			flow := saga.Code("sleep", "1", func(c *saga.Context, _ string) (string, error) {
				c.Sleep(time.Hour)
				return "", nil
			})
			require.NoError(t, e.Register(t.Context(), flow))
			return e, flow
		}
		e, flow := open(store)
		inCode, err := flow.Start(t.Context(), e, "", saga.StartOptions{})
		require.NoError(t, err)
		inStates, err := e.StartAsync(t.Context(), "one", nil, saga.StartOptions{})
		require.NoError(t, err)
		require.Error(t, e.Close(now))
		time.Sleep(time.Hour)
		for name, take := range map[string]func(ctx context.Context, e *saga.Engine) error{
			"recover": func(ctx context.Context, e *saga.Engine) error { _, err := e.Recover(ctx); return err },
			"compensate code": func(ctx context.Context, e *saga.Engine) error {
				_, err := e.Compensate(ctx, inCode.ID, nil)
				return err
			},
			"compensate states": func(ctx context.Context, e *saga.Engine) error {
				_, err := e.Compensate(ctx, inStates.ID, nil)
				return err
			},
		} {
			e, _ := open(readOnly{store})
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			began := time.Now()
			assert.ErrorIs(t, take(ctx, e), context.DeadlineExceeded, name)
			assert.Equal(t, time.Minute, time.Since(began), name)
			cancel()
			require.Error(t, e.Close(now))
		}
	})
}
