package upgrade

import (
	"context"
	"errors"
	"log/slog"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/saga"
	"github.com/qiao-tx/qiao/saga/sagalog"
)

const (
	sagasFile = "sagas.db"
	century   = 100 * 365 * 24 * time.Hour
)

const orderMachine = `{"Name": "order", "StartState": "Reserve", "States": {
	"Reserve": {"Type": "ServiceTask", "ServiceName": "shop", "ServiceMethod": "call", "Input": ["reserve"],
		"Output": {"reserved": "$.#root"}, "CompensateState": "Release", "Next": "Pay"},
	"Pay": {"Type": "ServiceTask", "ServiceName": "shop", "ServiceMethod": "call", "Input": ["pay"], "Next": "Undo"},
	"Release": {"Type": "ServiceTask", "ServiceName": "shop", "ServiceMethod": "call", "Input": ["$.'release ' + [reserved]"]},
	"Undo": {"Type": "CompensationTrigger"}}}`

// An earlier release was killed while a state machine and a saga in code were in their second step. Both must continue
// from there, and compensate the first step with its logged result.
func TestSagaLogsAreContinued(t *testing.T) {
	eachSample(t, sagasFile, interruptSagas, func(t *testing.T, dir string) {
		calls := make(chan string, 100)
		e, _ := openEngine(t, dir, func(name string) string {
			calls <- name
			return "again"
		})
		recovered, err := e.Recover(t.Context())
		require.NoError(t, err)
		require.Equal(t, 2, recovered)
		for _, key := range []string{"machine", "code"} {
			s, err := e.ByBusinessKey(t.Context(), key)
			require.NoError(t, err)
			s, err = e.Wait(t.Context(), s.ID)
			require.NoError(t, err)
			require.EqualValues(t, "SU", s.Compensation, key)
		}
		var called []string
		for len(calls) > 0 {
			called = append(called, <-calls)
		}
		require.ElementsMatch(t, []string{"pay", "release first", "pay", "release first"}, called)
	})
}

func interruptSagas(t *testing.T, dir string, snapshot func()) {
	require.NoError(t, sagalog.CreateTables(t.Context(), openSQLite(t, dir, sagasFile)))
	paying := make(chan struct{})
	written := make(chan struct{})
	defer close(written)
	e, flow := openEngine(t, dir, func(name string) string {
		if name == "pay" {
			paying <- struct{}{}
			<-written
		}
		return "first"
	})
	_, err := e.Define(t.Context(), []byte(orderMachine))
	require.NoError(t, err)
	_, err = e.StartAsync(t.Context(), "order", nil, saga.StartOptions{BusinessKey: "machine"})
	require.NoError(t, err)
	<-paying
	_, err = flow.Start(t.Context(), e, "", saga.StartOptions{BusinessKey: "code"})
	require.NoError(t, err)
	<-paying
	snapshot()
}

// openEngine returns an engine whose sagas make all their calls through the function call. It also returns the engine's
// saga in code.
func openEngine(t *testing.T, dir string, call func(name string) string) (*saga.Engine, *saga.Flow[string, string]) {
	store, err := sagalog.OpenSQL(t.Context(), sagalog.Config{DB: openSQLite(t, dir, sagasFile), Node: "n1", Location: time.UTC})
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, store.Close()) })
	e, err := saga.Open(t.Context(), saga.Config{Store: store, Timeout: century, Logger: slog.New(slog.DiscardHandler)})
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, e.Close(context.Background())) })
	require.NoError(t, e.Func("shop", "call", call))
	reserve := func(context.Context) (string, error) { return call("reserve"), nil }
	pay := func(context.Context) (string, error) { return call("pay"), nil }
	release := func(_ context.Context, reserved string) error {
		call("release " + reserved)
		return nil
	}
	flow := saga.Code("trip", "1", func(c *saga.Context, _ string) (string, error) {
		if _, err := saga.Step(c, "reserve", reserve, release); err != nil {
			return "", err
		}
		if _, err := saga.Step(c, "pay", pay, nil); err != nil {
			return "", err
		}
		return "", errors.New("sold out")
	})
	require.NoError(t, e.Register(t.Context(), flow))
	return e, flow
}
