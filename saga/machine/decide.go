package machine

import (
	"fmt"
	"slices"

	"github.com/qiao-tx/qiao/saga/statelang"
)

// decideTask gives a run its status: by the state's rules, else by its error. It
// returns what is wrong with the machine. The run of a script has a status for
// the sake of its Catch only.
func (x *Execution) decideTask(t *task) *Failure {
	r, s := t.row, t.state
	if s.Type != statelang.ScriptTask && !s.Async {
		for _, rule := range s.status {
			holds, err := rule.holds(r)
			if err != nil && r.Failure != nil { // the rule reads a result, and there is none
				continue
			}
			if err != nil {
				r.Status = doubtful(s)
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
		if len(s.status) > 0 && r.Failure == nil && r.Status == Running {
			r.Status = doubtful(s)
			return fault(fmt.Sprintf("state %s: no rule of Status holds for its result", s.Name))
		}
	}
	if r.Status != Running && r.Status != "" {
		return nil
	}
	switch {
	case r.Failure == nil:
		r.Status = Succeeded
	case (s.ForUpdate || s.ForCompensation) && (r.Failure.Network != NotSent || t.inDoubt):
		r.Status = Unknown
	default:
		r.Status = Failed
	}
	return nil
}

// failsOnlyOutOfOrder reports whether a run has failed by a rule that the written order hides. By that order, which the
// author may have meant, the run is compensated.
func (r *Row) failsOnlyOutOfOrder(s *state) bool {
	return explains(s.status, r) && !explains(s.written, r)
}

// doubtful is the status of a run whose result means nothing.
func doubtful(s *state) Status {
	if s.ForUpdate {
		return Unknown
	}
	return Failed
}

// decideEnd gives the instance its statuses where a run comes to an end
// (DefaultStatusDecisionStrategy.decideOnEndState).
func (x *Execution) decideEnd() {
	i := x.Instance
	if i.Compensation == Running {
		x.decideCompensation()
	} else {
		x.decideForward(x.failure, x.cameFromFail)
	}
	if i.Compensation != "" && x.mode == Forwarding && i.Status == Succeeded {
		i.Compensation = Failed
	}
}

// decideFailure does so where a task's error ends the run.
func (x *Execution) decideFailure(f *Failure) {
	if !x.decideForward(f, true) {
		x.Instance.Compensation = Unknown
	}
}

func (x *Execution) decideCompensation() {
	i := x.Instance
	if i.Status == "" || i.Status == Running {
		i.Status = Unknown
	}
	open := x.undo != nil && len(x.undo.stack) > 0
	touched, failed := false, false
	for _, r := range x.Rows {
		if !r.IsCompensation() || x.lastCompensationOf(r.CompensatedFor) != r {
			continue
		}
		touched = touched || r.Status == Unknown || r.Status == Succeeded
		undone := x.Row(r.CompensatedFor)
		repeated := undone != nil && undone.Superseded // by Forward: the repetition is undone instead
		failed = failed || r.Status != Succeeded && !repeated
	}
	switch {
	case open && touched, !open && failed:
		i.Compensation = Unknown
	case open:
		i.Compensation = Failed
	default:
		i.Compensation = Succeeded
	}
}

// decideForward gives a running instance its status and reports whether it did. A run that failed, or came to a Fail
// state, cannot be SU.
func (x *Execution) decideForward(f *Failure, failed bool) bool {
	i := x.Instance
	if i.Status != "" && i.Status != Running {
		return false
	}
	if rows, cannot := x.ToCompensate(); i.Compensation == Succeeded && x.progressed && (len(rows) > 0 || cannot != nil) { // Forward has done more since
		i.Compensation = Failed
	}
	i.Status = x.fromRows(f)
	if !failed || i.Status != Succeeded {
		return true
	}
	i.Status = Failed
	for _, r := range x.Rows {
		if !r.Superseded && (r.ForUpdate || r.IsCompensation()) {
			i.Status = Unknown
		}
	}
	return true
}

// hasChanged reports whether a run that has succeeded has changed data.
func (r *Row) hasChanged() bool {
	out, _ := r.Output.(map[string]any)
	return r.ForUpdate && (r.Type == statelang.ServiceTask || r.Type == statelang.SubStateMachine && out[VarSubChanged] == true)
}

// HasChanged reports whether a run of the instance has changed data, and stands.
func (x *Execution) HasChanged() bool {
	return slices.ContainsFunc(x.Rows, func(r *Row) bool {
		return !r.Superseded && !r.IsCompensation() && r.Compensation != Succeeded && r.Status == Succeeded && r.hasChanged()
	})
}

func (x *Execution) fromRows(f *Failure) Status {
	changed, failed := false, false
	for _, r := range x.Rows {
		if r.Superseded || r.IsCompensation() {
			continue
		}
		switch r.Status {
		case Unknown:
			return Unknown
		case Succeeded:
			changed = changed || r.hasChanged()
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
