package machine

import (
	"cmp"
	"slices"
	"time"
)

// This file lets a request to undo a saga stop a state machine that is running.
//
// An Execution decides one Step at a time: a Batch to write to the saga log, and
// then the Calls to make. Each call is a run of a state, and has a Row in the log.
// Meanwhile any process may store a request to undo the saga, for example when a
// customer cancels the order. The log then refuses the next step that would advance,
// such as the step that begins "ship". The Execution has already applied that step
// in memory, so Interrupt takes it back, and starts the compensation instead.

// Advances reports whether a step takes the instance forward, by beginning a state other than a compensation or by
// ending the instance. No step advances once an undo was requested from outside the machine. The log must refuse an
// advancing step if there is a request to undo the saga.
func (x *Execution) Advances(step Step) bool {
	forward := func(c Call) bool { return !c.Row.IsCompensation() }
	return x.mode != Compensating && (step.Ended || slices.ContainsFunc(step.Calls, forward))
}

// Interrupt replaces the last step with a step that begins to undo the instance. The caller uses it when the log has
// refused the last step, for which Advances was true, because of a request to undo the saga.
//
// The results of earlier runs in the refused batch are kept. The compensation starts after the calls in flight have
// returned.
func (x *Execution) Interrupt(now time.Time, step Step, cause *Failure) Step {
	// The refused step may have ended the instance in memory. Restore its earlier state.
	i := x.Instance
	i.Status = cmp.Or(x.instanceBeforeStep.Status, Running)
	i.Compensation = x.instanceBeforeStep.Compensation
	i.Failure = x.instanceBeforeStep.Failure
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

// withdraw reverts the effects of a step that was not carried out. It forgets the runs that the step would have begun,
// and any pending end or compensation. An existing row that the step would have reused stays unfinished, so it counts
// as possibly done.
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

	// Superseded means that a later row repeats the row. That later row may just
	// have been removed, so compute the flag again from the remaining rows.
	for _, r := range x.Rows {
		r.Superseded = false
	}
	for _, r := range x.Rows {
		if repeated := x.Row(r.RetriedFor); repeated != nil && repeated != r {
			repeated.Superseded = true
		}
	}

	// Stop any loop. The calls that are still in flight now only delay the start of
	// the compensation.
	x.detachCalls()
	x.whenIdle = nil
	x.undo = nil
	x.ended = false
}

func (x *Execution) stateOf(r *Row) *state {
	name, _ := r.State()
	return x.program.states[name]
}
