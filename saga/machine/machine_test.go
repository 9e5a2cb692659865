package machine_test

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"

	"github.com/qiao-tx/qiao/saga/machine"
	"github.com/qiao-tx/qiao/saga/sagalog"
	"github.com/qiao-tx/qiao/saga/statelang"
)

// world drives the executions of one machine. It simulates the log, the clock and the services.
type world struct {
	t       *rapid.T
	program *machine.Program
	log     *sagalog.Memory
	now     time.Time
	ids     int
	// answers holds the services' responses, by state and loop element. A repeated call gets the same response.
	answers map[string]string
	// crash is called at each step, and reports whether the engine crashes there.
	crash func() bool
	// calls lists the calls in the order in which they were made. done holds the calls whose results are in the log.
	calls []string
	done  map[string]bool
}

var errCrash = fmt.Errorf("crash")

func settings() machine.Settings {
	return machine.Settings{NewID: func(string) string { return "id" }}
}

// play runs the instance to its end, and recovers it after each crash.
func (w *world) play(params map[string]any) *machine.Execution {
	x := machine.New(w.program, settings(), &machine.Instance{ID: "saga", MachineID: "m", StartParams: params})
	step := x.Begin(w.tick())
	for {
		err := w.drive(x, step)
		if err == nil {
			return x
		}
		log, lost := w.log.Load(context.Background(), "saga")
		if lost != nil { // The engine crashed before it had logged the instance.
			return w.play(params)
		}
		log = throughJSON(w.t, log)
		x, err = machine.Reload(w.program, settings(), log)
		require.NoError(w.t, err)
		if !log.Instance.Live {
			return x
		}
		step = x.Resume(w.tick())
	}
}

func (w *world) tick() time.Time {
	w.now = w.now.Add(time.Millisecond)
	return w.now
}

// throughJSON copies a log by encoding and decoding it as JSON, as storing it in a database would.
func throughJSON(t *rapid.T, log *machine.Log) *machine.Log {
	var own machine.Log
	text, err := json.Marshal(log)
	require.NoError(t, err)
	require.NoError(t, json.Unmarshal(text, &own))
	return &own
}

// drive carries out steps until the instance ends or the engine crashes. Concurrent calls return in any order.
func (w *world) drive(x *machine.Execution, step machine.Step) error {
	var open []machine.Call
	for {
		if w.crash() {
			return errCrash
		}
		for _, r := range step.Batch.Begun {
			if r.ID == "" {
				w.ids++
				r.ID = fmt.Sprintf("r%04d", w.ids)
			}
		}
		if !step.Batch.Empty() {
			require.NoError(w.t, w.log.Write(context.Background(), &step.Batch))
		}
		for _, r := range step.Batch.Done {
			w.done[runOf(x, r)] = true
		}
		if step.Ended {
			return nil
		}
		open = append(open, step.Calls...)
		if w.crash() {
			return errCrash
		}
		require.NotEmpty(w.t, open, "an instance that has not ended waits for a call")
		i := rapid.IntRange(0, len(open)-1).Draw(w.t, "returns")
		c := open[i]
		open = slices.Delete(open, i, i+1)
		require.False(w.t, w.done[runOf(x, c.Row)], "%s is called though its end is in the log", c.Row.Name)
		step = x.Returned(w.tick(), w.answer(c))
	}
}

// runOf returns a name for the work that a row does. All attempts of the same work have the same name.
func runOf(x *machine.Execution, r *machine.Row) string {
	if r.CompensatedFor != "" {
		return "the undoing of " + r.CompensatedFor
	}
	return x.Origin(r).ID
}

func (w *world) answer(c machine.Call) machine.Result {
	name := c.Row.Name
	if c.Row.CompensatedFor != "" {
		name += " of " + c.Row.CompensatedFor
	}
	w.calls = append(w.calls, name)
	r := machine.Result{Row: c.Row, Output: map[string]any{"of": c.Row.Name}}
	if class := w.answers[c.Row.Name]; class != "" {
		r.Output = nil
		r.Failure = &machine.Failure{Class: class, Message: "no"}
	}
	return r
}

