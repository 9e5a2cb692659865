package machine_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/saga/machine"
	"github.com/qiao-tx/qiao/saga/sagalog"
	"github.com/qiao-tx/qiao/saga/statelang"
)

// service holds the JSON fields that all test states which call a service have in common.
const service = `"Type": "ServiceTask", "ServiceName": "s", "ServiceMethod": "m"`

// crashFixture drives the executions of one instance, whose first state is A, and keeps their log.
type crashFixture struct {
	*machine.Execution
	t       *testing.T
	program *machine.Program
	log     *sagalog.Memory
	// answers holds the result for each call, by state and input, such as "A[b]". Other calls get an empty result.
	answers map[string]machine.Result
	rows    int
}

// crashAt runs a machine until it is about to make the call named by stop. It then simulates a crash by reloading the
// machine from its log.
func crashAt(t *testing.T, stop, states string, answers map[string]machine.Result) *crashFixture {
	m, err := statelang.Parse([]byte(`{"Name": "m", "StartState": "A", "States": {` + states + `}}`))
	require.NoError(t, err)
	w := &crashFixture{t: t, log: sagalog.NewMemory(), answers: answers}
	w.program, err = machine.Compile(m)
	require.NoError(t, err)
	w.Execution = machine.New(w.program, settings(), &machine.Instance{ID: "i", StartParams: map[string]any{"items": []any{"a", "b"}}})
	w.drive(w.Begin(time.Now()), stop)
	w.reload()
	return w
}

func (w *crashFixture) reload() {
	log, err := w.log.Load(w.t.Context(), "i")
	require.NoError(w.t, err)
	w.Execution, err = machine.Reload(w.program, settings(), log)
	require.NoError(w.t, err)
}

// drive makes the pending calls, the latest first, until the instance ends or the next call is stop. It returns the
// calls that it has made, each as its state and input.
func (w *crashFixture) drive(step machine.Step, stop string) (made []string) {
	var open []machine.Call
	for {
		for _, c := range step.Calls {
			if c.Row.ID == "" {
				w.rows++
				c.Row.ID = fmt.Sprint(w.rows)
			}
		}
		if !step.Batch.Empty() {
			require.NoError(w.t, w.log.Write(w.t.Context(), &step.Batch))
		}
		if step.Ended {
			return made
		}
		open = append(open, step.Calls...)
		c := open[len(open)-1]
		open = open[:len(open)-1]
		call := fmt.Sprint(c.State.Name, c.Input)
		if call == stop {
			return made
		}
		made = append(made, call)
		result := w.answers[call]
		result.Row = c.Row
		step = w.Returned(time.Now(), result)
	}
}

// finish checks that an operation has succeeded, and drives the instance from the operation's step to the end.
func (w *crashFixture) finish(step machine.Step, err error) []string {
	require.NoError(w.t, err)
	return w.drive(step, "")
}

const eachItem = `"Input": ["$.[loopElement]"], "Loop": {"Collection": "$.[items]"}`

// Recovery must separate two visits of a loop, even if the log has no row of another state between them.
func TestACrashInTheSecondVisitOfALoop(t *testing.T) {
	w := crashAt(t, "A[c]", `
		"A": {`+service+`, `+eachItem+`, "Next": "Which"},
		"Which": {"Type": "Choice", "Choices": [{"Expression": "[items].size() == 2", "Next": "Page"}], "Default": "Done"},
		"Page": {`+service+`, "IsPersist": false, "Output": {"items": "$.#root"}, "Next": "A"},
		"Done": {"Type": "Succeed"}`, map[string]machine.Result{"Page[]": {Output: []any{"c", "d", "e"}}})
	assert.Equal(t, []string{"A[c]", "A[d]", "A[e]"}, w.finish(w.Resume(time.Now()), nil))
}

// The second visit of the loop repeats the element that failed in the first visit. If both runs shared one row,
// recovery would take the repetition for a part of the first visit.
func TestACrashInALoopThatIsEnteredAgainAfterAnError(t *testing.T) {
	answers := map[string]machine.Result{"A[b]": {Failure: &machine.Failure{Class: "Busy"}}, "Page[]": {Output: []any{"c", "d", "e"}}}
	w := crashAt(t, "A[e]", `
		"A": {`+service+`, `+eachItem+`, "IsRetryPersistModeUpdate": true, "Catch": [{"Exceptions": ["Busy"], "Next": "Page"}]},
		"Page": {`+service+`, "IsPersist": false, "Output": {"items": "$.#root"}, "Next": "A"}`, answers)
	assert.Equal(t, []string{"A[e]"}, w.finish(w.Resume(time.Now()), nil))
}

