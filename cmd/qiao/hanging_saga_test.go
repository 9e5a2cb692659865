package main

import (
	"context"
	"encoding/json"
	"errors"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/client"
	"github.com/qiao-tx/qiao/saga"
	"github.com/qiao-tx/qiao/saga/sagalog"
	"github.com/qiao-tx/qiao/server/operator"
)

// trip is a state machine with three steps. If a step fails, the saga normally retries that step. But if the last step
// fails with the error Full, the saga compensates its steps.
const trip = `{"Name": "trip", "StartState": "Car", "Version": "1", "States": {
  "Car": {"Type": "ServiceTask", "ServiceName": "trip", "ServiceMethod": "car", "IsForUpdate": true, "CompensateState": "NoCar", "Next": "Hotel"},
  "Hotel": {"Type": "ServiceTask", "ServiceName": "trip", "ServiceMethod": "hotel", "IsForUpdate": true, "CompensateState": "NoHotel", "Next": "Flight"},
  "Flight": {"Type": "ServiceTask", "ServiceName": "trip", "ServiceMethod": "flight", "IsForUpdate": true, "CompensateState": "NoFlight", "Next": "End",
    "Catch": [{"Exceptions": ["Full"], "Next": "Back"}]},
  "NoCar": {"Type": "ServiceTask", "ServiceName": "trip", "ServiceMethod": "noCar"},
  "NoHotel": {"Type": "ServiceTask", "ServiceName": "trip", "ServiceMethod": "noHotel"},
  "NoFlight": {"Type": "ServiceTask", "ServiceName": "trip", "ServiceMethod": "noFlight"},
  "Back": {"Type": "CompensationTrigger", "Next": "Failed"},
  "Failed": {"Type": "Fail", "ErrorCode": "FULL", "Message": "no seat"},
  "End": {"Type": "Succeed"}}}`

// agency is a fake travel agency that serves the steps of the trip sagas. failing maps the name of a step to the error
// that it returns.
type agency struct {
	mu      sync.Mutex
	failing map[string]error
	calls   []string
	// held, if it is not nil, pauses the calls. Each call sends on the channel, and then waits until the channel is
	// closed.
	held chan struct{}
}

func (a *agency) step(name string) func() error {
	return func() error {
		a.mu.Lock()
		a.calls = append(a.calls, name)
		err := a.failing[name]
		held := a.held
		a.mu.Unlock()
		if held != nil {
			held <- struct{}{}
			<-held
		}
		return err
	}
}

// fail sets the steps that fail from now on, and clears the recorded calls.
func (a *agency) fail(failing map[string]error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.failing = failing
	a.calls = nil
}

func (a *agency) called(name string) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	return slices.Contains(a.calls, name)
}

// journey returns the trip as a saga in Go code.
func (a *agency) journey() *saga.Flow[string, string] {
	return saga.Code("journey", "1", func(c *saga.Context, _ string) (string, error) {
		for _, name := range []string{"car", "hotel", "flight"} {
			_, err := saga.Step(c, name, func(context.Context) (string, error) { return "", a.step(name)() },
				func(context.Context, string) error { return a.step("no" + string(name[0]-'a'+'A') + name[1:])() })
			if err != nil {
				return "", err
			}
		}
		return "", nil
	})
}

