package machine

import (
	"fmt"
	"slices"

	"github.com/qiao-tx/qiao/saga/statelang"
)

// This file decides the statuses of a saga that is defined as a state machine.
//
// An instance is one saga. A run is one execution of one of its states, such as a
// call that charges a card, and is recorded in a Row. A compensation is a run that
// undoes another run. A row is Superseded if a later row repeats it, for example
// after Forward, the operation that retries a failed saga. A fault is an error of
// the machine's definition, and not of a service.
//
// Each run has a Status. The instance has two statuses: Status for its work, and
// Compensation for the undoing of that work. For a run and for the instance's
// Status, Failed means that the work has certainly not taken effect, and Unknown
// means that it may have, fully or in part. For example, if stock was reserved and
// the charge then failed, the instance's Status is Unknown. A state that is marked
// ForUpdate changes data.

// decideTask sets the status of a run whose call has returned. The first matching
// rule of the state's Status decides. If no rule does, the status follows from the
// run's error. The rules are not applied to scripts and asynchronous states. A
// script is not logged, so its status matters only for its Catch.
//
// decideTask returns a fault if a rule cannot be evaluated, or if the state has rules and none matches a successful
// result.
func (x *Execution) decideTask(t *task) *Failure {
	r := t.row
	s := t.state
	if s.Type != statelang.ScriptTask && !s.Async {
		for _, rule := range s.statusRules {
			holds, err := rule.holds(r)
			if err != nil && r.Failure != nil { // The rule reads the result, but the failed call has none.
				continue
			}
			if err != nil {
				r.Status = uninterpretableStatus(s)
				return fault(fmt.Sprintf("state %s: Status: %v", s.Name, err))
			}
			if holds {
				r.Status = rule.status
				break
			}
		}
		if r.Status == Failed && s.CompensateState != "" && r.failsOnlyOutOfOrder(s) {
			r.Status = Unknown
		}
		if len(s.statusRules) > 0 && r.Failure == nil && r.Status == Running {
			r.Status = uninterpretableStatus(s)
			return fault(fmt.Sprintf("state %s: no rule of Status holds for its result", s.Name))
		}
	}
	// A status that is already decided, by a rule or by the outcome of a nested
	// machine, is kept.
	if r.Status != Running && r.Status != "" {
		return nil
	}
	changesData := s.ForUpdate || s.ForCompensation
	switch {
	case r.Failure == nil:
		r.Status = Succeeded
	case changesData && (r.Failure.Network != NotSent || t.inDoubt):
		// This call or an earlier attempt may have reached the service, and changed data there.
		r.Status = Unknown
	default:
		r.Status = Failed
	}
	return nil
}

// failsOnlyOutOfOrder reports whether a run has the status Failed only because the
// Status rules were reordered. A rule is tried ahead of a catch-all rule that would
// hide it. The author may have meant the written order, under which the run would be
// compensated. A Failed run is never compensated, so the caller treats the outcome
// as unknown.
func (r *Row) failsOnlyOutOfOrder(s *state) bool {
	return rulesExplainStatus(s.statusRules, r) && !rulesExplainStatus(s.statusRulesAsWritten, r)
}

// uninterpretableStatus returns the status for a run whose result cannot be interpreted: Unknown if the state changes data, and
// Failed otherwise.
func uninterpretableStatus(s *state) Status {
	if s.ForUpdate {
		return Unknown
	}
	return Failed
}

// decideEnd sets the instance's Status and Compensation when the machine has no further state to run. It follows
// Seata's DefaultStatusDecisionStrategy.decideOnEndState.
func (x *Execution) decideEnd() {
	i := x.Instance
	if i.Compensation == Running {
		x.decideCompensation()
	} else {
		x.decideForward(x.failure, x.reachedFailState)
	}
	// Forward has completed a saga that was earlier undone, fully or in part. Its
	// work is now in effect, so the earlier compensation counts as failed.
	if i.Compensation != "" && x.mode == Forwarding && i.Status == Succeeded {
		i.Compensation = Failed
	}
}

