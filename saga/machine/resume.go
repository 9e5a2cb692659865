package machine

import (
	"fmt"
	"slices"
	"time"

	"github.com/qiao-tx/qiao/saga/internal/fromtext"
	"github.com/qiao-tx/qiao/saga/statelang"
)

// This file continues a saga's state machine from the saga log, for example after
// its process has crashed between "reserve stock" and "charge card".
//
// An instance is one saga. A run is one execution of a state, and is recorded in a
// Row. A looping state has one run for each element of a list, and Row.State returns
// that element's index, or -1 outside of a loop. The saga's variables are normally
// rebuilt from the results in the rows. Where that is impossible, Instance.EndParams
// holds a snapshot, a copy of all variables.
//
// A CompensationTrigger is a state that undoes all earlier runs, after which the
// machine may continue with further states. The variable varCompensating holds the
// trigger's name until one of these further states is logged.

// Log holds an instance and its rows, as read from the store.
type Log struct {
	Instance *Instance
	Rows     []*Row
}

// Reload rebuilds an execution from the log. The variables come from the latest snapshot if there is one, and otherwise
// from the outputs of the rows. Call Resume, Forward or Compensate to continue the execution.
func Reload(p *Program, s Settings, log *Log) (*Execution, error) {
	x := newExecution(p, s, log.Instance)
	x.Rows = log.Rows
	slices.SortStableFunc(x.Rows, func(a, b *Row) int { return a.Started.Compare(b.Started) })
	for _, r := range x.Rows {
		if repeated := x.Row(r.RetriedFor); repeated != nil && repeated != r {
			repeated.Superseded = true
		}
		if undone := x.Row(r.CompensatedFor); undone != nil {
			undone.Compensation = r.Status
		}
	}
	if len(log.Instance.EndParams) > 0 {
		x.vars = withoutNull(fromtext.Join(log.Instance.EndParams, log.Instance.EndText))
		x.needsSnapshot = true
		// VarFields is a start parameter that only records the field names of the
		// services' argument types. Other engines treat it as a variable, and so
		// include it in their snapshots.
		delete(x.vars, VarFields)
		x.applyOutputsSinceSnapshot()
		return x, nil
	}
	return x, x.replayOutputs()
}

// replayOutputs rebuilds the variables from the start parameters and the logged outputs.
func (x *Execution) replayOutputs() error {
	x.vars = withoutNull(fromtext.Join(x.Instance.StartParams, x.Instance.StartText))
	delete(x.vars, VarFields)
	if x.Instance.BusinessKey != "" {
		x.vars[VarBusinessKey] = x.Instance.BusinessKey
	}
	for _, r := range x.Rows {
		name, element := r.State()
		s := x.program.states[name]
		if s == nil {
			return fmt.Errorf("instance %s: its log has a state %q that machine %q does not have", x.Instance.ID, name, x.program.Machine.Name)
		}
		if element >= 0 { // The runs of a loop do not change the saga's variables.
			continue
		}
		if r.BusinessKey != "" {
			x.vars[name+VarBusinessKey] = r.BusinessKey
		}
		if r.Output == nil || !r.Finished() {
			continue
		}
		if values, err := x.evaluateOutputs(s, r); err == nil {
			// If the outputs cannot be evaluated, the saga ended at this run without assigning them.
			x.updateVars(x.vars, values)
		}
	}
	return nil
}

// restart opens a step that resumes the instance. The step's batch gives the instance a later Updated time, which
// fences off any earlier execution.
func (x *Execution) restart(now time.Time, mode Mode, params map[string]any) {
	x.openStep(now)
	x.mode = mode
	i := x.Instance
	x.progressed = i.Status == Running
	x.updateVars(x.vars, params)
	if len(params) > 0 {
		x.needsSnapshot = true
	}
	x.step.Batch.Before = i.Updated
	if !x.now.After(i.Updated) {
		x.now = i.Updated.Add(time.Millisecond)
	}
	i.Updated = x.now
	i.Live = true
	i.Ended = time.Time{}
	x.step.Batch.Restart = i
}

// Resume continues an instance after a crash, as if there had been no crash. It accepts the logged results of finished
// runs, and repeats the unfinished runs.
func (x *Execution) Resume(now time.Time) Step {
	x.restart(now, Recovering, nil)
	if x.Instance.Compensation == Running && !x.pastCompensation() {
		x.resumeUndo()
		return x.closeStep()
	}
	x.resumeAsyncs()
	x.resumeForward()
	return x.closeStep()
}