// drawMachine generates a random machine: a chain of tasks with loops, choices, catches and compensations, and a
// CompensationTrigger that is followed by another state.
func drawMachine(t *rapid.T) *machine.Program {
	n := rapid.IntRange(1, 6).Draw(t, "tasks")
	var states []string
	for i := range n {
		next := fmt.Sprintf("T%d", i+1)
		if i == n-1 {
			next = "End"
		}
		s := fmt.Sprintf(`"T%d": {"Type": "ServiceTask", "ServiceName": "s", "ServiceMethod": "m", "Output": {"v%d": "$.[of]"}, "Next": %q`, i, i, next)
		form := rapid.IntRange(0, 4).Draw(t, "form")
		if form != 1 && rapid.Bool().Draw(t, "compensated") {
			s += fmt.Sprintf(`, "CompensateState": "U%d"`, i)
			states = append(states, fmt.Sprintf(`"U%d": {"Type": "ServiceTask", "ServiceName": "s", "ServiceMethod": "u"}`, i))
		}
		if rapid.Bool().Draw(t, "caught") {
			s += `, "Catch": [{"Exceptions": ["Known"], "Next": "Undo"}]`
		}
		switch form {
		case 0:
			s += `, "Loop": {"Parallel": 2, "Collection": "$.[items]"}`
		case 1: // This state has no compensation, because a run that is not logged cannot be undone after a crash.
			s += `, "IsPersist": false`
		case 2:
			s += `, "IsAsync": true`
		}
		if rapid.Bool().Draw(t, "update") {
			s += `, "IsRetryPersistModeUpdate": true`
		}
		states = append(states, s+"}")
	}
	after := rapid.SampledFrom([]string{``, `, "Next": "Failed"`, `, "Next": "Tell"`, `, "Next": "Count"`}).Draw(t, "after")
	states = append(states, `"Undo": {"Type": "CompensationTrigger"`+after+`}`, `"Failed": {"Type": "Fail", "ErrorCode": "E"}`, `"End": {"Type": "Succeed"}`,
		`"Count": {"Type": "ScriptTask", "ScriptContent": "1", "Next": "Tell"}`,
		`"Tell": {"Type": "ServiceTask", "ServiceName": "s", "ServiceMethod": "m", "Next": "Failed"}`)
	m, err := statelang.Parse([]byte(`{"Name": "m", "StartState": "T0", "States": {` + strings.Join(states, ",\n") + `}}`))
	require.NoError(t, err)
	p, err := machine.Compile(m)
	require.NoError(t, err)
	return p
}

func newWorld(t *rapid.T, p *machine.Program, answers map[string]string, crash func() bool) *world {
	return &world{t: t, program: p, log: sagalog.NewMemory(), now: time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC), answers: answers, crash: crash, done: map[string]bool{}}
}

// The engine may crash before and after any write. The instance must still end as it does without crashes, call the
// same services, and undo the same runs. A call whose result is in the log must not be made again (see drive).
func TestCrashesChangeNothing(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		p := drawMachine(t)
		answers := map[string]string{}
		for _, name := range p.Machine.Order {
			s := p.Machine.States[name]
			class := rapid.SampledFrom([]string{"", "", "", "Known", "Other"}).Draw(t, "answer of "+name)
			if s.Loop != nil { // All elements get the same response, because timing decides which element fails first.
				for i := range 3 {
					answers[fmt.Sprintf("%s-loop-%d", name, i)] = class
				}
			} else if name != "Tell" && name != "Count" && (!s.IsTask() || s.Persist) {
				answers[name] = class
			}
		}
		params := map[string]any{"items": []any{"a", "b", "c"}[:rapid.IntRange(1, 3).Draw(t, "items")]}
		calm := newWorld(t, p, answers, func() bool { return false })
		want := calm.play(params)
		left := rapid.IntRange(1, 8).Draw(t, "crashes")
		wild := newWorld(t, p, answers, func() bool {
			if left == 0 || rapid.IntRange(0, 3).Draw(t, "crash") > 0 {
				return false
			}
			left--
			return true
		})
		got := wild.play(params)
		assert.Equal(t, want.Instance.Status, got.Instance.Status)
		assert.Equal(t, want.Instance.Compensation, got.Instance.Compensation)
		assert.Equal(t, want.Instance.Failure, got.Instance.Failure)
		assert.Equal(t, undoneStates(want), undoneStates(got), "what was undone, in its order")
		if !anyLoop(p, want) { // Timing decides which elements of a failing loop are run.
			assert.Equal(t, distinctCalls(calm.calls), distinctCalls(wild.calls))
			assert.Equal(t, want.Variables(), got.Variables())
		}
	})
}

