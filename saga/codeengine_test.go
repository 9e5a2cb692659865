package saga_test

import (
	"context"
	"errors"
	"log/slog"
	"path/filepath"
	"slices"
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

// TestSignalOfAnotherProcess sends a signal from a process that shares the log, but does not have the saga's code.
func TestSignalOfAnotherProcess(t *testing.T) {
	path := filepath.Join(t.TempDir(), "saga.db")
	e := openEngine(t, saga.Config{Store: openSQLite(t, path, "one")})
	flow := saga.Code("wait", "1", func(c *saga.Context, _ int) (int, error) { return saga.Await[int](c, "n", 0) })
	require.NoError(t, e.Register(t.Context(), flow))
	s, err := flow.Start(t.Context(), e, 0, saga.StartOptions{})
	require.NoError(t, err)
	other := openEngine(t, saga.Config{Store: openSQLite(t, path, "two")})
	const big = 1<<62 + 1 // more than a float64 holds
	require.NoError(t, other.Signal(t.Context(), s.ID, "n", big, saga.SignalOptions{}))
	got, err := s.Wait(t.Context())
	require.NoError(t, err)
	assert.Equal(t, big, got)
	_, err = flow.Result(t.Context(), other, s.ID)
	require.NoError(t, err)
	assert.ErrorIs(t, other.Signal(t.Context(), "nobody", "n", 1, saga.SignalOptions{}), sagalog.ErrNotFound)
}

// TestTimeoutUndoesCode checks that the timeout undoes a saga in code, even while the saga waits for a signal.
func TestTimeoutUndoesCode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		e := openEngine(t, saga.Config{Store: sagalog.NewMemory()})
		var undone atomic.Bool
		flow := saga.Code("late", "1", func(c *saga.Context, _ int) (int, error) {
			_, err := saga.Step(c, "a", func(context.Context) (int, error) { return 1, nil },
				func(_ context.Context, n int) error { undone.Store(n == 1); return nil })
			if err != nil {
				return 0, err
			}
			return saga.Await[int](c, "never", 0)
		})
		flow.Timeout = time.Second
		require.NoError(t, e.Register(t.Context(), flow))
		_, err := flow.Run(t.Context(), e, 0, saga.StartOptions{})
		var failed *saga.FailedError
		require.ErrorAs(t, err, &failed)
		assert.Equal(t, machine.Succeeded, failed.Saga.Compensation)
		assert.ErrorContains(t, err, "longer than 1s")
		assert.True(t, undone.Load())
	})
}

// TestCloseParksWhatWaits checks that Close stops a waiting saga without an error, and that another engine on the same
// log continues the saga.
func TestCloseParksWhatWaits(t *testing.T) {
	store := sagalog.NewMemory()
	flow := saga.Code("wait", "1", func(c *saga.Context, in string) (string, error) {
		c.Sleep(time.Millisecond)
		v, err := saga.Await[string](c, "go", 0)
		return in + v, err
	})
	e, err := saga.Open(t.Context(), saga.Config{Store: store})
	require.NoError(t, err)
	require.NoError(t, e.Register(t.Context(), flow))
	s, err := flow.Start(t.Context(), e, "a", saga.StartOptions{BusinessKey: "k"})
	require.NoError(t, err)
	_, err = flow.Start(t.Context(), e, "a", saga.StartOptions{BusinessKey: "k"})
	require.ErrorIs(t, err, sagalog.ErrExists)
	require.NoError(t, e.Close(t.Context()))
	_, err = s.Wait(t.Context())
	require.ErrorIs(t, err, saga.ErrClosed)

	e = openEngine(t, saga.Config{Store: store})
	require.NoError(t, e.Register(t.Context(), flow))
	n, err := e.Recover(t.Context())
	require.NoError(t, err)
	assert.Equal(t, 1, n)
	require.NoError(t, e.Signal(t.Context(), s.ID, "go", "b", saga.SignalOptions{}))
	got, err := flow.Result(t.Context(), e, s.ID)
	require.NoError(t, err)
	assert.Equal(t, "ab", got)
}

