package machine

import (
	"errors"
	"fmt"
	"strconv"
	"time"

	"github.com/qiao-tx/qiao/saga/expression"
	"github.com/qiao-tx/qiao/saga/internal/fromtext"
	"github.com/qiao-tx/qiao/saga/statelang"
)

// This file starts the calls of a saga's state machine, and handles their results.
//
// A task is a state that calls a service, a script or a nested machine. A run is one
// execution of a task, and is recorded in a Row of the saga log. A run may retry an
// earlier run (RetriedFor) or undo it (CompensatedFor). A looping task has one run
// for each element of a list, and task.element is that element's index, or -1
// outside of a loop.
//
// Nothing here does I/O. For a state "charge card", launch adds a row to the batch
// (the next write to the log) and a call to the current Step. The caller writes the
// batch, makes the call, and passes the result to Returned, which builds the next
// Step.
//
// A fault is an error that the engine raises, such as for an invalid expression, as
// opposed to the error of a service. A Catch is a clause of a state that names the
// next state for an error. A run's business key is an id that a $Sequence expression
// in the state's Input has generated, such as a payment number.

// beginTask starts a task state: a single run, or a loop with one run for each element.
func (x *Execution) beginTask(s *state) {
	if items := x.loopElements(s); len(items) > 0 {
		x.beginLoop(s, items)
		return
	}
	if f := x.launch(&task{state: s, vars: x.vars, element: -1}); f != nil {
		x.fail(f, true /* isFault */)
	}
}

// launch starts one run of a task, by adding its row and its call to the current step. It returns a fault if the saga
// has timed out or the input cannot be evaluated.
func (x *Execution) launch(t *task) *Failure {
	s := t.state
	if x.settings.Timeout > 0 && x.now.Sub(x.Instance.Updated) > x.settings.Timeout {
		f := fault(fmt.Sprintf("the saga lasts longer than %v; it is stopped before state %s", x.settings.Timeout, s.Name))
		f.Expired = true
		return f
	}
	r := &Row{InstanceID: x.Instance.ID, Name: s.Name, Type: s.Type, ForUpdate: s.ForUpdate,
		ServiceName: s.ServiceName, ServiceMethod: s.ServiceMethod, ServiceType: s.ServiceType}
	if s.Type != statelang.ScriptTask { // The run of a script is not logged.
		x.linkToEarlierRun(t, r)
	}
	input, err := x.evaluateInput(s, t.vars, r)
	if err != nil {
		return fault(fmt.Sprintf("state %s: Input: %v", s.Name, err))
	}
	r.Input = fromtext.Plain(input)
	call := Call{State: s.State, Input: input, Mode: x.mode}
	// Origin is the first attempt of the run. Its id identifies the nested instance,
	// or is part of the idempotency key.
	switch s.Type {
	case statelang.ScriptTask:
		r.Status = Running
		r.Started = x.now
		call.Kind = CallScript
	case statelang.CompensateSubMachine:
		call.Kind = CallUndoMachine
		r = x.recordRun(t, r)
		call.Origin = x.Origin(x.Row(r.CompensatedFor))
	case statelang.SubStateMachine:
		call.Kind = CallMachine
		r = x.recordRun(t, r)
		call.Origin = x.Origin(r)
	default:
		r = x.recordRun(t, r)
		call.Origin = x.keyOrigin(r)
	}
	if r.BusinessKey != "" && t.element < 0 {
		x.vars[s.Name+VarBusinessKey] = r.BusinessKey
	}
	call.Row = r
	t.row = r
	x.progressed = true
	x.tasks[r] = t
	x.step.Calls = append(x.step.Calls, call)
	// The runs of a loop and compensations are waited for, even if their state is asynchronous.
	if s.Type == statelang.ServiceTask && s.Async && x.undo == nil && t.element < 0 {
		t.async = true
		x.continueAsync(t)
	}
	return nil
}

