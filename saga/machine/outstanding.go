package machine

// Outstanding returns the calls that the log commits the instance to, with their State and Input: the repetition of
// each unfinished run, and the compensations as they would be made now.
func (x *Execution) Outstanding() (calls []Call) {
	for _, r := range x.Rows {
		name, _ := r.State()
		input, _ := r.Input.([]any)
		if s := x.program.states[name]; s != nil && !r.Finished() && !r.Superseded && !r.IsCompensation() && x.undo == nil {
			calls = append(calls, Call{State: s.State, Input: input})
		}
	}
	rows, _ := x.ToCompensate()
	for _, r := range rows {
		name, _ := r.State()
		if undo := x.program.states[x.program.states[name].CompensateState]; undo != nil {
			if input, err := evaluate(undo.input, x.varsOf(r, x.vars), noSequence); err == nil {
				calls = append(calls, Call{State: undo.State, Input: input.([]any)})
			}
		}
	}
	return calls
}

// Ahead returns calls for the states that an unfinished instance has not run, with as much Input as is known.
func (x *Execution) Ahead() (calls []Call) {
	if x.Instance.Status == Succeeded || x.Instance.Compensation != "" {
		return nil
	}
	for _, name := range x.program.Machine.Order {
		if s := x.program.states[name]; x.lastNamed(name) == nil && x.lastNamed(name+loopMark+"0") == nil {
			v, _ := evaluate(s.input, x.vars, noSequence)
			input, _ := v.([]any)
			calls = append(calls, Call{State: s.State, Input: input})
		}
	}
	return calls
}