// TestMisuseOfCode checks that misuse of the API is reported as an error, and that the engine does not guess the
// intent.
func TestMisuseOfCode(t *testing.T) {
	e := openEngine(t, saga.Config{Store: sagalog.NewMemory(), Logger: quiet()})
	nothing := func(context.Context) (int, error) { return 0, nil }
	run := func(name string, f func(c *saga.Context) error) error {
		flow := saga.Code(name, "1", func(c *saga.Context, _ int) (int, error) { return 0, f(c) })
		require.NoError(t, e.Register(t.Context(), flow))
		_, err := flow.Run(t.Context(), e, 0, saga.StartOptions{})
		return err
	}
	assert.ErrorContains(t, run("step in a step", func(c *saga.Context) error {
		_, err := saga.Step(c, "outer", func(context.Context) (int, error) { return saga.Step(c, "inner", nothing, nil) }, nil)
		return err
	}), "used outside its function")
	assert.ErrorContains(t, run("other branch", func(c *saga.Context) error {
		g := c.Group()
		g.Go(func(*saga.Context) error { _, err := saga.Step(c, "a", nothing, nil); return err })
		return g.Wait()
	}), "a branch has a Context of its own")
	assert.ErrorContains(t, run("no name", func(c *saga.Context) error { _, err := saga.Step(c, "", nothing, nil); return err }), "want 1 to 100 bytes")
	assert.ErrorContains(t, run("version", func(c *saga.Context) error { c.Version("x", 2, 1); return nil }), "oldest ≤ newest")
	assert.ErrorContains(t, run("no JSON", func(c *saga.Context) error {
		_, err := saga.Step(c, "a", func(context.Context) (func(), error) { return nil, nil }, nil)
		return err
	}), "cannot be stored as JSON")

	f := func(*saga.Context, int) (int, error) { return 0, nil }
	for want, flow := range map[string]saga.Registrable{
		"want a name and a version": saga.Code("", "1", f),
		"without the characters":    saga.Code("a#b", "1", f),
		"16 bytes at most":          saga.Code("a", "12345678901234567", f),
		"it is registered already":  saga.Code("version", "1", f),
	} {
		assert.ErrorContains(t, e.Register(t.Context(), flow), want)
	}
	_, err := saga.Code("unknown", "1", f).Start(t.Context(), e, 0, saga.StartOptions{})
	assert.ErrorIs(t, err, saga.ErrNotRegistered)
	_, err = e.Start(t.Context(), "version@1", nil, saga.StartOptions{})
	assert.ErrorContains(t, err, "Flow.Start")
}

// TestAnUnwaitedGroup checks that the engine waits for a group if the saga's function returns without calling Wait.
func TestAnUnwaitedGroup(t *testing.T) {
	e := openEngine(t, saga.Config{Store: sagalog.NewMemory()})
	errLate := errors.New("late")
	flow := saga.Code("group", "1", func(c *saga.Context, _ int) (int, error) {
		g := c.Group()
		g.Go(func(c *saga.Context) error { c.Sleep(time.Millisecond); return errLate })
		return 1, nil
	})
	require.NoError(t, e.Register(t.Context(), flow))
	_, err := flow.Run(t.Context(), e, 0, saga.StartOptions{})
	assert.ErrorContains(t, err, "late")

	known := saga.Code("known", "1", func(c *saga.Context, _ int) (int, error) {
		g := c.Group()
		g.Go(func(*saga.Context) error { return errLate })
		if err := g.Wait(); !errors.Is(err, errLate) {
			return 0, errors.New("lost")
		}
		return 1, nil // the function has dealt with the error
	})
	require.NoError(t, e.Register(t.Context(), known))
	got, err := known.Run(t.Context(), e, 0, saga.StartOptions{})
	require.NoError(t, err)
	assert.Equal(t, 1, got)
}

// TestUndoReachesASagaInASaga undoes a saga whose nested saga is waiting. The nested saga must be undone first, and
// then the outer saga.
func TestUndoReachesASagaInASaga(t *testing.T) {
	store := sagalog.NewMemory()
	e := openEngine(t, saga.Config{Store: store})
	w := newWorld()
	require.NoError(t, e.Register(t.Context(), w.flow("inner", "1", parseScript("step x\nawait never")),
		w.flow("outer", "1", parseScript("step a\ncall inner@1"))))
	s, err := w.flows["outer@1"].Start(t.Context(), e, "", saga.StartOptions{})
	require.NoError(t, err)
	require.Eventually(t, func() bool {
		got, err := e.Get(t.Context(), s.ID)
		require.NoError(t, err)
		if len(got.States) < 2 {
			return false
		}
		ids, err := store.Children(t.Context(), s.ID+":"+got.States[1].ID)
		require.NoError(t, err)
		if len(ids) == 0 {
			return false
		}
		inner, err := e.Get(t.Context(), ids[0])
		require.NoError(t, err)
		return len(inner.States) == 2
	}, time.Minute, time.Millisecond)
	got, err := e.Compensate(t.Context(), s.ID, nil)
	require.NoError(t, err)
	assert.Equal(t, "FA/SU", string(got.Status)+"/"+string(got.Compensation))
	assert.Equal(t, []string{"a", "x", "undo x(X)", "undo a(A)"}, w.take())
}

