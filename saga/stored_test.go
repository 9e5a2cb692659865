package saga_test

import (
	"context"
	"errors"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/saga"
	"github.com/qiao-tx/qiao/saga/sagalog"
)

type privateID struct{ n int }

// privateLine loses its item in JSON.
type privateLine struct{ Item *privateID }

// bookAndFail runs a saga that books, and then fails. It returns the arguments of the booking's undo.
func bookAndFail[T any](t *testing.T, result T) (booked bool, undone []T, err error) {
	e := openEngine(t, saga.Config{Store: sagalog.NewMemory(), Logger: quiet()})
	flow := saga.Code("order", "1", func(c *saga.Context, _ int) (int, error) {
		_, err := saga.StepWithRetry(c, "book", saga.RetryPolicy{},
			func(context.Context) (T, error) { booked = true; return result, nil },
			func(_ context.Context, v T) error { undone = append(undone, v); return nil })
		return 0, errors.Join(err, errors.New("declined"))
	})
	require.NoError(t, e.Register(t.Context(), flow))
	_, err = flow.Run(t.Context(), e, 0, saga.StartOptions{})
	return booked, undone, err
}

func TestAStepIsNotCalledIfItsResultCannotBeStored(t *testing.T) {
	booked, undone, err := bookAndFail(t, privateLine{&privateID{7}})
	assert.ErrorContains(t, err, "the field Item.n: it is not exported")
	assert.False(t, booked)
	assert.Empty(t, undone)
}

// The content of an any is known only after the step.
func TestAnUndoGetsTheResultThatTheLogHasRefused(t *testing.T) {
	result := map[string]any{"item": 7}
	_, undone, err := bookAndFail(t, result)
	assert.ErrorContains(t, err, `the field ["item"]: the int in an any would come back as int64; convert it to int64`)
	assert.Equal(t, []map[string]any{result}, undone)

	result["item"] = int64(7)
	_, undone, err = bookAndFail(t, result)
	assert.NotContains(t, err.Error(), "JSON")
	assert.Equal(t, []map[string]any{result}, undone)
}

func TestInputsAndSignalsThatWouldLoseDataAreRefused(t *testing.T) {
	const refusal = "Item.n: it is not exported"
	line := privateLine{&privateID{7}}
	e := openEngine(t, saga.Config{Store: sagalog.NewMemory(), Logger: quiet()})
	flow := saga.Code("order", "1", func(c *saga.Context, _ privateLine) (int, error) { return saga.Await[int](c, "paid", 0) })
	require.NoError(t, e.Register(t.Context(), flow))
	_, err := flow.Start(t.Context(), e, line, saga.StartOptions{})
	assert.ErrorContains(t, err, refusal)

	started, err := flow.Start(t.Context(), e, privateLine{}, saga.StartOptions{})
	require.NoError(t, err)
	assert.ErrorContains(t, e.Signal(t.Context(), started.ID, "paid", line, saga.SignalOptions{}), refusal)
	require.NoError(t, e.Signal(t.Context(), started.ID, "paid", 30, saga.SignalOptions{}))
	paid, err := started.Wait(t.Context())
	require.NoError(t, err)
	assert.Equal(t, 30, paid)

	quote := saga.Code("quote", "1", func(*saga.Context, int) (privateLine, error) { return line, nil })
	assert.ErrorContains(t, e.Register(t.Context(), quote), refusal)
}

func TestAStateMachineRefusesValuesThatWouldLoseData(t *testing.T) {
	const refusal = "Item.n: it is not exported"
	line := privateLine{&privateID{7}}
	e := openEngine(t, saga.Config{Store: sagalog.NewMemory(), Logger: quiet()})
	called := false
	require.NoError(t, e.Func("s", "do", func() privateLine { called = true; return line }))
	require.NoError(t, e.Func("s", "undo", func() { called = true }))
	define(t, e, oneStep)
	_, err := e.Start(t.Context(), "one", map[string]any{"x": line}, saga.StartOptions{})
	assert.ErrorContains(t, err, refusal)

	ended, err := anyOutcome(e.Start(t.Context(), "one", nil, saga.StartOptions{}))
	require.NoError(t, err)
	require.NotNil(t, ended.Failure)
	assert.Contains(t, ended.Failure.Message, refusal)
	assert.False(t, called)
}
