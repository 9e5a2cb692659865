package machine

import (
	"fmt"
	"maps"
	"slices"
)

// undoing is a compensation under way.
type undoing struct {
	// trigger is the CompensationTrigger, or externalTrigger.
	trigger string
	// stack are the rows to undo, the last one first to go.
	stack []*Row
	// current is the row that is being undone.
	current *Row
}

// ToCompensate returns the rows that a compensation has to undo, the last one to
// be undone first. It fails when a state that changed data has no compensation.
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
			rows = append(rows, r) // also one that was skipped: it may have done its work before
		} else if r.ForUpdate && r.Status != Skipped {
			return nil, fault(fmt.Sprintf("state %s changed data and has no CompensateState", r.Name))
		}
	}
	return rows, nil
}

// compensate undoes what the rows say was done.
func (x *Execution) compensate(trigger string) {
	x.afterAsyncs(func() { x.beginUndo(trigger) })
}

func (x *Execution) beginUndo(trigger string) {
	i := x.Instance
	stopped := trigger == externalTrigger && i.Status == Running // after a crash
	rows, f := x.ToCompensate()
	if f != nil {
		if stopped { // so that the failure is that of the compensation
			i.Status = Unknown
		}
		x.fail(f, true)
		return
	}
	if len(rows) == 0 {
		if stopped {
			x.failure = fault("the saga was stopped before its end")
		}
		if trigger == externalTrigger && (i.Compensation == Failed || i.Compensation == Unknown) {
			i.Compensation = Running // so that it is decided anew, or no retry could ever end it
		}
		x.end()
		return
	}
	if x.failure != nil {
		i.Failure, x.failure = x.failure, nil
	}
	if i.Status == "" || i.Status == Running {
		i.Status = Unknown
	}
	i.Compensation = Running
	x.undo = &undoing{trigger: trigger, stack: rows}
	x.noteCompensation()
	x.undoNext(nil)
}

// noteCompensation puts into the log that the instance compensates, and where it continues after that.
func (x *Execution) noteCompensation() {
	x.vars[varCompensating] = x.undo.trigger
	x.saveVariables()
	x.step.Batch.Note = x.Instance
	x.snapshot = true
}

// undoNext undoes the next row; done is the compensation that has just ended.
func (x *Execution) undoNext(done *Row) {
	u := x.undo
	if done != nil && done.Status != Succeeded {
		x.end()
		return
	}
	if n := len(u.stack); n > 0 {
		u.current, u.stack = u.stack[n-1], u.stack[:n-1]
		x.undoRow(u.current)
		return
	}
	x.undo = nil // the log names the trigger until it has a run that came after it
	next := nothingToRunNext
	if s := x.program.states[u.trigger]; s != nil {
		next = s.Next
	}
	x.next(next)
}

func (x *Execution) undoRow(r *Row) {
	name, _ := r.State()
	s := x.program.states[name]
	undo := x.program.states[s.CompensateState]
	if undo == nil { // what cannot be undone is not
		x.undo.stack = append(x.undo.stack, r)
		x.end()
		return
	}
	if f := x.launch(&task{state: undo, vars: x.varsOf(r, x.vars), element: -1}); f != nil {
		x.fail(f, true)
	}
}

// varsOf returns the variables for the compensation of a run. If its state has run several times, they have the outputs
// of that run, not those of the last. The outputs of a loop's elements are never among the saga's variables, so there
// are none of another run to remove.
func (x *Execution) varsOf(r *Row, ofSaga map[string]any) map[string]any {
	name, element := r.State()
	s, vars := x.program.states[name], maps.Clone(ofSaga)
	otherOutput := func(o *Row) bool {
		return o != r && o.Name == r.Name && o.Output != nil && !o.Superseded && !o.IsCompensation()
	}
	if element >= 0 && r.Output != nil || element < 0 && slices.ContainsFunc(x.Rows, otherOutput) {
		if r.Output == nil { // even a machine that keeps variables must not undo this run with the outputs of another
			for _, o := range s.output {
				delete(vars, o.name)
			}
		}
		x.update(vars, x.loopOutput(s, r))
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

// elementOf returns the element of a loop that a row was for.
func (x *Execution) elementOf(r *Row, s *state, n int) (element any, ok bool) {
	kept, _ := x.vars[VarElements].(map[string]any)
	if element, ok = kept[r.ID]; ok {
		return element, true
	}
	v, err := evaluate(s.items, x.vars, x.settings.NewID) // the loop has not ended, or ran on Seata's engine
	items, _ := v.([]any)
	if err != nil || n >= len(items) {
		return nil, false
	}
	return items[n], true
}