// pastCompensation reports whether the machine has continued after its compensation, that is, whether the log has a run
// of a state that follows the CompensationTrigger.
func (x *Execution) pastCompensation() bool {
	trigger, _ := x.vars[varCompensating].(string)
	return trigger == "" && len(x.Rows) > 0 && !x.Rows[len(x.Rows)-1].IsCompensation()
}

// resumeAsyncs repeats the unfinished calls of asynchronous states, unless their compensation has begun.
func (x *Execution) resumeAsyncs() {
	for _, r := range slices.Clone(x.Rows) {
		name, element := r.State()
		s := x.program.states[name]
		isAsyncRun := s != nil && s.Async && element < 0 && !r.IsCompensation()
		needsRepeat := !r.Finished() && !r.Superseded && r.Compensation == ""
		if !isAsyncRun || !needsRepeat {
			continue
		}
		input, logged := r.Input.([]any)
		if !logged { // The input was too long for the log, so compute it again.
			var err error
			input, err = x.evaluateInput(s, x.vars, r)
			if err != nil {
				continue
			}
		}
		x.asyncsInFlight++
		x.tasks[r] = &task{state: s, row: r, vars: x.vars, element: -1, async: true}
		x.step.Calls = append(x.step.Calls, Call{Kind: CallService, Row: r, State: s.State, Input: input, Origin: x.keyOrigin(r), Mode: x.mode})
	}
}

// resumeUndo continues an interrupted compensation with the runs that remain to be undone.
func (x *Execution) resumeUndo() {
	rows, f := x.ToCompensate()
	if f != nil {
		x.fail(f, true /* isFault */)
		return
	}
	trigger, _ := x.vars[varCompensating].(string)
	x.undo = &compensation{trigger: trigger, stack: rows}
	x.undoNext(nil /* done */)
}

// resumeForward continues after the latest run in the log, or at the start state if the log has no run.
func (x *Execution) resumeForward() {
	if r := x.lastRun(); r != nil {
		x.continueAfter(r)
		return
	}
	x.enter(x.program.Machine.StartState)
}

// lastRun returns the latest row that is not a compensation and was not repeated, or nil.
func (x *Execution) lastRun() *Row {
	for _, r := range slices.Backward(x.Rows) {
		if !r.IsCompensation() && !r.Superseded {
			return r
		}
	}
	return nil
}

// continueAfter resumes the execution at r, the latest run in the log. It repeats r if r is unfinished, and otherwise
// continues with the state that follows.
func (x *Execution) continueAfter(r *Row) {
	name, element := r.State()
	s := x.program.states[name]
	switch {
	case s == nil:
		x.fail(fault(fmt.Sprintf("the log has a state %q that the machine does not have", name)), true /* isFault */)
	case element >= 0:
		if items := x.loopElements(s); len(items) > 0 {
			x.resumingLoop = true
			x.beginLoop(s, items)
			return
		}
		x.fail(fault(fmt.Sprintf("state %s: the list of its loop is not in the log", name)), true /* isFault */)
	case s.Async && s.Type == statelang.ServiceTask:
		// The machine does not wait for an asynchronous call. If r is unfinished,
		// resumeAsyncs has already repeated it.
		x.continueWith(s.Next)
	case !r.Finished():
		x.rowsToRetry[name] = r
		x.beginTask(s)
	case s.resolvedManually(r):
		x.continueWith(s.Next)
	default:
		x.routeFinishedRun(&task{state: s, row: r, element: -1})
	}
}

// routeFinishedRun continues after a run that has finished according to the log. It goes to the target of a matching Catch or to
// the next state, or it fails the instance.
func (x *Execution) routeFinishedRun(t *task) {
	catchTarget := x.caughtBy(t)
	failed := t.row.Failure != nil && t.row.Status != Succeeded
	if failed {
		x.failure = t.row.Failure
	}
	switch {
	case failed && catchTarget == "":
		x.fail(t.row.Failure, false /* isFault */)
	case catchTarget != "":
		x.continueWith(catchTarget)
	default:
		x.continueWith(t.state.Next)
	}
}