// undoneStates lists the compensation states that have succeeded, each once. It leaves out the rows of loop elements.
func undoneStates(x *machine.Execution) []string {
	var names []string
	for _, r := range x.Rows {
		name, element := r.State()
		if r.IsCompensation() && r.Status == machine.Succeeded && (element < 0 && !slices.Contains(names, name)) {
			names = append(names, name)
		}
	}
	return names
}

func anyLoop(p *machine.Program, _ *machine.Execution) bool {
	for _, s := range p.Machine.States {
		if s.Loop != nil {
			return true
		}
	}
	return false
}

// distinctCalls returns the sorted names of the calls, without duplicates and without row ids.
func distinctCalls(calls []string) []string {
	var names []string
	for _, c := range calls {
		name, _, _ := strings.Cut(c, " of ")
		if !slices.Contains(names, name) {
			names = append(names, name)
		}
	}
	slices.Sort(names)
	return names
}

func TestWaitsBetweenAttempts(t *testing.T) {
	rules := []statelang.Retry{{Exceptions: []string{"Busy"}, IntervalSeconds: 1, MaxAttempts: 3, BackoffRate: 2}, {IntervalSeconds: 0.5, MaxAttempts: 1}}
	busy := &machine.Failure{Class: "Busy"}
	lost := &machine.Failure{Class: "x", Network: machine.NoAnswer}
	var a machine.Attempts
	var waits []time.Duration
	for _, f := range []*machine.Failure{busy, lost, busy, busy, busy} {
		wait, again := a.Next(rules, f)
		if !again {
			wait = -1
		}
		waits = append(waits, wait)
	}
	assert.Equal(t, []time.Duration{time.Second, time.Second / 2, 2 * time.Second, 4 * time.Second, -1}, waits)
	_, again := a.Next(rules, &machine.Failure{Class: "Other"})
	assert.False(t, again, "no rule names it")
}

// A skipped state must stay skipped after a crash in the script that follows it. Scripts are not logged, so the skipped
// run is then the last row in the log.
func TestASkippedStateStaysSkippedAfterACrash(t *testing.T) {
	m, err := statelang.Parse([]byte(`{"Name": "m", "StartState": "Pay", "States": {
		"Pay": {"Type": "ServiceTask", "ServiceName": "s", "ServiceMethod": "m", "Next": "Count"},
		"Count": {"Type": "ScriptTask", "ScriptContent": "1"}}}`))
	require.NoError(t, err)
	p, err := machine.Compile(m)
	require.NoError(t, err)
	now := time.Now()
	x := machine.New(p, machine.Settings{}, &machine.Instance{ID: "i"})
	pay := x.Begin(now).Calls[0].Row
	pay.ID = "r"
	require.True(t, x.Returned(now, machine.Result{Row: pay, Failure: &machine.Failure{Class: "Busy"}}).Ended)
	reloaded := func() *machine.Execution {
		again, err := machine.Reload(p, machine.Settings{}, &machine.Log{Instance: x.Instance, Rows: x.Rows})
		require.NoError(t, err)
		return again
	}
	step, err := reloaded().Forward(now, nil, true, nil)
	require.NoError(t, err)
	require.Equal(t, "Count", step.Calls[0].State.Name)
	step = reloaded().Resume(now)
	require.Len(t, step.Calls, 1)
	require.Equal(t, "Count", step.Calls[0].State.Name)
}