func TestACrashInTheLoopOfAnAsynchronousState(t *testing.T) {
	w := crashAt(t, "A[b]", `"A": {`+service+`, "IsAsync": true, `+eachItem+`}`, nil)
	assert.Equal(t, []string{"A[b]"}, w.finish(w.Resume(time.Now()), nil))
}

func TestForwardAfterACrashRepeatsAsynchronousCalls(t *testing.T) {
	for stop, want := range map[string][]string{"B[]": {"A[]", "B[]"}, "A[]": {"A[]"}} {
		w := crashAt(t, stop, `"A": {`+service+`, "IsAsync": true, "Next": "B"}, "B": {`+service+`}`, nil)
		assert.ElementsMatch(t, want, w.finish(w.Forward(time.Now(), nil, false, nil)))
		assert.Equal(t, machine.Succeeded, w.Instance.Status)
	}
}

func TestASagaThatIsStoppedHalfWayHasNotSucceeded(t *testing.T) {
	w := crashAt(t, "B[]", `"A": {`+service+`, "Next": "B"}, "B": {`+service+`, "IsPersist": false, "Next": "C"}, "C": {`+service+`}`, nil)
	assert.Empty(t, w.finish(w.Compensate(time.Now(), nil)))
	assert.Equal(t, machine.Failed, w.Instance.Status)
}

func TestASagaThatHasChangedDataSinceItWasUndoneIsNotUndone(t *testing.T) {
	w := crashAt(t, "", `
		"A": {`+service+`, "CompensateState": "U", "Next": "B"},
		"B": {`+service+`, "Catch": [{"Exceptions": ["Away"], "Next": "Undo"}], "Next": "C"},
		"C": {`+service+`, "IsForUpdate": true, "Next": "Fail"},
		"U": {`+service+`}, "Undo": {"Type": "CompensationTrigger"}, "Fail": {"Type": "Fail"}`,
		map[string]machine.Result{"B[]": {Failure: &machine.Failure{Class: "Away"}}})
	w.answers = nil
	assert.Equal(t, []string{"B[]", "C[]"}, w.finish(w.Forward(time.Now(), nil, false, nil)))
	assert.Equal(t, machine.Failed, w.Instance.Compensation)
}

func TestACrashInASagaThatWentOnAfterItWasUndone(t *testing.T) {
	w := crashAt(t, "", `
		"A": {`+service+`, "CompensateState": "U", "Next": "B"},
		"B": {`+service+`, "CompensateState": "V", "Catch": [{"Exceptions": ["Away"], "Next": "Undo"}]},
		"U": {`+service+`}, "V": {`+service+`}, "Undo": {"Type": "CompensationTrigger"}`,
		map[string]machine.Result{"B[]": {Failure: &machine.Failure{Class: "Away", Network: machine.NotSent}}})
	require.Equal(t, machine.Succeeded, w.Instance.Compensation)
	step, err := w.Forward(time.Now(), nil, false, nil)
	require.NoError(t, err)
	w.drive(step, "B[]")
	w.reload()
	assert.Equal(t, []string{"V[]"}, w.finish(w.Compensate(time.Now(), nil)))
}

// If a crashed saga cannot be undone, its compensation status must show that. With an empty status, a parent machine
// would assume that the saga was undone.
func TestACrashedSagaThatCannotBeUndoneSaysSo(t *testing.T) {
	w := crashAt(t, "A[]", `"A": {`+service+`, "IsForUpdate": true}`, nil)
	assert.Empty(t, w.finish(w.Compensate(time.Now(), nil)))
	assert.Equal(t, machine.Unknown, w.Instance.Compensation)
}

func TestTheFailedCompensationOfAStateThatIsNotLogged(t *testing.T) {
	w := crashAt(t, "", `
		"A": {`+service+`, "CompensateState": "U", "Next": "B"},
		"B": {`+service+`, "CompensateState": "U", "IsPersist": false, "Next": "Undo"},
		"U": {`+service+`}, "Undo": {"Type": "CompensationTrigger"}`, map[string]machine.Result{"U[]": {Failure: &machine.Failure{Class: "Busy"}}})
	_, err := w.CompensateExcept(time.Now(), "1")
	assert.ErrorIs(t, err, machine.ErrDenied)
}

// The variables that a Choice reads do not change between two asynchronous calls, so the engine must detect the cycle
// and fail the saga.
func TestACycleOfAsynchronousStatesEnds(t *testing.T) {
	w := crashAt(t, "", `
		"A": {`+service+`, "IsAsync": true, "Next": "Which"},
		"Which": {"Type": "Choice", "Choices": [{"Expression": "[ready] == null", "Next": "A"}], "Default": "Done"},
		"Done": {"Type": "Succeed"}`, nil)
	assert.Contains(t, w.Instance.Failure.Message, "form a cycle")
}