// A caller that tries to continue or undo a saga must be told that the saga's code has changed, and not only that the
// saga seems to be running.
func TestChangedCodeIsNamedToWhoActs(t *testing.T) {
	store := sagalog.NewMemory()
	open := func(step string) (*saga.Engine, *saga.Flow[int, int]) {
		e, err := saga.Open(t.Context(), saga.Config{Store: store, Logger: slog.New(slog.DiscardHandler)})
		require.NoError(t, err)
		flow := saga.Code("order", "1", func(c *saga.Context, _ int) (int, error) {
			if _, err := saga.Step(c, step, func(context.Context) (int, error) { return 1, nil }, nil); err != nil {
				return 0, err
			}
			return saga.Await[int](c, "paid", 0)
		})
		require.NoError(t, e.Register(t.Context(), flow))
		return e, flow
	}
	old, flow := open("reserve")
	s, err := flow.Start(t.Context(), old, 0, saga.StartOptions{})
	require.NoError(t, err)
	require.NoError(t, old.Close(t.Context()))
	e, _ := open("gift")
	defer func() { require.NoError(t, e.Close(context.WithoutCancel(t.Context()))) }()
	_, err = e.Recover(t.Context())
	require.ErrorIs(t, err, saga.ErrChanged)
	for name, act := range map[string]func() (*saga.Saga, error){
		"compensate": func() (*saga.Saga, error) { return e.Compensate(t.Context(), s.ID, nil) },
		"forward":    func() (*saga.Saga, error) { return e.Forward(t.Context(), s.ID, nil) },
		"wait":       func() (*saga.Saga, error) { return e.Wait(t.Context(), s.ID) },
	} {
		_, err := act()
		assert.ErrorIs(t, err, saga.ErrRunning, name)
		assert.ErrorIs(t, err, saga.ErrChanged, name)
	}
}

// TestWhyASagaInASagaCannotBeUndone checks that the outer saga's error explains why a nested saga could not be undone,
// because callers look only at the outer saga.
func TestWhyASagaInASagaCannotBeUndone(t *testing.T) {
	e := openEngine(t, saga.Config{Store: sagalog.NewMemory()})
	inner := saga.Code("gift", "1", func(c *saga.Context, _ int) (int, error) {
		return saga.Step(c, "wrap", func(context.Context) (int, error) { return 1, nil }, func(context.Context, int) error { return errors.New("no paper") })
	})
	outer := saga.Code("order", "1", func(c *saga.Context, _ int) (int, error) {
		_, err := inner.Call(c, 0)
		return 0, errors.Join(err, errors.New("sold out"))
	})
	require.NoError(t, e.Register(t.Context(), inner, outer))
	_, err := outer.Run(t.Context(), e, 0, saga.StartOptions{})
	assert.ErrorContains(t, err, "wrap could not be undone: no paper")
}

// doubling is a Store that writes each version row twice, as log format 1 does if two branches ask for the version at
// once.
type doubling struct{ sagalog.Store }

func (s doubling) Write(ctx context.Context, b *machine.Batch) error {
	if len(b.Begun) > 0 && b.Begun[0].Type == "Version" {
		own := *b
		again := *b.Begun[0]
		again.ID += "0"
		own.Begun, own.Done = append(slices.Clone(b.Begun), &again), append(slices.Clone(b.Done), &again)
		b = &own
	}
	return s.Store.Write(ctx, b)
}

// The second version has been delivered to a branch that has not run yet when the first branch asks for it.
func TestBranchesAskForVersionsCrosswise(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		e := openEngine(t, saga.Config{Store: sagalog.NewMemory(), Logger: quiet()})
		flow := saga.Code("order", "1", func(c *saga.Context, _ int) (sum int, err error) {
			g := c.Group()
			g.Go(func(c *saga.Context) error { sum = c.Version("gift", 0, 1) + c.Version("card", 0, 2); return nil })
			g.Go(func(c *saga.Context) error { c.Version("card", 0, 2); return nil })
			err = g.Wait()
			return sum, err
		})
		require.NoError(t, e.Register(t.Context(), flow))
		sum, err := flow.Run(t.Context(), e, 0, saga.StartOptions{})
		require.NoError(t, err)
		assert.Equal(t, 3, sum)
	})
}

func TestBranchesAskForOneVersion(t *testing.T) {
	for name, store := range map[string]sagalog.Store{"logged once": sagalog.NewMemory(), "logged twice": doubling{sagalog.NewMemory()}} {
		t.Run(name, func(t *testing.T) {
			open := func(newest int) (*saga.Engine, *saga.Flow[int, []int]) {
				e := openEngine(t, saga.Config{Store: store, Logger: quiet()})
				flow := saga.Code("order", "1", func(c *saga.Context, items int) (versions []int, err error) {
					g := c.Group()
					for range items {
						g.Go(func(c *saga.Context) error {
							version := c.Version("gift", 0, newest)
							versions = append(versions, version)
							return nil
						})
					}
					if err := g.Wait(); err != nil {
						return versions, err
					}
					_, err = saga.Await[int](c, "paid", 0)
					return versions, err
				})
				require.NoError(t, e.Register(t.Context(), flow))
				return e, flow
			}
			e, flow := open(1)
			s, err := flow.Start(t.Context(), e, 3, saga.StartOptions{})
			require.NoError(t, err)
			require.NoError(t, e.Close(t.Context()))

			e, flow = open(2)
			_, err = e.Recover(t.Context())
			require.NoError(t, err)
			require.NoError(t, e.Signal(t.Context(), s.ID, "paid", 1, saga.SignalOptions{}))
			versions, err := flow.Result(t.Context(), e, s.ID)
			require.NoError(t, err)
			assert.Equal(t, []int{1, 1, 1}, versions)
		})
	}
}
