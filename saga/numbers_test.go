package saga_test

import (
	"context"
	"slices"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/saga"
	"github.com/qiao-tx/qiao/saga/sagalog"
)

// TestNumbersKeepEveryDigit checks that numbers pass through the log without losing precision, even if their static
// type is any.
func TestNumbersKeepEveryDigit(t *testing.T) {
	e := openEngine(t, saga.Config{Store: sagalog.NewMemory(), Logger: quiet()})
	const long = int64(1694991816469950466)
	type order struct{ ID any }
	want := map[string]any{"id": long, "price": 5.0, "list": []any{long, 0.5}}
	var undone, given any
	flow := saga.Code("numbers", "1", func(c *saga.Context, in map[string]any) (any, error) {
		out, err := saga.Step(c, "a", func(context.Context) (any, error) { return in, nil },
			func(_ context.Context, v any) error { undone = v; return nil })
		if err != nil {
			return nil, err
		}
		signal, err := saga.Await[any](c, "n", 0)
		assert.Equal(t, long, signal)
		return out, err
	})
	require.NoError(t, e.Register(t.Context(), flow))
	s, err := flow.Start(t.Context(), e, want, saga.StartOptions{})
	require.NoError(t, err)
	require.NoError(t, e.Signal(t.Context(), s.ID, "n", long, saga.SignalOptions{}))
	out, err := s.Wait(t.Context())
	require.NoError(t, err)
	assert.Equal(t, want, out)
	_, err = e.Compensate(t.Context(), s.ID, nil)
	require.NoError(t, err)
	assert.Equal(t, want, undone)

	require.NoError(t, e.Func("s", "do", func(o order) any { given = o.ID; return o.ID }))
	require.NoError(t, e.Func("s", "undo", func() {}))
	define(t, e, oneStep)
	ended, err := e.Start(t.Context(), "one", map[string]any{"x": order{ID: long}}, saga.StartOptions{})
	require.NoError(t, err)
	assert.Equal(t, long, given)
	assert.Equal(t, long, ended.Variables["y"])
}

func TestAnInt64InAnAnyComesBackInEveryValue(t *testing.T) {
	e := openEngine(t, saga.Config{Store: sagalog.NewMemory()})
	var seen []any
	see := func(v any, err error) { assert.NoError(t, err); seen = append(seen, v) }
	inner := saga.Code("inner", "1", func(_ *saga.Context, in any) (any, error) { see(in, nil); return int64(3), nil })
	flow := saga.Code("order", "1", func(c *saga.Context, in map[string]any) (any, error) {
		see(in["amount"], nil)
		see(saga.Step(c, "charge", func(context.Context) (any, error) { return int64(3), nil },
			func(_ context.Context, v any) error { see(v, nil); return nil }))
		see(inner.Call(c, int64(3)))
		see(saga.Await[any](c, "paid", 0))
		return int64(3), nil
	})
	require.NoError(t, e.Register(t.Context(), inner, flow))
	s, err := flow.Start(t.Context(), e, map[string]any{"amount": int64(3)}, saga.StartOptions{})
	require.NoError(t, err)
	require.NoError(t, e.Signal(t.Context(), s.ID, "paid", 3, saga.SignalOptions{}))
	see(s.Wait(t.Context()))
	_, err = e.Compensate(t.Context(), s.ID, nil) // the replay decodes five values
	require.NoError(t, err)

	require.NoError(t, e.Func("s", "do", func(x struct{ Amount any }) { see(x.Amount, nil) }))
	require.NoError(t, e.Func("s", "undo", func() {}))
	define(t, e, oneStep)
	_, err = e.Start(t.Context(), "one", map[string]any{"x": map[string]any{"amount": 3}}, saga.StartOptions{})
	require.NoError(t, err)
	assert.Equal(t, slices.Repeat([]any{int64(3)}, 13), seen)
}
