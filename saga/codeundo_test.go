package saga_test

import (
	"context"
	"errors"
	"runtime"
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

// TestAnUndoIsRepeatedWhereStepsWereUnderWay retries an undo that was requested while steps were in flight. The results
// of these steps are in the log, so the replay gets further in the function than the original run did.
func TestAnUndoIsRepeatedWhereStepsWereUnderWay(t *testing.T) {
	for name, next := range map[string]func(c *saga.Context) error{
		"another step": func(c *saga.Context) error {
			_, err := saga.Step(c, "next", func(context.Context) (int, error) { return 1, nil }, nil)
			return err
		},
		"a version whose older code is gone": func(c *saga.Context) error { c.Version("gift", 1, 1); return nil },
	} {
		t.Run(name, func(t *testing.T) {
			e := openEngine(t, saga.Config{Store: sagalog.NewMemory(), Logger: quiet()})
			began := make(chan struct{})
			refuses := true
			undone := 0
			flow := saga.Code("order", "1", func(c *saga.Context, _ int) (int, error) {
				g := c.Group()
				for _, step := range []string{"pay", "reserve"} {
					g.Go(func(c *saga.Context) error {
						_, err := saga.Step(c, step, func(ctx context.Context) (int, error) {
							began <- struct{}{}
							<-ctx.Done() // wait for the request to undo the saga
							return 1, nil
						}, func(context.Context, int) error {
							if refuses {
								return errors.New("busy")
							}
							undone++
							return nil
						})
						return errors.Join(err, next(c))
					})
				}
				return 0, g.Wait()
			})
			require.NoError(t, e.Register(t.Context(), flow))
			s, err := flow.Start(t.Context(), e, 0, saga.StartOptions{})
			require.NoError(t, err)
			<-began
			<-began
			got, err := anyOutcome(e.Compensate(t.Context(), s.ID, nil))
			require.NoError(t, err)
			require.Equal(t, machine.Failed, got.Compensation)
			refuses = false
			got, err = e.Compensate(t.Context(), s.ID, nil)
			require.NoError(t, err)
			assert.Equal(t, machine.Succeeded, got.Compensation)
			assert.Equal(t, 2, undone)
		})
	}
}

// TestAHaltedSagaThatCannotGoOnCanBeUndone uses a function that runs a second step because its first step has failed.
// The saga cannot continue, because a successful retry of the first step would skip the second. It must still be
// possible to undo it.
func TestAHaltedSagaThatCannotGoOnCanBeUndone(t *testing.T) {
	e := openEngine(t, saga.Config{Store: sagalog.NewMemory(), Logger: quiet()})
	undone := 0
	undo := func(context.Context, int) error { undone++; return nil }
	order := saga.Code("order", "1", func(c *saga.Context, _ int) (int, error) {
		_, err := saga.Step(c, "pay", func(context.Context) (int, error) { return 0, errors.New("busy") }, undo)
		if err != nil {
			_, told := saga.Step(c, "tell", func(context.Context) (int, error) { return 1, nil }, undo)
			return 0, saga.Halt(errors.Join(err, told))
		}
		return 0, nil
	})
	outer := saga.Code("outer", "1", func(c *saga.Context, _ int) (int, error) {
		_, err := order.Call(c, 0)
		return 0, saga.Halt(err)
	})
	require.NoError(t, e.Register(t.Context(), order, outer))
	for _, flow := range []*saga.Flow[int, int]{order, outer} {
		undone = 0
		_, err := flow.Run(t.Context(), e, 0, saga.StartOptions{})
		var failed *saga.FailedError
		require.ErrorAs(t, err, &failed)
		_, err = anyOutcome(e.Forward(t.Context(), failed.Saga.ID, nil))
		if flow == order {
			require.ErrorContains(t, err, `if the function came there because "pay" had failed, the saga can only be undone`)
		} else {
			require.NoError(t, err)
		}
		got, err := e.Compensate(t.Context(), failed.Saga.ID, nil)
		require.NoError(t, err)
		assert.Equal(t, machine.Succeeded, got.Compensation)
		assert.Equal(t, 2, undone)
	}
}

// fussy is a Store that rejects the start parameters of nested sagas.
type fussy struct{ sagalog.Store }

func (s fussy) Write(ctx context.Context, b *machine.Batch) error {
	if b.Insert != nil && b.Insert.ParentID != "" {
		return sagalog.ErrValue
	}
	return s.Store.Write(ctx, b)
}

// TestASagaInASagaWhoseInputIsNotTaken checks that a nested saga does not begin if the log rejects its input. The outer
// saga gets the error, and is undone.
func TestASagaInASagaWhoseInputIsNotTaken(t *testing.T) {
	e := openEngine(t, saga.Config{Store: fussy{sagalog.NewMemory()}, Logger: quiet()})
	undone := 0
	inner := saga.Code("inner", "1", func(*saga.Context, int) (int, error) { return 1, nil })
	outer := saga.Code("outer", "1", func(c *saga.Context, _ int) (int, error) {
		pay := func(context.Context) (int, error) { return 1, nil }
		if _, err := saga.Step(c, "pay", pay, func(context.Context, int) error { undone++; return nil }); err != nil {
			return 0, err
		}
		return inner.Call(c, 0)
	})
	require.NoError(t, e.Register(t.Context(), inner, outer))
	_, err := outer.Run(t.Context(), e, 0, saga.StartOptions{})
	var failed *saga.FailedError
	require.ErrorAs(t, err, &failed)
	assert.Equal(t, machine.Succeeded, failed.Saga.Compensation)
	assert.Equal(t, 1, undone)
}

// TestNothingIsUndoneWhileItIsUnderWay uses a function that panics or ends its goroutine, and so does not wait for the
// branches of its group. The engine must wait for a step in flight before it undoes that step.
func TestNothingIsUndoneWhileItIsUnderWay(t *testing.T) {
	for name, breaks := range map[string]func(){"panic": func() { panic("oh") }, "Goexit": runtime.Goexit} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				e := openEngine(t, saga.Config{Store: sagalog.NewMemory(), Logger: quiet()})
				var paid, refunded atomic.Int64
				order := saga.Code("order", "1", func(c *saga.Context, _ int) (int, error) {
					c.Group().Go(func(c *saga.Context) error {
						_, err := saga.Step(c, "pay", func(context.Context) (int64, error) {
							time.Sleep(time.Minute)
							return paid.Add(1), nil
						}, func(_ context.Context, sum int64) error { refunded.Add(sum); return nil })
						return err
					})
					c.Sleep(time.Second)
					breaks()
					return 0, nil
				})
				require.NoError(t, e.Register(t.Context(), order))
				_, err := order.Run(t.Context(), e, 0, saga.StartOptions{})
				var failed *saga.FailedError
				require.ErrorAs(t, err, &failed)
				assert.Equal(t, machine.Succeeded, failed.Saga.Compensation)
				assert.Contains(t, failed.Saga.Failure.Message, "order panicked")
				assert.EqualValues(t, 1, paid.Load())
				assert.EqualValues(t, 1, refunded.Load())
			})
		})
	}
}

