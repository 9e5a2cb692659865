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

// begin runs a task, or each element of its loop.
func (x *Execution) begin(s *state) {
	if items := x.elements(s); len(items) > 0 {
		x.beginLoop(s, items)
		return
	}
	if f := x.launch(&task{state: s, vars: x.vars, element: -1}); f != nil {
		x.fail(f, true)
	}
}

// launch writes the row of a run and calls for it. It returns what is wrong with
// the machine.
func (x *Execution) launch(t *task) *Failure {
	s := t.state
	if x.settings.Timeout > 0 && x.now.Sub(x.Instance.Updated) > x.settings.Timeout {
		f := fault(fmt.Sprintf("the saga lasts longer than %v; it is stopped before state %s", x.settings.Timeout, s.Name))
		f.Expired = true
		return f
	}
	r := &Row{InstanceID: x.Instance.ID, Name: s.Name, Type: s.Type, ForUpdate: s.ForUpdate,
		ServiceName: s.ServiceName, ServiceMethod: s.ServiceMethod, ServiceType: s.ServiceType}
	if s.Type != statelang.ScriptTask { // has no row
		x.linkToEarlierRun(t, r)
	}
	input, err := x.input(s, t.vars, r)
	if err != nil {
		return fault(fmt.Sprintf("state %s: Input: %v", s.Name, err))
	}
	r.Input = fromtext.Plain(input)
	call := Call{State: s.State, Input: input, Mode: x.mode}
	switch s.Type {
	case statelang.ScriptTask:
		r.Status, r.Started = Running, x.now
		call.Kind = CallScript
	case statelang.CompensateSubMachine:
		call.Kind = CallUndoMachine
		r = x.record(t, r)
		call.Origin = x.Origin(x.Row(r.CompensatedFor))
	case statelang.SubStateMachine:
		call.Kind = CallMachine
		r = x.record(t, r)
		call.Origin = x.Origin(r)
	default:
		r = x.record(t, r)
		call.Origin = x.keyOrigin(r)
	}
	if r.BusinessKey != "" && t.element < 0 {
		x.vars[s.Name+VarBusinessKey] = r.BusinessKey
	}
	call.Row, t.row, x.progressed = r, r, true
	x.tasks[r] = t
	x.step.Calls = append(x.step.Calls, call)
	if s.Type == statelang.ServiceTask && s.Async && x.undo == nil && t.element < 0 {
		t.async = true
		x.continueAsync(t)
	}
	return nil
}

