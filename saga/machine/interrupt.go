package machine

import (
	"cmp"
	"slices"
	"time"
)

// Advances reports whether a step takes the instance forward: it begins a state, or it ends the instance without an
// outside request to undo it.
func (x *Execution) Advances(step Step) bool {
	forward := func(c Call) bool { return !c.Row.IsCompensation() }
	return x.mode != Compensating && (step.Ended || slices.ContainsFunc(step.Calls, forward))
}

// Interrupt replaces the last step, which Advances and was not made, by one that begins to undo the instance. What the
// step has of earlier runs stays, and the calls in flight end first.
func (x *Execution) Interrupt(now time.Time, step Step, cause *Failure) Step {
	i := x.Instance
	i.Status = cmp.Or(x.before.Status, Running)
	i.Compensation = x.before.Compensation
	i.Failure = x.before.Failure
	i.Live = true
	i.Ended = time.Time{}
	x.withdraw(step)
	x.openStep(now)
	x.step.Batch = Batch{Insert: step.Batch.Insert, Restart: step.Batch.Restart, Before: step.Batch.Before, Done: step.Batch.Done}
	x.mode = Compensating
	x.failure = cause
	x.compensate(externalTrigger)
	return x.closeStep()
}

// withdraw forgets the runs that a step would have begun, and where the instance was going. A row that was to be used
// again stays in doubt.
func (x *Execution) withdraw(step Step) {
	for _, c := range step.Calls {
		delete(x.tasks, c.Row)
	}
	x.Rows = slices.DeleteFunc(x.Rows, func(r *Row) bool {
		called := slices.ContainsFunc(step.Calls, func(c Call) bool { return c.Row == r })
		unlogged := called && !x.persisted(x.stateOf(r))
		return unlogged || slices.Contains(step.Batch.Begun, r)
	})
	x.index = nil
	for _, r := range x.Rows {
		r.Superseded = false
	}
	for _, r := range x.Rows {
		if before := x.Row(r.RetriedFor); before != nil && before != r {
			before.Superseded = true
		}
	}
	x.detachCalls()
	x.whenIdle = nil
	x.undo = nil
	x.ended = false
}

func (x *Execution) stateOf(r *Row) *state {
	name, _ := r.State()
	return x.program.states[name]
}