// late is a Store that ends the saga just before it stores a signal for that saga.
type late struct {
	sagalog.Store
	end func(id string)
}

func (s late) Write(ctx context.Context, b *machine.Batch) error {
	if len(b.Begun) > 0 && b.Begun[0].Type == "Signal" {
		s.end(b.Begun[0].InstanceID)
	}
	return s.Store.Write(ctx, b)
}

// TestASignalThatComesTooLate checks that the sender of a signal learns that the saga no longer waits for it. The
// sender may have taken a customer's payment.
func TestASignalThatComesTooLate(t *testing.T) {
	var e *saga.Engine
	var whileUndone error
	var ends atomic.Bool
	e = openEngine(t, saga.Config{Logger: quiet(), Store: late{sagalog.NewMemory(), func(id string) {
		if !ends.Swap(true) {
			_, err := e.Compensate(t.Context(), id, nil)
			assert.NoError(t, err)
		}
	}}})
	order := saga.Code("order", "1", func(c *saga.Context, _ int) (int, error) {
		reserve := func(context.Context) (int, error) { return 1, nil }
		_, err := saga.Step(c, "reserve", reserve, func(ctx context.Context, _ int) error {
			whileUndone = e.Signal(ctx, c.ID(), "paid", 70, saga.SignalOptions{})
			return nil
		})
		if err != nil {
			return 0, err
		}
		return saga.Await[int](c, "paid", 0)
	})
	require.NoError(t, e.Register(t.Context(), order))
	s, err := order.Start(t.Context(), e, 0, saga.StartOptions{})
	require.NoError(t, err)
	require.ErrorIs(t, e.Signal(t.Context(), s.ID, "paid", 70, saga.SignalOptions{}), saga.ErrEnded)
	require.ErrorIs(t, whileUndone, saga.ErrEnded)
}

