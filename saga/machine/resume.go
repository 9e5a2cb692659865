package machine

import (
	"fmt"
	"slices"
	"time"

	"github.com/qiao-tx/qiao/saga/internal/fromtext"
	"github.com/qiao-tx/qiao/saga/statelang"
)

// Log is an instance as it was read from the tables.
type Log struct {
	Instance *Instance
	Rows     []*Row
}

// Reload returns an execution of an instance from the log. Resume, Forward or Compensate resumes it.
func Reload(p *Program, s Settings, log *Log) (*Execution, error) {
	x := newExecution(p, s, log.Instance)
	x.Rows = log.Rows
	slices.SortStableFunc(x.Rows, func(a, b *Row) int { return a.Started.Compare(b.Started) })
	for _, r := range x.Rows {
		if before := x.Row(r.RetriedFor); before != nil && before != r {
			before.Superseded = true
		}
		if undone := x.Row(r.CompensatedFor); undone != nil {
			undone.Compensation = r.Status
		}
	}
	if len(log.Instance.EndParams) > 0 {
		x.vars, x.snapshot = withoutNull(fromtext.Join(log.Instance.EndParams, log.Instance.EndText)), true
		delete(x.vars, VarFields) // other engines take it for a variable
		x.catchUp()
		return x, nil
	}
	return x, x.replay()
}

// replay computes the variables from the parameters and the outputs in the log.
func (x *Execution) replay() error {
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
		if element >= 0 { // each has its own variables
			continue
		}
		if r.BusinessKey != "" {
			x.vars[name+VarBusinessKey] = r.BusinessKey
		}
		if r.Output == nil || !r.Finished() {
			continue
		}
		if values, err := x.outputs(s, r); err == nil { // else the saga ended there, without them
			x.update(x.vars, values)
		}
	}
	return nil
}

// restart opens a step that resumes the instance.
func (x *Execution) restart(now time.Time, mode Mode, params map[string]any) {
	x.openStep(now)
	x.mode = mode
	i := x.Instance
	x.progressed = i.Status == Running
	x.update(x.vars, params)
	if len(params) > 0 {
		x.snapshot = true
	}
	x.step.Batch.Before = i.Updated
	if !x.now.After(i.Updated) {
		x.now = i.Updated.Add(time.Millisecond)
	}
	i.Updated, i.Live, i.Ended = x.now, true, time.Time{}
	x.step.Batch.Restart = i
}

// Resume continues where a crash stopped the instance, as if there had been none: what had ended is not run again, what
// had begun is.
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

// pastCompensation reports whether the log has a run that came after a compensation.
func (x *Execution) pastCompensation() bool {
	trigger, _ := x.vars[varCompensating].(string)
	return trigger == "" && len(x.Rows) > 0 && !x.Rows[len(x.Rows)-1].IsCompensation()
}

// resumeAsyncs calls again what nobody waits for, unless it was undone.
func (x *Execution) resumeAsyncs() {
	for _, r := range slices.Clone(x.Rows) {
		name, element := r.State()
		s := x.program.states[name]
		if s == nil || !s.Async || r.Finished() || r.Superseded || r.IsCompensation() || r.Compensation != "" || element >= 0 {
			continue
		}
		input, logged := r.Input.([]any)
		if !logged { // it was too long for the log
			var err error
			if input, err = x.input(s, x.vars, r); err != nil {
				continue
			}
		}
		x.asyncs++
		x.tasks[r] = &task{state: s, row: r, vars: x.vars, element: -1, async: true}
		x.step.Calls = append(x.step.Calls, Call{Kind: CallService, Row: r, State: s.State, Input: input, Origin: x.keyOrigin(r), Mode: x.mode})
	}
}

func (x *Execution) resumeUndo() {
	rows, f := x.ToCompensate()
	if f != nil {
		x.fail(f, true)
		return
	}
	trigger, _ := x.vars[varCompensating].(string)
	x.undo = &undoing{trigger: trigger, stack: rows}
	x.undoNext(nil)
}

func (x *Execution) resumeForward() {
	if r := x.lastRun(); r != nil {
		x.continueAfter(r)
		return
	}
	x.enter(x.program.Machine.StartState)
}

// lastRun returns the last row that is no compensation and was not repeated, or nil.
func (x *Execution) lastRun() *Row {
	for _, r := range slices.Backward(x.Rows) {
		if !r.IsCompensation() && !r.Superseded {
			return r
		}
	}
	return nil
}

// continueAfter continues from the last row of the log.
func (x *Execution) continueAfter(r *Row) {
	name, element := r.State()
	s := x.program.states[name]
	switch {
	case s == nil:
		x.fail(fault(fmt.Sprintf("the log has a state %q that the machine does not have", name)), true)
	case element >= 0:
		if items := x.elements(s); len(items) > 0 {
			x.inLoop = true
			x.beginLoop(s, items)
			return
		}
		x.fail(fault(fmt.Sprintf("state %s: the list of its loop is not in the log", name)), true)
	case s.Async && s.Type == statelang.ServiceTask:
		x.next(s.Next)
	case !r.Finished():
		x.retried[name] = r
		x.begin(s)
	case s.resolvedManually(r):
		x.next(s.Next)
	default:
		x.route(&task{state: s, row: r, element: -1})
	}
}

// route continues after a run that the log says has ended.
func (x *Execution) route(t *task) {
	caught := x.caughtBy(t)
	failed := t.row.Failure != nil && t.row.Status != Succeeded
	if failed {
		x.failure = t.row.Failure
	}
	switch {
	case failed && caught == "":
		x.fail(t.row.Failure, false)
	case caught != "":
		x.next(caught)
	default:
		x.next(t.state.Next)
	}
}
