//go:build linux

package javatc

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/client"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/saga"
	"github.com/qiao-tx/qiao/saga/sagalog"
)

// booking is a saga of two services, of which the second may fail.
const booking = `{"Name": "booking", "StartState": "Hotel", "Version": "1", %s "States": {
  "Hotel": {"Type": "ServiceTask", "ServiceName": "hotel", "ServiceMethod": "book", "CompensateState": "CancelHotel",
    "Input": [{"guest": "$.[guest]"}], "Output": {"room": "$.room"}, "Next": "Flight"},
  "Flight": {"Type": "ServiceTask", "ServiceName": "flight", "ServiceMethod": "book", "CompensateState": "CancelFlight",
    "Catch": [{"Exceptions": ["NoSeat"], "Next": "Undo"}], "Next": "Done"},
  "CancelHotel": {"Type": "ServiceTask", "ServiceName": "hotel", "ServiceMethod": "cancel", "Input": ["$.[room]"]},
  "CancelFlight": {"Type": "ServiceTask", "ServiceName": "flight", "ServiceMethod": "cancel"},
  "Undo": {"Type": "CompensationTrigger", "Next": "Failed"},
  "Failed": {"Type": "Fail", "ErrorCode": "SOLD_OUT"},
  "Done": {"Type": "Succeed"}}}`

// travel is the fixture of a saga scenario: services with scripted results, and a record of their calls.
type travel struct {
	t      *testing.T
	app    *client.Client
	db     *sql.DB
	mu     sync.Mutex
	calls  []string
	answer map[string][]error // the results of the next calls, by method
	flow   *saga.Flow[string, string]
}

// book is the saga booking, written as Go code.
func (w *travel) book(c *saga.Context, _ string) (string, error) {
	room, err := saga.Step(c, "hotel", func(ctx context.Context) (string, error) { return "12b", w.call(ctx, "hotel") },
		func(ctx context.Context, room string) error { return w.call(ctx, "cancel hotel "+room) })
	if err != nil {
		return "", err
	}
	_, err = saga.Step(c, "flight", func(ctx context.Context) (string, error) { return "", w.call(ctx, "flight") },
		func(ctx context.Context, _ string) error { return w.call(ctx, "cancel flight") })
	var step *saga.StepError
	if errors.As(err, &step) {
		if f := step.Failure(); !f.Matches("NoSeat") {
			return "", saga.Halt(err)
		}
	}
	return room, err
}

func (w *travel) call(ctx context.Context, method string) error {
	w.mu.Lock()
	w.calls = append(w.calls, method)
	var err error
	if next := w.answer[method]; len(next) > 0 {
		err, w.answer[method] = next[0], next[1:]
	}
	w.mu.Unlock()
	if errors.Is(err, errHang) {
		<-ctx.Done()
		return ctx.Err()
	}
	return err
}

var (
	errHang   = errors.New("hang until the engine stops")
	errNoSeat = &saga.Exception{Class: "NoSeat", Message: "the flight is full"}
)

func newTravel(t *testing.T, tc *coordinator, answer map[string][]error) *travel {
	t.Helper()
	w := &travel{t: t, answer: maps.Clone(answer)}
	db, err := sql.Open("sqlite", testenv.SQLite(t))
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, db.Close()) })
	require.NoError(t, sagalog.CreateTables(t.Context(), db))
	w.db = db
	w.app = tc.openClient(t, client.Config{ApplicationID: newApplicationID()})
	return w
}

// engine opens a saga engine for the application. stop ends it like a crash, except that the running services are
// notified.
func (w *travel) engine(timeout time.Duration, strategy string) (e *saga.Engine, stop func()) {
	w.t.Helper()
	store, err := sagalog.OpenSQL(w.t.Context(), sagalog.Config{DB: w.db})
	require.NoError(w.t, err)
	e, err = saga.Open(w.t.Context(), saga.Config{Store: store, Coordinator: w.app.Saga(), Timeout: timeout, Logger: slog.New(slog.DiscardHandler)})
	require.NoError(w.t, err)
	require.NoError(w.t, e.Func("hotel", "book", func(ctx context.Context, _ map[string]any) (map[string]any, error) {
		return map[string]any{"room": "12b"}, w.call(ctx, "hotel")
	}))
	require.NoError(w.t, e.Func("hotel", "cancel", func(ctx context.Context, room string) error { return w.call(ctx, "cancel hotel "+room) }))
	require.NoError(w.t, e.Func("flight", "book", func(ctx context.Context) error { return w.call(ctx, "flight") }))
	require.NoError(w.t, e.Func("flight", "cancel", func(ctx context.Context) error { return w.call(ctx, "cancel flight") }))
	_, err = e.Define(w.t.Context(), []byte(withStrategy(strategy)))
	require.NoError(w.t, err)
	w.flow = saga.Code("booking", "1", w.book)
	require.NoError(w.t, e.Register(w.t.Context(), w.flow))
	var once sync.Once
	stop = func() {
		once.Do(func() {
			ctx, cancel := context.WithCancel(context.Background())
			cancel()
			_ = e.Close(ctx)
			require.NoError(w.t, store.Close())
		})
	}
	w.t.Cleanup(stop)
	return e, stop
}