// unreadable is a Store whose reads fail for a signal's sender once the signal has been written.
type unreadable struct {
	sagalog.Store
	sender context.Context
	sent   atomic.Bool
}

func (s *unreadable) Write(ctx context.Context, b *machine.Batch) error {
	if ctx == s.sender {
		s.sent.Store(true)
	}
	return s.Store.Write(ctx, b)
}

func (s *unreadable) Load(ctx context.Context, id string) (*machine.Log, error) {
	if ctx == s.sender && s.sent.Load() {
		return nil, errors.New("the connection broke")
	}
	return s.Store.Load(ctx, id)
}

// TestASignalThatIsStored checks that a stored signal is not reported as failed. Otherwise the sender would repeat the
// signal, and the saga would get it twice.
func TestASignalThatIsStored(t *testing.T) {
	sender, cancel := context.WithCancel(t.Context())
	defer cancel()
	store := &unreadable{Store: sagalog.NewMemory(), sender: sender}
	e := openEngine(t, saga.Config{Logger: quiet(), Store: store})
	order := saga.Code("order", "1", func(c *saga.Context, _ int) (int, error) { return saga.Await[int](c, "paid", 0) })
	require.NoError(t, e.Register(t.Context(), order))
	s, err := order.Start(t.Context(), e, 0, saga.StartOptions{})
	require.NoError(t, err)
	require.NoError(t, e.Signal(sender, s.ID, "paid", 70, saga.SignalOptions{}))
	require.True(t, store.sent.Load())
	paid, err := s.Wait(t.Context())
	require.NoError(t, err)
	require.Equal(t, 70, paid)
}

// TestASignalThatIsRepeatedAfterTheEnd checks that repeating a delivered signal succeeds even after the saga's end.
// Otherwise a sender that missed the first reply would refund a payment that the saga has received.
func TestASignalThatIsRepeatedAfterTheEnd(t *testing.T) {
	e := openEngine(t, saga.Config{Logger: quiet(), Store: sagalog.NewMemory()})
	order := saga.Code("order", "1", func(c *saga.Context, _ int) (int, error) { return saga.Await[int](c, "paid", 0) })
	require.NoError(t, e.Register(t.Context(), order))
	s, err := order.Start(t.Context(), e, 0, saga.StartOptions{})
	require.NoError(t, err)
	require.NoError(t, e.Signal(t.Context(), s.ID, "paid", 70, saga.SignalOptions{Key: "first"}))
	_, err = s.Wait(t.Context())
	require.NoError(t, err)
	require.NoError(t, e.Signal(t.Context(), s.ID, "paid", 70, saga.SignalOptions{Key: "first"}))
	require.ErrorIs(t, e.Signal(t.Context(), s.ID, "paid", 70, saga.SignalOptions{Key: "second"}), saga.ErrEnded)
}