// input computes the arguments; the first id from a sequence is the run's
// business key, which it may have already.
func (x *Execution) input(s *state, vars map[string]any, r *Row) ([]any, error) {
	values := make([]any, 0, len(s.input))
	known := r.BusinessKey
	for _, v := range s.input {
		value, err := evaluate(v, vars, func(name string) string {
			if id := known; id != "" {
				known = ""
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

// linkToEarlierRun finds out which run a new one undoes or repeats. A service may know a call by its business key
// alone, so what may have been done is done again with the same.
func (x *Execution) linkToEarlierRun(t *task, r *Row) {
	var before *Row
	switch {
	case x.undo != nil && x.undo.current != nil && t.state.ForCompensation:
		r.CompensatedFor = x.undo.current.ID
		before = x.lastCompensationOf(r.CompensatedFor)
	case t.element >= 0:
		r.Name += loopMark + strconv.Itoa(t.element)
		if before = x.lastNamed(r.Name); before != nil && x.forAnotherItem(before, t.element) {
			return
		}
	case x.retried[r.Name] != nil:
		before = x.retried[r.Name]
	case x.mode == Forwarding:
		before = x.lastNamed(r.Name)
	}
	delete(x.retried, t.state.Name)
	if before == nil || r.CompensatedFor == "" && !before.repeatable() {
		return
	}
	if r.CompensatedFor == "" {
		r.RetriedFor = before.ID
	}
	t.inDoubt = before.Status != Failed
	// That of a machine's instance is unique. After a crash the instance continues, else another one may begin.
	if t.inDoubt && before.Compensation != Succeeded && (r.Type == statelang.ServiceTask || x.mode == Recovering) {
		r.BusinessKey = before.BusinessKey
	}
}

// record adds the row to the log: a new one, or the row of the run before if
// the machine wants one row for all.
func (x *Execution) record(t *task, r *Row) *Row {
	if used := x.reused(t.state, r); used != nil {
		return x.reuse(t.state, used, r)
	}
	switch {
	case r.RetriedFor != "":
		before := x.Row(r.RetriedFor)
		before.Superseded = true
		n := 1
		for before.RetriedFor != "" {
			n = max(n, suffix(before.ID, ".")) + 1
			before = x.Row(before.RetriedFor)
		}
		r.ID = before.ID + "." + strconv.Itoa(n)
	case r.CompensatedFor != "":
		n := 1
		for _, other := range x.compensationsOf(r.CompensatedFor) {
			n = max(n, suffix(other.ID, "-")) + 1
		}
		r.ID = r.CompensatedFor + "-" + strconv.Itoa(n)
		x.Row(r.CompensatedFor).Compensation = Running
	}
	x.start(r)
	if x.persisted(t.state) {
		if x.undo == nil {
			delete(x.vars, varCompensating)
		}
		x.step.Batch.Begun = append(x.step.Batch.Begun, r)
	}
	return r
}

// MaxAttemptRows bounds the rows that the attempts of one state or compensation leave in the log. Further attempts use
// the last row again, so that a retry costs the same however many came before it.
const MaxAttemptRows = 10

// reused returns the row to use again, if the machine keeps one row for all runs or there are enough.
func (x *Execution) reused(s *state, r *Row) *Row {
	m := x.program.Machine
	_, element := r.State()
	switch {
	case element >= 0 && x.loop != nil && x.loop.runs[element] == nil: // the rows of a loop's visit follow each other, so that a crash finds them
		return nil
	case r.RetriedFor != "":
		before := x.Row(r.RetriedFor)
		// A crash finds its place by the last row, so only that one, or an element of a loop, can stand for a later run.
		enough := suffix(before.ID, ".") >= MaxAttemptRows-1 && (element >= 0 || before == x.Rows[len(x.Rows)-1])
		if before.Compensation != Succeeded && (enough || overridden(x.settings.RetryUpdate, m.RetryUpdate, s.RetryUpdate)) {
			return before
		}
	case r.CompensatedFor != "":
		all := x.compensationsOf(r.CompensatedFor)
		if len(all) >= MaxAttemptRows {
			return all[len(all)-1]
		}
		if len(all) > 0 && overridden(x.settings.CompensateUpdate, m.CompensateUpdate, s.CompensateUpdate) {
			return all[0]
		}
	}
	return nil
}

// overridden returns the last setting that is not nil, or the default.
func overridden(standard bool, answers ...*bool) bool {
	for _, a := range answers {
		if a != nil {
			standard = *a
		}
	}
	return standard
}

func (x *Execution) reuse(s *state, used, r *Row) *Row {
	used.Status, used.Ended, used.Failure, used.Output, used.OutputText = Running, time.Time{}, nil, nil, nil
	used.Input, used.BusinessKey, used.Superseded = r.Input, r.BusinessKey, false
	if used.CompensatedFor != "" {
		x.Row(used.CompensatedFor).Compensation = Running
	}
	if x.persisted(s) {
		x.step.Batch.Again = append(x.step.Batch.Again, used)
	}
	return used
}

// continueAsync runs the state after an asynchronous call without waiting for it.
func (x *Execution) continueAsync(t *task) {
	x.asyncs++
	if x.passed++; x.passed > len(x.program.states) { // no variable has changed meanwhile
		x.fail(fault("asynchronous states form a cycle; the Output of such a state is not waited for"), true)
		return
	}
	x.next(t.state.Next)
}

// Returned takes the result of a call. An instance that has ended ignores it.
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
		before := x.loop
		x.returned(t, result)
		x.deferred = x.snapshotCanWait(t.row, before)
	}
	return x.closeStep()
}

// asyncReturned notes the end of a call that nobody waited for. As in Seata the
// error of an asynchronous service changes nothing.
func (x *Execution) asyncReturned(t *task, result Result) {
	x.asyncs--
	if t.element < 0 {
		t.row.Status, t.row.Failure = Succeeded, result.Failure
	} else { // of a loop that has failed already
		_ = x.applyResult(t, result)
	}
	x.done(t)
	if last := x.whenIdle; last != nil && x.asyncs == 0 {
		x.whenIdle = nil
		last()
	}
}

// applyResult notes how a call has ended, and returns what is wrong with the machine.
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

func (x *Execution) returned(t *task, result Result) {
	r := t.row
	wrong := x.applyResult(t, result)
	if wrong == nil && result.Output != nil {
		wrong = x.assign(t)
	}
	if t.state.Type != statelang.ScriptTask {
		x.done(t)
	}
	caught := x.caughtBy(t)
	if t.element >= 0 {
		x.loopReturned(t, caught, wrong)
		return
	}
	failed := r.Failure != nil && r.Status != Succeeded
	if failed {
		x.failure = r.Failure
	}
	switch {
	case wrong != nil:
		x.fail(wrong, true)
	case failed && caught == "":
		x.fail(r.Failure, false)
	case x.undo != nil:
		x.undoNext(r)
	case caught != "":
		x.next(caught)
	default:
		x.next(t.state.Next)
	}
}

// done writes the end of a run.
func (x *Execution) done(t *task) {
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

// assign sets the variables that Output names.
func (x *Execution) assign(t *task) *Failure {
	values, err := x.outputs(t.state, t.row)
	if err != nil {
		return fault(fmt.Sprintf("state %s: Output: %v", t.state.Name, err))
	}
	if t.element >= 0 { // each has its own
		return nil
	}
	if len(values) > 0 && !x.persisted(t.state) {
		x.snapshot = true
	}
	x.update(x.vars, values)
	return nil
}

// outputs computes the values that the result of a run gives to variables. r is nil if the run could not begin.
func (x *Execution) outputs(s *state, r *Row) (map[string]any, error) {
	var result any
	if r != nil {
		result = r.result()
	}
	values := make(map[string]any, len(s.output))
	for _, o := range s.output {
		v, err := evaluate(o.value, result, noSequence)
		if err == nil && x.settings.FiniteOnly && x.program.Machine.Persist && !expression.Finite(v) {
			err = errors.New("the log cannot store an infinite number; test the divisor first")
		}
		if err != nil {
			return nil, fmt.Errorf("%s: %w", o.name, err)
		}
		values[o.name] = v
	}
	return values, nil
}

// caughtBy returns the state that the run's error leads to, or "".
func (x *Execution) caughtBy(t *task) string {
	if t.row.Failure == nil {
		return ""
	}
	return t.row.Failure.CaughtBy(t.state.State)
}

// holds evaluates a rule of Status on the run.
func (r rule) holds(row *Row) (bool, error) {
	if r.when.Kind == expression.Exception {
		return row.Failure != nil && row.Failure.Matches(r.when.Argument), nil
	}
	return r.when.True(row.result())
}