// If a saga's step keeps failing, an operator does or undoes the step by hand and resolves it. The saga then continues.
func TestAnOperatorResolvesAStepOfASaga(t *testing.T) {
	t.Parallel()
	h := &operatorFixture{T: t, server: startServerProcess(t, t.TempDir())}
	c, err := client.Open(t.Context(), client.Config{Addresses: []string{h.server.address}, ApplicationID: "agency"})
	require.NoError(t, err)
	defer func() { require.NoError(t, c.Close(context.Background())) }()
	full := errors.New("no seat")
	broken := errors.New("the hotel does not answer")
	engine, err := saga.Open(t.Context(), saga.Config{Store: sagalog.NewMemory(), Coordinator: c.Saga(), ErrorNames: map[string]error{"Full": full}})
	require.NoError(t, err)
	defer func() { require.NoError(t, engine.Close(context.Background())) }()
	a := &agency{}
	for _, name := range []string{"car", "hotel", "flight", "noCar", "noHotel", "noFlight"} {
		require.NoError(t, engine.Func("trip", name, a.step(name)))
	}
	_, err = engine.Define(t.Context(), []byte(trip))
	require.NoError(t, err)
	code := a.journey()
	require.NoError(t, engine.Register(t.Context(), code))
	start := func(name string) {
		t.Helper()
		if name == "journey" {
			s, err := code.Start(t.Context(), engine, "", saga.StartOptions{})
			require.NoError(t, err)
			_, err = s.Wait(t.Context())
			require.Error(t, err)
			return
		}
		_, err := engine.Start(t.Context(), name, nil, saga.StartOptions{})
		require.ErrorAs(t, err, new(*saga.FailedError))
	}
	// tried starts a saga, and waits until the coordinator has asked the engine to continue it, and that attempt has
	// failed too.
	tried := func(name string, failing map[string]error) (d operator.Details) {
		t.Helper()
		a.fail(failing)
		start(name)
		require.Eventually(t, func() bool { d = h.awaitStuck(); return strings.Contains(d.Reason, broken.Error()) }, serverPatience, 50*time.Millisecond)
		return d
	}

	for _, name := range []string{"trip", "journey"} {
		d := tried(name, map[string]error{"flight": full, "noHotel": broken})
		require.False(t, a.called("noCar"))
		require.Contains(t, h.resolve(d), "Rollbacked", name)
		require.True(t, a.called("noCar"), "the steps before it are undone")
		require.Contains(t, h.run("tx", "audit", d.XID), "called the hotel")
	}

	d := tried("trip", map[string]error{"hotel": broken})
	require.Contains(t, h.resolve(d), "Committed")
	require.True(t, a.called("flight"), "the saga goes on after the step")

	d = tried("trip", map[string]error{"hotel": broken})
	require.Contains(t, h.run("tx", "rollback", d.XID, "--reason", "the guest has cancelled", "--wait", "2m"), "Rollbacked")
	require.True(t, a.called("noCar"))
	text, err := json.Marshal(d.Actions)
	require.NoError(t, err)
	require.Contains(t, string(text), "qiao tx rollback")

	a.resolvedTooEarly(h, tried("trip", map[string]error{"hotel": broken}))
}

// resolve resolves the hotel step without stopping the retries first, as a script might.
func (h *operatorFixture) resolve(d operator.Details) string {
	h.Helper()
	for {
		out, err := command("tx", "resolve", d.XID, strconv.FormatInt(d.Parts[1].ID, 10), "--reason", "called the hotel", "--wait", "2m", "--server", h.server.address)
		if err == nil || !strings.Contains(err.Error(), saga.ErrRunning.Error()) { // otherwise a retry of the step is running right now
			require.NoError(h, err, out)
			return out
		}
	}
}

// resolvedTooEarly checks that resolve is refused while the step is running. The running step could repeat the work
// that the operator has done by hand, so the operator must be warned.
func (a *agency) resolvedTooEarly(t *operatorFixture, d operator.Details) {
	held := make(chan struct{})
	a.mu.Lock()
	a.held = held
	a.mu.Unlock()
	<-held
	_, err := command("tx", "resolve", d.XID, strconv.FormatInt(d.Parts[1].ID, 10), "--reason", "called the hotel", "--server", t.server.address)
	a.mu.Lock()
	a.held = nil
	a.mu.Unlock()
	close(held)
	require.ErrorContains(t, err, saga.ErrRunning.Error())
	require.ErrorContains(t, err, "wait until the step has ended")
	require.Contains(t, t.run("tx", "rollback", d.XID, "--reason", "the guest has cancelled", "--wait", "2m"), "Rollbacked")
}