// evaluateInput evaluates the arguments of a run. The first id that a $Sequence expression generates becomes the run's business
// key. If the run has inherited a business key from an earlier attempt, that expression gives the inherited key
// instead.
func (x *Execution) evaluateInput(s *state, vars map[string]any, r *Row) ([]any, error) {
	values := make([]any, 0, len(s.input))
	inheritedKey := r.BusinessKey
	for _, v := range s.input {
		value, err := evaluate(v, vars, func(name string) string {
			if id := inheritedKey; id != "" {
				inheritedKey = ""
				return id
			}
			id := x.settings.NewID(name)
			if r.BusinessKey == "" {
				r.BusinessKey = id
			}
			return id
		})
		if err != nil {
			return nil, err
		}
		values = append(values, value)
	}
	return values, nil
}

// linkToEarlierRun links the new row r to the run that it undoes or repeats, if there is one. If an earlier attempt may
// have done its work, r inherits its business key, because a service may detect duplicates by that key alone.
func (x *Execution) linkToEarlierRun(t *task, r *Row) {
	var earlier *Row
	// Find the earlier attempt. For a compensation, it is the previous compensation
	// of the same run. For a loop, it is the last run for the same element.
	// Otherwise it is the row that a recovery or Forward wants to retry, or, during
	// Forward, any last run of the same state.
	switch {
	case x.undo != nil && x.undo.current != nil && t.state.ForCompensation:
		r.CompensatedFor = x.undo.current.ID
		earlier = x.lastCompensationOf(r.CompensatedFor)
	case t.element >= 0:
		r.Name += loopMark + strconv.Itoa(t.element)
		earlier = x.lastRunNamed(r.Name)
		if earlier != nil && x.forAnotherItem(earlier, t.element) {
			return
		}
	case x.rowsToRetry[r.Name] != nil:
		earlier = x.rowsToRetry[r.Name]
	case x.mode == Forwarding:
		earlier = x.lastRunNamed(r.Name)
	}
	delete(x.rowsToRetry, t.state.Name)
	if earlier == nil {
		return
	}
	// If the earlier run has succeeded and was not undone, the machine has simply
	// reached the state again. That is no retry.
	if r.CompensatedFor == "" && !earlier.repeatable() {
		return
	}
	if r.CompensatedFor == "" {
		r.RetriedFor = earlier.ID
	}
	t.inDoubt = earlier.Status != Failed
	// The business key of a nested instance must be unique, so it is inherited only in a recovery, which continues the
	// same instance. In other modes a new instance may be started.
	mayBeInEffect := t.inDoubt && earlier.Compensation != Succeeded
	if mayBeInEffect && (r.Type == statelang.ServiceTask || x.mode == Recovering) {
		r.BusinessKey = earlier.BusinessKey
	}
}

// recordRun adds a run to Rows and to the batch, and returns its row. That is r, unless an earlier attempt's row is
// reused. A retry of row 17 gets the id 17.1, and its compensation gets 17-1. The row of a first attempt has no id yet.
func (x *Execution) recordRun(t *task, r *Row) *Row {
	if existing := x.rowToReuse(t.state, r); existing != nil {
		return x.reuseRow(t.state, existing, r)
	}
	switch {
	case r.RetriedFor != "":
		earlier := x.Row(r.RetriedFor)
		earlier.Superseded = true
		// Walk back to the first attempt, and choose a suffix above all suffixes on
		// the way. The suffixes may skip numbers, as in 17.1, 17.2 and 17.4.
		n := 1
		for earlier.RetriedFor != "" {
			n = max(n, idSuffix(earlier.ID, ".")) + 1
			earlier = x.Row(earlier.RetriedFor)
		}
		r.ID = earlier.ID + "." + strconv.Itoa(n)
	case r.CompensatedFor != "":
		n := 1
		for _, other := range x.compensationsOf(r.CompensatedFor) {
			n = max(n, idSuffix(other.ID, "-")) + 1
		}
		r.ID = r.CompensatedFor + "-" + strconv.Itoa(n)
		x.Row(r.CompensatedFor).Compensation = Running
	}
	x.startRow(r)
	if x.persisted(t.state) {
		// The machine has moved on after any compensation, so a recovery must no
		// longer resume that compensation.
		if x.undo == nil {
			delete(x.vars, varCompensating)
		}
		x.step.Batch.Begun = append(x.step.Batch.Begun, r)
	}
	return r
}

// MaxAttemptRows is an upper bound on the number of rows for the attempts of one state or compensation. Further
// attempts reuse the last row, so that a retry costs the same however many came before it.
const MaxAttemptRows = 10

