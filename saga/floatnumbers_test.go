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

func TestFloatNumbersInEveryValue(t *testing.T) {
	for floats, want := range map[bool]any{false: int64(3), true: 3.0} {
		e := openEngine(t, saga.Config{Store: sagalog.NewMemory(), FloatNumbers: floats})
		var seen []any
		see := func(v any, err error) { assert.NoError(t, err); seen = append(seen, v) }
		inner := saga.Code("inner", "1", func(_ *saga.Context, in any) (any, error) { see(in, nil); return 3, nil })
		flow := saga.Code("order", "1", func(c *saga.Context, in map[string]any) (any, error) {
			see(in["amount"], nil)
			see(saga.Step(c, "charge", func(context.Context) (any, error) { return 3, nil },
				func(_ context.Context, v any) error { see(v, nil); return nil }))
			see(inner.Call(c, 3))
			see(saga.Await[any](c, "paid", 0))
			return 3, nil
		})
		require.NoError(t, e.Register(t.Context(), inner, flow))
		s, err := flow.Start(t.Context(), e, map[string]any{"amount": 3}, saga.StartOptions{})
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
		assert.Equal(t, slices.Repeat([]any{want}, 13), seen)
	}
}
