package machine

import (
	"fmt"
	"maps"
	"slices"
)

// This file undoes a saga's state machine. For example, if "ship" has failed, it
// calls "refund card" and then "release stock".
//
// An instance is one saga. A run is one execution of a state, and is recorded in a
// Row of the saga log. A state's CompensateState names the state that undoes it, and
// ForUpdate means that the state changes data. The status Failed means that a run
// has certainly had no effect, and a Superseded row was repeated by a later row.
// Neither needs to be undone. A fault is an error that the engine raises, as opposed
// to the error of a service.
//
// The undoing starts when the machine reaches a CompensationTrigger state, or on a
// request from outside. Its outcome is Instance.Compensation, while Instance.Status
// is the outcome of the original work.

// compensation tracks a compensation in progress. It undoes the runs one at a time, the latest first, and stops at the first
// failure.
type compensation struct {
	// trigger is the name of the CompensationTrigger state that has started the compensation, or externalTrigger if it
	// was requested from outside the machine.
	trigger string
	// stack holds the rows that remain to be undone. The next row is at the end.
	stack []*Row
	// current is the row that is being undone.
	current *Row
}

// ToCompensate returns the rows that a compensation has to undo, in the order of their start. They must be undone in
// reverse order. It returns a fault if a run may have changed data and its state has no CompensateState.
func (x *Execution) ToCompensate() ([]*Row, *Failure) {
	var rows []*Row
	for _, r := range x.Rows {
		if r.Superseded || r.IsCompensation() || r.Status == Failed || r.Compensation == Succeeded {
			continue
		}
		name, _ := r.State()
		s := x.program.states[name]
		if s == nil || s.ForCompensation {
			continue
		}
		if s.CompensateState != "" {
			rows = append(rows, r) // This includes a skipped run, which may have done its work before it was skipped.
		} else if r.ForUpdate && r.Status != Skipped {
			return nil, fault(fmt.Sprintf("state %s changed data and has no CompensateState", r.Name))
		}
	}
	return rows, nil
}

// compensate begins to undo the instance's runs, as soon as no asynchronous call is in flight.
func (x *Execution) compensate(trigger string) {
	x.afterAsyncs(func() { x.beginUndo(trigger) })
}

// beginUndo starts the compensation. It ends the instance instead if there is nothing to undo, or if a run cannot be
// undone.
func (x *Execution) beginUndo(trigger string) {
	i := x.Instance
	// The instance was interrupted before its end, for example by a crash.
	interrupted := trigger == externalTrigger && i.Status == Running
	rows, f := x.ToCompensate()
	if f != nil {
		if interrupted {
			// Decide the Status here. x.fail then attributes the error to the
			// compensation, and not to the original work.
			i.Status = Unknown
		}
		x.fail(f, true /* isFault */)
		return
	}
	if len(rows) == 0 {
		if interrupted {
			x.failure = fault("the saga was stopped before its end")
		}
		if trigger == externalTrigger && (i.Compensation == Failed || i.Compensation == Unknown) {
			// An earlier compensation has failed, but nothing remains to undo.
			// Running makes x.end decide the compensation's status again. Otherwise
			// no retry could ever make the compensation succeed.
			i.Compensation = Running
		}
		x.end()
		return
	}
	if x.failure != nil {
		i.Failure = x.failure
		x.failure = nil
	}
	if i.Status == "" || i.Status == Running {
		i.Status = Unknown
	}
	i.Compensation = Running
	x.undo = &compensation{trigger: trigger, stack: rows}
	x.noteCompensation()
	x.undoNext(nil /* done */)
}

// noteCompensation adds to the batch that the instance is being compensated. It also saves the trigger in a variable,
// so that a recovered execution knows where to continue after the compensation.
func (x *Execution) noteCompensation() {
	x.vars[varCompensating] = x.undo.trigger
	x.saveVariables()
	x.step.Batch.Note = x.Instance
	x.needsSnapshot = true
}

// undoNext begins to undo the next row. done is the compensation that has just finished, or nil. If done has not
// succeeded, the instance ends. If no row remains, the machine continues with the state after the trigger.
func (x *Execution) undoNext(done *Row) {
	u := x.undo
	if done != nil && done.Status != Succeeded {
		x.end()
		return
	}
	if n := len(u.stack); n > 0 {
		u.current = u.stack[n-1]
		u.stack = u.stack[:n-1]
		x.undoRow(u.current)
		return
	}
	x.undo = nil // The variable that names the trigger stays set until a later run is logged. See recordRun.
	next := nothingToRunNext
	if s := x.program.states[u.trigger]; s != nil {
		next = s.Next
	}
	x.continueWith(next)
}

// undoRow launches the CompensateState of the run r.
func (x *Execution) undoRow(r *Row) {
	name, _ := r.State()
	s := x.program.states[name]
	undo := x.program.states[s.CompensateState]
	if undo == nil { // The run cannot be undone, so leave it on the stack, which makes the compensation fail.
		x.undo.stack = append(x.undo.stack, r)
		x.end()
		return
	}
	if f := x.launch(&task{state: undo, vars: x.compensationVars(r, x.vars), element: -1}); f != nil {
		x.fail(f, true /* isFault */)
	}
}

// compensationVars returns the variables on which the compensation of the run r evaluates its input. It starts from a
// copy of sagaVars, the saga's variables, and adds r's loop element and business key.
//
// The saga's variables hold the outputs of a state's latest run. If r's state has
// run several times, the result has the outputs of r instead. For example, each of
// two charges is refunded with its own payment id. The outputs of a loop's runs are
// never among the saga's variables, so they are added whenever r has a result.
func (x *Execution) compensationVars(r *Row, sagaVars map[string]any) map[string]any {
	name, element := r.State()
	s := x.program.states[name]
	vars := maps.Clone(sagaVars)
	isOtherRunWithOutput := func(o *Row) bool {
		return o != r && o.Name == r.Name && o.Output != nil && !o.Superseded && !o.IsCompensation()
	}
	needsOwnOutputs := r.Output != nil
	if element < 0 {
		needsOwnOutputs = slices.ContainsFunc(x.Rows, isOtherRunWithOutput)
	}
	if needsOwnOutputs {
		if r.Output == nil { // Even with KeepVariablesOnNull, this run must not be undone with the outputs of another run.
			for _, o := range s.output {
				delete(vars, o.name)
			}
		}
		x.updateVars(vars, x.loopOutput(s, r))
	}
	if element >= 0 && s.Loop != nil {
		if v, ok := x.elementOf(r, s, element); ok {
			vars = withElement(s, vars, element, v)
		}
	}
	if r.BusinessKey != "" {
		vars[s.Name+VarBusinessKey] = r.BusinessKey
	}
	return vars
}

// elementOf returns the loop's element for which r ran. n is the element's index.
func (x *Execution) elementOf(r *Row, s *state, n int) (element any, ok bool) {
	kept, _ := x.vars[VarElements].(map[string]any)
	element, ok = kept[r.ID]
	if ok {
		return element, true
	}
	// keepElements has not saved the element: the loop has not ended, or it ran on Seata's engine.
	v, err := evaluate(s.items, x.vars, x.settings.NewID)
	if err != nil {
		return nil, false
	}
	items, _ := v.([]any)
	if n >= len(items) {
		return nil, false
	}
	return items[n], true
}