// decideFailure sets the instance's statuses when the error f ends the execution. If the Status was already decided,
// the error has interrupted a compensation, whose outcome is then unknown.
func (x *Execution) decideFailure(f *Failure) {
	if !x.decideForward(f, true /* failed */) {
		x.Instance.Compensation = Unknown
	}
}

// decideCompensation sets the instance's Compensation from the latest compensation
// of each run. If runs remain to be undone, the result is Unknown if some run may
// have been undone, and Failed otherwise. If no run remains, the result is
// Succeeded, or Unknown if one of the compensations has not succeeded.
func (x *Execution) decideCompensation() {
	i := x.Instance
	if i.Status == "" || i.Status == Running {
		i.Status = Unknown
	}
	runsRemain := x.undo != nil && len(x.undo.stack) > 0
	mayHaveUndoneRun := false
	compensationFailed := false
	for _, r := range x.Rows {
		if !r.IsCompensation() || x.lastCompensationOf(r.CompensatedFor) != r {
			continue
		}
		mayHaveUndoneRun = mayHaveUndoneRun || r.Status == Unknown || r.Status == Succeeded
		undone := x.Row(r.CompensatedFor)
		// If Forward has repeated the run, the repetition is undone instead, so this compensation's failure does not
		// count.
		repeated := undone != nil && undone.Superseded
		if r.Status != Succeeded && !repeated {
			compensationFailed = true
		}
	}
	switch {
	case runsRemain && mayHaveUndoneRun, !runsRemain && compensationFailed:
		i.Compensation = Unknown
	case runsRemain:
		i.Compensation = Failed
	default:
		i.Compensation = Succeeded
	}
}

// decideForward sets the Status of an instance that is still running, and reports whether it did. f is the last error,
// or nil. failed is true if an uncaught error or a Fail state has ended the instance, which then cannot be Succeeded.
func (x *Execution) decideForward(f *Failure, failed bool) bool {
	i := x.Instance
	if i.Status != "" && i.Status != Running {
		return false
	}
	rows, undoFault := x.ToCompensate()
	hasWorkToUndo := len(rows) > 0 || undoFault != nil
	if i.Compensation == Succeeded && x.progressed && hasWorkToUndo {
		// Forward has done new work since the compensation succeeded, so the instance is no longer fully undone.
		i.Compensation = Failed
	}
	i.Status = x.statusFromRows(f)
	if !failed || i.Status != Succeeded {
		return true
	}
	// The runs have succeeded, but the instance has failed. The status is Unknown if any run may have changed data.
	i.Status = Failed
	for _, r := range x.Rows {
		if !r.Superseded && (r.ForUpdate || r.IsCompensation()) {
			i.Status = Unknown
		}
	}
	return true
}

// changesData reports whether the run changes data if it succeeds. For a nested machine, that depends on the states that
// it has run.
func (r *Row) changesData() bool {
	if !r.ForUpdate {
		return false
	}
	if r.Type == statelang.SubStateMachine {
		out, _ := r.Output.(map[string]any)
		return out[VarSubChanged] == true
	}
	return r.Type == statelang.ServiceTask
}

// HasChanged reports whether the instance has a successful run that has changed data, and that was neither undone nor
// repeated.
func (x *Execution) HasChanged() bool {
	return slices.ContainsFunc(x.Rows, func(r *Row) bool {
		inEffect := !r.Superseded && !r.IsCompensation() && r.Compensation != Succeeded
		return inEffect && r.Status == Succeeded && r.changesData()
	})
}

// statusFromRows derives the instance's Status from its runs and the last error f. A
// failure gives Failed if no data can have changed, and Unknown otherwise. If no run
// has failed, a timeout of the saga or a call without a response also gives Unknown.
func (x *Execution) statusFromRows(f *Failure) Status {
	changed := false
	failed := false
	for _, r := range x.Rows {
		if r.Superseded || r.IsCompensation() {
			continue
		}
		switch r.Status {
		case Unknown:
			return Unknown
		case Succeeded:
			changed = changed || r.changesData()
		case Skipped:
		default:
			failed = true
		}
	}
	switch {
	case failed && changed:
		return Unknown
	case failed:
		return Failed
	case f == nil:
		return Succeeded
	case f.Expired, changed, f.Network == NoAnswer:
		return Unknown
	}
	return Failed
}