func withStrategy(strategy string) string {
	if strategy != "" {
		strategy = `"RecoverStrategy": "` + strategy + `",`
	}
	return fmt.Sprintf(booking, strategy)
}

// sagaScenario is a saga test case that runs against each coordinator.
type sagaScenario struct {
	name   string
	answer map[string][]error
	// first is the saga's status when Start ends, and last is its status after the coordinator has driven it to its
	// end.
	first, last string
	calls       []string
	status      protocol.GlobalStatus
	// crash stops the engine while the flight is being booked. The coordinator's timeout then decides how the next
	// engine continues.
	crash    bool
	strategy string
	// code selects the saga that is written in Go, instead of the state machine.
	code bool
}

var sagaScenarios = []sagaScenario{
	{name: "success", first: "SU/", last: "SU/", calls: []string{"hotel", "flight"}, status: protocol.StatusCommitted},
	{name: "an error that leads to compensation", answer: map[string][]error{"flight": {errNoSeat}},
		first: "UN/SU", last: "UN/SU", calls: []string{"hotel", "flight", "cancel flight", "cancel hotel 12b"}, status: protocol.StatusRollbacked},
	{name: "an error that leads nowhere goes forward", answer: map[string][]error{"flight": {errStop}},
		first: "UN/", last: "SU/", calls: []string{"hotel", "flight", "flight"}, status: protocol.StatusCommitted},
	{name: "a compensation that fails is repeated", answer: map[string][]error{"flight": {errNoSeat}, "cancel hotel 12b": {errStop}},
		first: "UN/UN", last: "UN/SU", calls: []string{"hotel", "flight", "cancel flight", "cancel hotel 12b", "cancel hotel 12b"},
		status: protocol.StatusRollbacked},
	{name: "the time-out of a saga that is left alone compensates", crash: true, answer: map[string][]error{"flight": {errHang}},
		last: "UN/SU", calls: []string{"hotel", "flight", "cancel flight", "cancel hotel 12b"}, status: protocol.StatusRollbacked}, // the status that the engine reports
	{name: "or goes forward, if the machine wants that", crash: true, strategy: "Forward", answer: map[string][]error{"flight": {errHang}},
		last: "SU/", calls: []string{"hotel", "flight", "flight"}, status: protocol.StatusCommitted},
	{name: "code that succeeds", code: true, first: "SU/", last: "SU/", calls: []string{"hotel", "flight"}, status: protocol.StatusCommitted},
	{name: "code that fails is undone", code: true, answer: map[string][]error{"flight": {errNoSeat}},
		first: "FA/SU", last: "FA/SU", calls: []string{"hotel", "flight", "cancel flight", "cancel hotel 12b"}, status: protocol.StatusRollbacked},
	{name: "code that halts goes forward", code: true, answer: map[string][]error{"flight": {errStop}},
		first: "UN/", last: "SU/", calls: []string{"hotel", "flight", "flight"}, status: protocol.StatusCommitted},
	{name: "an undo of code that fails is repeated", code: true, answer: map[string][]error{"flight": {errNoSeat}, "cancel hotel 12b": {errStop}},
		first: "FA/FA", last: "FA/SU", calls: []string{"hotel", "flight", "cancel flight", "cancel hotel 12b", "cancel hotel 12b"},
		status: protocol.StatusRollbacked},
	{name: "the time-out of code that is left alone undoes it", code: true, crash: true, answer: map[string][]error{"flight": {errHang}},
		last: "FA/SU", calls: []string{"hotel", "flight", "cancel flight", "cancel hotel 12b"}, status: protocol.StatusRollbacked},
}