// An asynchronous call that a crash has interrupted has an unknown outcome. Once it has been undone, it must not be
// made again.
func TestWhatIsUndoneIsNotCalledAgain(t *testing.T) {
	m, err := statelang.Parse([]byte(`{"Name": "m", "StartState": "Pay", "States": {
		"Pay": {"Type": "ServiceTask", "ServiceName": "s", "ServiceMethod": "pay", "IsAsync": true, "CompensateState": "Refund", "Next": "Ship"},
		"Ship": {"Type": "ServiceTask", "ServiceName": "s", "ServiceMethod": "ship", "CompensateState": "Return"},
		"Refund": {"Type": "ServiceTask", "ServiceName": "s", "ServiceMethod": "refund"},
		"Return": {"Type": "ServiceTask", "ServiceName": "s", "ServiceMethod": "return"}}}`))
	require.NoError(t, err)
	p, err := machine.Compile(m)
	require.NoError(t, err)
	now := time.Now()
	x := machine.New(p, machine.Settings{}, &machine.Instance{ID: "i"})
	for i, c := range x.Begin(now).Calls {
		c.Row.ID = fmt.Sprint(i)
	}
	reloaded := func() *machine.Execution {
		again, err := machine.Reload(p, machine.Settings{}, &machine.Log{Instance: x.Instance, Rows: x.Rows})
		require.NoError(t, err)
		x = again
		return again
	}
	_, err = reloaded().Compensate(now, nil)
	require.NoError(t, err)
	step := reloaded().Resume(now)
	require.Len(t, step.Calls, 1)
	require.Equal(t, "Return", step.Calls[0].State.Name)
	step = x.Returned(now, machine.Result{Row: step.Calls[0].Row})
	require.Len(t, step.Calls, 1)
	require.Equal(t, "Refund", step.Calls[0].State.Name)
	require.True(t, x.Returned(now, machine.Result{Row: step.Calls[0].Row}).Ended)
}

// A state that was undone and runs again needs a new idempotency key. The service remembers the old key, and would drop
// the call as a duplicate.
func TestWhatWasUndoneIsDoneAnew(t *testing.T) {
	m, err := statelang.Parse([]byte(`{"Name": "m", "StartState": "Book", "States": {
		"Book": {"Type": "ServiceTask", "ServiceName": "s", "ServiceMethod": "book", "CompensateState": "Cancel", "Next": "Pay"},
		"Pay": {"Type": "ServiceTask", "ServiceName": "s", "ServiceMethod": "pay", "CompensateState": "Refund"},
		"Cancel": {"Type": "ServiceTask", "ServiceName": "s", "ServiceMethod": "cancel"},
		"Refund": {"Type": "ServiceTask", "ServiceName": "s", "ServiceMethod": "refund"}}}`))
	require.NoError(t, err)
	p, err := machine.Compile(m)
	require.NoError(t, err)
	for _, update := range []bool{false, true} {
		now := time.Now()
		ids := 0
		of := machine.Settings{RetryUpdate: update}
		x := machine.New(p, of, &machine.Instance{ID: "i"})
		call := func(step machine.Step, name string, f *machine.Failure) (origin string, next machine.Step) {
			require.Len(t, step.Calls, 1)
			c := step.Calls[0]
			require.Equal(t, name, c.State.Name)
			ids++
			if c.Row.ID == "" {
				c.Row.ID = fmt.Sprint(ids)
			}
			return c.Origin.ID, x.Returned(now, machine.Result{Row: c.Row, Failure: f})
		}
		reload := func() {
			x, err = machine.Reload(p, of, &machine.Log{Instance: x.Instance, Rows: x.Rows})
			require.NoError(t, err)
		}
		_, step := call(x.Begin(now), "Book", nil)
		paid, _ := call(step, "Pay", &machine.Failure{Class: "Busy"})
		reload()
		step, err = x.Compensate(now, nil)
		require.NoError(t, err)
		_, step = call(step, "Refund", nil)
		call(step, "Cancel", &machine.Failure{Class: "Busy", Network: machine.NotSent})
		reload()
		step, err = x.Forward(now, nil, false, nil)
		require.NoError(t, err)
		again, _ := call(step, "Pay", nil)
		require.NotEqual(t, paid, again)
		reload()
		step, err = x.Compensate(now, nil)
		require.NoError(t, err)
		undone, _ := call(step, "Refund", nil)
		require.Equal(t, again, undone)
	}
}