// rowToReuse returns the earlier attempt's row that the new run r must reuse, or nil if r gets a new row. A row is reused
// if RetryUpdate or CompensateUpdate is set, or to stay within MaxAttemptRows. The attempts of a state are counted by
// the suffix of the last row's id.
func (x *Execution) rowToReuse(s *state, r *Row) *Row {
	m := x.program.Machine
	_, element := r.State()
	switch {
	case element >= 0 && x.loop != nil && x.loop.runs[element] == nil:
		// A new visit of a loop needs new rows, because recovery expects the rows of one visit to be consecutive.
		return nil
	case r.RetriedFor != "":
		earlier := x.Row(r.RetriedFor)
		// Recovery continues from the last row. So MaxAttemptRows applies only to the last row, or to the row of a
		// loop's element.
		limitApplies := element >= 0 || earlier == x.Rows[len(x.Rows)-1]
		atRowLimit := limitApplies && idSuffix(earlier.ID, ".") >= MaxAttemptRows-1
		updateInPlace := effectiveSetting(x.settings.RetryUpdate, m.RetryUpdate, s.RetryUpdate)
		if earlier.Compensation != Succeeded && (atRowLimit || updateInPlace) {
			return earlier
		}
	case r.CompensatedFor != "":
		compensations := x.compensationsOf(r.CompensatedFor)
		if len(compensations) >= MaxAttemptRows {
			return compensations[len(compensations)-1]
		}
		if len(compensations) > 0 && effectiveSetting(x.settings.CompensateUpdate, m.CompensateUpdate, s.CompensateUpdate) {
			return compensations[0]
		}
	}
	return nil
}

// effectiveSetting returns the last of the overrides that is not nil, or defaultValue if all are nil.
func effectiveSetting(defaultValue bool, overrides ...*bool) bool {
	for _, override := range overrides {
		if override != nil {
			defaultValue = *override
		}
	}
	return defaultValue
}

// reuseRow resets the row existing for a new attempt, with the input and business key of r.
func (x *Execution) reuseRow(s *state, existing, r *Row) *Row {
	existing.Status = Running
	existing.Ended = time.Time{}
	existing.Failure = nil
	existing.Output = nil
	existing.OutputText = nil
	existing.Input = r.Input
	existing.BusinessKey = r.BusinessKey
	existing.Superseded = false
	if existing.CompensatedFor != "" {
		x.Row(existing.CompensatedFor).Compensation = Running
	}
	if x.persisted(s) {
		x.step.Batch.Again = append(x.step.Batch.Again, existing)
	}
	return existing
}

// continueAsync runs the state after an asynchronous call without waiting for it.
func (x *Execution) continueAsync(t *task) {
	x.asyncsInFlight++
	x.asyncsInStep++
	if x.asyncsInStep > len(x.program.states) {
		// No variable has changed within this step, so the cycle would never end.
		x.fail(fault("asynchronous states form a cycle; the Output of such a state is not waited for"), true /* isFault */)
		return
	}
	x.continueWith(t.state.Next)
}

// Returned passes the result of a call to the execution, and returns the next step. The result is ignored if the
// instance has already ended.
func (x *Execution) Returned(now time.Time, result Result) Step {
	x.openStep(now)
	t := x.tasks[result.Row]
	if t == nil || x.ended {
		return Step{Ended: x.ended}
	}
	delete(x.tasks, result.Row)
	if t.async {
		x.asyncReturned(t, result)
	} else {
		loopBefore := x.loop
		x.syncReturned(t, result)
		x.snapshotDeferred = x.snapshotCanWait(t.row, loopBefore)
	}
	return x.closeStep()
}

// asyncReturned records the result of an asynchronous call. As in Seata, the run of an asynchronous service succeeds
// even if the service returns an error.
func (x *Execution) asyncReturned(t *task, result Result) {
	x.asyncsInFlight--
	if t.element < 0 {
		t.row.Status = Succeeded
		t.row.Failure = result.Failure
	} else { // The call belongs to a loop that was abandoned. See detachCalls.
		_ = x.applyResult(t, result)
	}
	x.finishRun(t)
	if whenIdle := x.whenIdle; whenIdle != nil && x.asyncsInFlight == 0 {
		x.whenIdle = nil
		whenIdle()
	}
}

