package machine

// This file predicts the calls that a saga may still make, without making them. A
// saga can outlive a deployment that changes the Go types of its services'
// arguments, and the engine wants to notice that before it makes a call. An instance
// is one saga, and each of its rows records one run (execution) of a state.

// Outstanding returns the calls that the instance may have to make because of the
// rows in its log. These are the repetition of each unfinished run, unless a
// compensation is in progress, and each compensation as it would be made now. Only
// State and Input are set. A compensation whose input cannot be evaluated is left
// out. The engine uses the calls to check that the deployed services can still
// accept their arguments.
func (x *Execution) Outstanding() (calls []Call) {
	for _, r := range x.Rows {
		name, _ := r.State()
		input, _ := r.Input.([]any)
		s := x.program.states[name]
		unfinished := !r.Finished() && !r.Superseded && !r.IsCompensation()
		if s != nil && unfinished && x.undo == nil {
			calls = append(calls, Call{State: s.State, Input: input})
		}
	}
	rows, _ := x.ToCompensate()
	for _, r := range rows {
		name, _ := r.State()
		undo := x.program.states[x.program.states[name].CompensateState]
		if undo == nil {
			continue
		}
		if input, err := evaluate(undo.input, x.compensationVars(r, x.vars), noSequence); err == nil {
			calls = append(calls, Call{State: undo.State, Input: input.([]any)})
		}
	}
	return calls
}

// Ahead returns calls for the states that an unfinished instance has not run yet, for the same check as Outstanding.
// Their Input is evaluated on the current variables, so it may be incomplete or nil.
func (x *Execution) Ahead() (calls []Call) {
	if x.Instance.Status == Succeeded || x.Instance.Compensation != "" {
		return nil
	}
	for _, name := range x.program.Machine.Order {
		// The rows of a looping state have names such as "Reserve-loop-0".
		hasRun := x.lastRunNamed(name) != nil || x.lastRunNamed(name+loopMark+"0") != nil
		if hasRun {
			continue
		}
		s := x.program.states[name]
		v, _ := evaluate(s.input, x.vars, noSequence)
		input, _ := v.([]any)
		calls = append(calls, Call{State: s.State, Input: input})
	}
	return calls
}