func (s sagaScenario) begin(t *testing.T, w *travel, e *saga.Engine) (id string) {
	if s.code {
		started, err := w.flow.Start(t.Context(), e, "Bai", saga.StartOptions{})
		require.NoError(t, err)
		return started.ID
	}
	run, err := e.StartAsync(t.Context(), "booking", map[string]any{"guest": "Bai"}, saga.StartOptions{})
	require.NoError(t, err)
	return run.ID
}

// sagaEnd is the result of a scenario: the status in the saga log, the status at the coordinator, and the calls of the
// services.
type sagaEnd struct {
	logged string
	status protocol.GlobalStatus
	calls  []string
}

// end waits until the coordinator and the engine are done with a saga.
func (w *travel) end(tc *coordinator, e *saga.Engine, id string) (end sagaEnd) {
	final := []protocol.GlobalStatus{protocol.StatusCommitted, protocol.StatusRollbacked, protocol.StatusTimeoutRollbacked}
	if tc.java {
		final = []protocol.GlobalStatus{protocol.StatusFinished}
	}
	require.EventuallyWithT(w.t, func(c *assert.CollectT) {
		status, err := w.app.TM().Status(w.t.Context(), id)
		require.NoError(c, err)
		require.Contains(c, final, status)
		got, err := e.Get(w.t.Context(), id)
		require.NoError(c, err)
		require.False(c, got.Running)
		end = sagaEnd{logged: string(got.Status) + "/" + string(got.Compensation), status: status}
	}, 2*patience, pollInterval)
	w.mu.Lock()
	defer w.mu.Unlock()
	end.calls = slices.Clone(w.calls)
	return end
}

// crashed stops an engine during the second call of a saga, and lets a successor finish the saga. If the result differs
// from want, and either engine may have run out of time, it starts again with twice the timeout.
func (s sagaScenario) crashed(t *testing.T, tc *coordinator, want sagaEnd) sagaEnd {
	for timeout := 10 * time.Second; ; timeout *= 2 {
		w := newTravel(t, tc, s.answer)
		e, stop := w.engine(timeout, s.strategy)
		began := time.Now()
		id := s.begin(t, w, e)
		require.Eventually(t, func() bool {
			w.mu.Lock()
			defer w.mu.Unlock()
			return len(w.calls) == 2 || time.Since(began) > timeout
		}, 2*patience, time.Millisecond)
		stop()
		if time.Since(began) < timeout {
			// The successor takes over when the saga is as old as the successor's timeout, and then has the same time
			// again to finish. After that, it no longer reports the end. The coordinator asks for it instead, and sets
			// the status TimeoutRollbacked.
			successor, _ := w.engine(2*timeout, s.strategy)
			end := w.end(tc, successor, id)
			if time.Since(began) < 4*timeout || assert.ObjectsAreEqual(want, end) {
				return end
			}
			t.Logf("the saga ended after %v as %+v; the story begins again", time.Since(began), end)
		}
		require.Less(t, timeout, time.Minute, "the saga always runs out of time")
	}
}

// undisturbed lets one engine begin and end the saga.
func (s sagaScenario) undisturbed(t *testing.T, tc *coordinator) sagaEnd {
	w := newTravel(t, tc, s.answer)
	e, _ := w.engine(ampleTimeout, s.strategy)
	id := s.begin(t, w, e)
	got, err := e.Wait(t.Context(), id)
	if !errors.Is(err, saga.ErrRunning) { // the saga runs again if the coordinator has already resumed it
		require.NoError(t, err)
		assert.Contains(t, []string{s.first, s.last}, string(got.Status)+"/"+string(got.Compensation), "%v", got.Failure)
	}
	return w.end(tc, e, id)
}

func (s sagaScenario) run(t *testing.T, tc *coordinator) {
	want := sagaEnd{s.last, s.status, s.calls}
	if tc.java {
		want.status = protocol.StatusFinished
	}
	if s.crash {
		assert.Equal(t, want, s.crashed(t, tc, want))
	} else {
		assert.Equal(t, want, s.undisturbed(t, tc))
	}
}

func runSagaScenarios(t *testing.T, tc *coordinator) {
	for _, s := range sagaScenarios {
		t.Run("sagas: "+s.name, func(t *testing.T) {
			t.Parallel()
			s.run(t, tc)
		})
	}
}