// applyResult stores the result of a call in its row and decides the row's status. It returns a fault if the state's
// Status rules cannot decide.
func (x *Execution) applyResult(t *task, result Result) *Failure {
	r := t.row
	r.Failure = result.Failure
	if result.Output != nil {
		r.Output, r.OutputText = fromtext.Split(result.Output)
	}
	if result.Status != "" {
		r.Status = result.Status
	}
	return x.decideTask(t)
}

// syncReturned records the result of a synchronous call, and continues with the loop, the compensation or the next state.
func (x *Execution) syncReturned(t *task, result Result) {
	r := t.row
	machineFault := x.applyResult(t, result)
	if machineFault == nil && result.Output != nil {
		machineFault = x.assignOutputs(t)
	}
	if t.state.Type != statelang.ScriptTask {
		x.finishRun(t)
	}
	catchTarget := x.caughtBy(t)
	if t.element >= 0 {
		x.loopReturned(t, catchTarget, machineFault)
		return
	}
	failed := r.Failure != nil && r.Status != Succeeded
	if failed {
		x.failure = r.Failure
	}
	switch {
	case machineFault != nil:
		x.fail(machineFault, true /* isFault */)
	case failed && catchTarget == "":
		x.fail(r.Failure, false /* isFault */)
	case x.undo != nil:
		x.undoNext(r)
	case catchTarget != "":
		x.continueWith(catchTarget)
	default:
		x.continueWith(t.state.Next)
	}
}

// finishRun marks a run as finished, and adds its row to the batch.
func (x *Execution) finishRun(t *task) {
	r := t.row
	r.Ended = x.now
	if r.Ended.Before(r.Started) {
		r.Ended = r.Started
	}
	if r.CompensatedFor != "" {
		x.Row(r.CompensatedFor).Compensation = r.Status
	}
	if x.persisted(t.state) {
		x.step.Batch.Done = append(x.step.Batch.Done, r)
	}
}

// assignOutputs evaluates the state's Output on the run's result, and sets the variables that it names. It returns a fault if
// an expression cannot be evaluated.
func (x *Execution) assignOutputs(t *task) *Failure {
	values, err := x.evaluateOutputs(t.state, t.row)
	if err != nil {
		return fault(fmt.Sprintf("state %s: Output: %v", t.state.Name, err))
	}
	if t.element >= 0 { // The runs of a loop do not change the saga's variables. endLoop collects their outputs.
		return nil
	}
	// If the run is not logged, a recovery cannot rebuild these variables from its
	// row. So a copy of all variables must be stored.
	if len(values) > 0 && !x.persisted(t.state) {
		x.needsSnapshot = true
	}
	x.updateVars(x.vars, values)
	return nil
}

// evaluateOutputs evaluates the state's Output on the result of a run, and returns the values by variable name. r is nil if the
// run could not begin.
func (x *Execution) evaluateOutputs(s *state, r *Row) (map[string]any, error) {
	var result any
	if r != nil {
		result = r.result()
	}
	values := make(map[string]any, len(s.output))
	for _, o := range s.output {
		v, err := evaluate(o.value, result, noSequence)
		if err != nil {
			return nil, fmt.Errorf("%s: %w", o.name, err)
		}
		mustBeFinite := x.settings.FiniteOnly && x.program.Machine.Persist
		if mustBeFinite && !expression.Finite(v) {
			err := errors.New("the log cannot store an infinite number; test the divisor first")
			return nil, fmt.Errorf("%s: %w", o.name, err)
		}
		values[o.name] = v
	}
	return values, nil
}

// caughtBy returns the state to which a Catch routes the run's error, or "" if there is no error or no matching Catch.
func (x *Execution) caughtBy(t *task) string {
	if t.row.Failure == nil {
		return ""
	}
	return t.row.Failure.CaughtBy(t.state.State)
}

// holds reports whether the condition of a Status rule is true for a run's result or error.
func (r statusRule) holds(row *Row) (bool, error) {
	if r.when.Kind == expression.Exception {
		return row.Failure != nil && row.Failure.Matches(r.when.Argument), nil
	}
	return r.when.True(row.result())
}
