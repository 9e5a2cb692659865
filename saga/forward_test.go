package saga_test

import (
	"context"
	"errors"
	"log/slog"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/client"
	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/saga"
	"github.com/qiao-tx/qiao/saga/sagalog"
	"github.com/qiao-tx/qiao/server/servertest"
)

// A saga that stopped halfway continues when the coordinator asks it to. It repeats the failed step, and also runs the
// later steps, which the coordinator does not know of yet.
func TestASagaGoesOnWithFurtherSteps(t *testing.T) {
	c, err := client.Open(t.Context(), client.Config{Addresses: []string{servertest.Start(t)}, ApplicationID: "forward"})
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, c.Close(context.Background())) })
	for name, start := range map[string]func(t *testing.T, e *saga.Engine, do func(step string) error) string{
		"states": func(t *testing.T, e *saga.Engine, do func(string) error) string {
			require.NoError(t, e.Func("s", "do", do))
			define(t, e, `{"Name": "trip", "StartState": "Hotel", "Version": "1", "States": {
			  "Hotel": {"Type": "ServiceTask", "ServiceName": "s", "ServiceMethod": "do", "Input": ["hotel"], "CompensateState": "Undo", "Next": "Flight"},
			  "Flight": {"Type": "ServiceTask", "ServiceName": "s", "ServiceMethod": "do", "Input": ["flight"], "CompensateState": "Undo", "Next": "Car"},
			  "Car": {"Type": "ServiceTask", "ServiceName": "s", "ServiceMethod": "do", "Input": ["car"], "CompensateState": "Undo"},
			  "Undo": {"Type": "ServiceTask", "ServiceName": "s", "ServiceMethod": "do", "Input": ["undo"]}}}`)
			run, err := e.StartAsync(t.Context(), "trip", nil, saga.StartOptions{})
			require.NoError(t, err)
			return run.ID
		},
		"code": func(t *testing.T, e *saga.Engine, do func(string) error) string {
			step := func(c *saga.Context, name string) error {
				_, err := saga.Step(c, name, func(context.Context) (string, error) { return "", do(name) }, func(context.Context, string) error { return do("undo") })
				if err != nil {
					return saga.Halt(err)
				}
				return nil
			}
			flow := saga.Code("trip in code", "1", func(c *saga.Context, _ string) (string, error) {
				for _, name := range []string{"hotel", "flight", "car"} {
					if err := step(c, name); err != nil {
						return "", err
					}
				}
				return "", nil
			})
			require.NoError(t, e.Register(t.Context(), flow))
			run, err := flow.Start(t.Context(), e, "", saga.StartOptions{})
			require.NoError(t, err)
			return run.ID
		},
	} {
		t.Run(name, func(t *testing.T) {
			var mu sync.Mutex
			var did []string
			e := openEngine(t, saga.Config{Store: sagalog.NewMemory(), Coordinator: c.Saga(), Logger: slog.New(slog.DiscardHandler)})
			id := start(t, e, func(step string) error {
				mu.Lock()
				defer mu.Unlock()
				did = append(did, step)
				if len(did) == 2 {
					return errors.New("no answer")
				}
				return nil
			})
			require.EventuallyWithT(t, func(a *assert.CollectT) {
				status, err := c.TM().Status(t.Context(), id)
				require.NoError(a, err)
				require.Equal(a, protocol.StatusCommitted, status)
			}, time.Minute, 20*time.Millisecond)
			s, err := e.Get(t.Context(), id)
			require.NoError(t, err)
			require.EqualValues(t, "SU", s.Status)
			require.Equal(t, []string{"hotel", "flight", "flight", "car"}, did)
		})
	}
}

// TestAMachineThatNeverBeganKeepsNothingFromBeingUndone uses a nested state machine that fails to start. That machine
// has done nothing, so it must not block the compensation of the states before it.
func TestAMachineThatNeverBeganKeepsNothingFromBeingUndone(t *testing.T) {
	e := openEngine(t, saga.Config{Store: sagalog.NewMemory(), Logger: quiet()})
	refunds := 0
	require.NoError(t, e.Func("s", "pay", func() {}))
	require.NoError(t, e.Func("s", "refund", func() { refunds++ }))
	define(t, e, `{"Name": "order", "StartState": "Pay", "States": {
		"Pay": {"Type": "ServiceTask", "ServiceName": "s", "ServiceMethod": "pay", "CompensateState": "Refund", "Next": "Ship"},
		"Refund": {"Type": "ServiceTask", "ServiceName": "s", "ServiceMethod": "refund"},
		"Ship": {"Type": "SubStateMachine", "StateMachineName": "nobody has defined it", "Catch": [{"Exceptions": ["java.lang.Throwable"], "Next": "Undo"}]},
		"Undo": {"Type": "CompensationTrigger"}}}`)
	s, err := anyOutcome(e.Start(t.Context(), "order", nil, saga.StartOptions{}))
	require.NoError(t, err)
	assert.Equal(t, "UN/SU", string(s.Status)+"/"+string(s.Compensation), "%s", states(s))
	assert.Equal(t, 1, refunds)
}
