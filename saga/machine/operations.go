package machine

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/qiao-tx/qiao/saga/statelang"
)

// This file has the operations by which an operator or the coordinator continues a
// saga's state machine after a failure. Suppose that an order has reserved stock,
// and "charge card" has then failed. Forward retries or skips the charge, and
// Compensate releases the stock. ForwardExcept and CompensateExcept continue after
// the operator has done the failed call's work by hand.
//
// An instance is one saga. A run is one execution of a state, and is recorded in a
// Row of the saga log. A row is Superseded if a later row repeats it. A looping
// state has one run for each element of a list, and Row.State returns that element's
// index, or -1 outside of a loop. A nested machine is a separate instance that a
// state has started. Each operation returns a Step: the changes to write to the log,
// and then the calls to make.

// Errors of operations on an instance.
var (
	// ErrDenied means that the instance's status does not allow the operation.
	ErrDenied = errors.New("the instance's status does not allow this")
	// ErrDone means that the operation has nothing left to do.
	ErrDone = errors.New("there is nothing left to do")
)

// Forward continues an instance that has not succeeded. It retries the last state, or, if skip is set, marks that state
// as skipped and runs the next state. The entries of params replace the variables with the same names.
//
// child returns the compensation status of the nested instance that a row has started.
func (x *Execution) Forward(now time.Time, params map[string]any, skip bool, child func(origin *Row) (Status, error)) (Step, error) {
	i := x.Instance
	if i.Status == Succeeded && i.Compensation == "" {
		return Step{}, ErrDone
	}
	if i.Status != Failed && i.Status != Unknown && i.Status != Running {
		return Step{}, fmt.Errorf("forward %s: %w: it is %s", i.ID, ErrDenied, i.Status)
	}

	// Find the run to retry or skip.
	last, err := x.runToForwardFrom(child)
	if r := x.lastRun(); skip && r != nil && r.Type == statelang.SubStateMachine && r.Status == Failed {
		// A failed nested machine can be skipped even if it has undone itself, although runToForwardFrom passes over it.
		last = r
		err = nil
	}
	if err != nil {
		return Step{}, err
	}
	name, element := last.State()
	s := x.program.states[name]
	if s == nil {
		return Step{}, fmt.Errorf("forward %s: the log has a state %q that machine %q does not have", i.ID, name, x.program.Machine.Name)
	}
	// The loop's latest run has succeeded, but the run for another element may have failed.
	if element >= 0 && last.Status == Succeeded {
		last = x.lastUnsuccessfulRun(name, last)
	}

	stateDone := last.Status == Succeeded || s.resolvedManually(last)
	if !skip && last.Status == Succeeded && x.vars[varUnfinished] == name {
		stateDone = false // The state is a loop, and some of its elements have not begun. See noteUnfinished.
	}
	// The final state is done and the instance has already ended, so nothing remains
	// to run.
	if stateDone && s.Next == "" && i.Status != Running {
		return Step{}, ErrDone
	}

	x.restart(now, Forwarding, params)
	delete(x.vars, varUnfinished)
	i.Status = Running
	i.Failure = nil
	// Retry the state. The retry replaces the failed run. A loop finds its failed
	// runs by itself when it reloads its progress, and would ignore a row that is
	// marked Superseded.
	if !skip && !stateDone {
		x.rowsToRetry[name] = last
		last.Superseded = element < 0
		x.resumeAsyncs()
		x.resumingLoop = element >= 0
		x.beginTask(s)
		x.resumingLoop = false
		return x.closeStep(), nil
	}
	// Otherwise continue with the next state. If this state is not done, skip is set.
	if !stateDone {
		for _, r := range append(x.lastVisitRows(name), last) { // Several runs of a loop may have failed.
			if r.Status != Succeeded && r.Status != Skipped && !r.Superseded {
				x.skipRun(s, r)
			}
		}
	}
	x.resumeAsyncs()
	x.continueWith(s.Next)
	return x.closeStep(), nil
}

// resolvedManually reports whether an operator has skipped a failed run, or has done its work by hand. The run then has
// an error together with the status Succeeded or Skipped, and no Status rule explains that status.
func (s *state) resolvedManually(r *Row) bool {
	if r.Failure == nil || r.Status != Succeeded && r.Status != Skipped {
		return false
	}
	// Check the written order too. The row may come from Java's engine or from an earlier release, which try the rules
	// in that order.
	return !rulesExplainStatus(s.statusRules, r) && !rulesExplainStatus(s.statusRulesAsWritten, r)
}

// rulesExplainStatus reports whether the first rule that holds for r assigns the status that r has.
func rulesExplainStatus(rules []statusRule, r *Row) bool {
	for _, rule := range rules {
		if holds, err := rule.holds(r); err == nil && holds {
			return rule.status == r.Status
		}
	}
	return false
}

// skipRun marks a run as skipped, and adds that change to the batch.
func (x *Execution) skipRun(s *state, r *Row) {
	r.Status = Skipped
	if r.Ended.IsZero() {
		r.Ended = x.now
	}
	if x.persisted(s) {
		x.step.Batch.Done = append(x.step.Batch.Done, r)
	}
}

// runToForwardFrom returns the run from which Forward continues: the latest run that is not a compensation, and was neither
// repeated nor undone. It fails with ErrDenied if there is none, or if the compensation of that run has an unknown
// outcome.
func (x *Execution) runToForwardFrom(child func(origin *Row) (Status, error)) (*Row, error) {
	for n := len(x.Rows) - 1; n >= 0; n-- {
		r := x.Rows[n]
		if r.IsCompensation() || r.Superseded || r.Compensation == Succeeded {
			continue
		}
		compensationStatus := r.Compensation
		if r.Type == statelang.SubStateMachine && child != nil {
			var err error
			compensationStatus, err = child(x.Origin(r))
			if err != nil {
				return nil, fmt.Errorf("forward %s: state %s: %w", x.Instance.ID, r.Name, err)
			}
		}
		switch compensationStatus {
		case Succeeded:
			continue
		case Unknown:
			return nil, fmt.Errorf("forward %s: %w: whether state %s is undone is not known; compensate it first", x.Instance.ID, ErrDenied, r.Name)
		}
		return r, nil
	}
	return nil, fmt.Errorf("forward %s: %w: its log has no state to continue from; start a new instance", x.Instance.ID, ErrDenied)
}

// lastUnsuccessfulRun returns the latest run of the named looping state that has not succeeded, or last if there is none.
func (x *Execution) lastUnsuccessfulRun(name string, last *Row) *Row {
	for i := len(x.Rows) - 1; i >= 0; i-- {
		r := x.Rows[i]
		stateName, _ := r.State()
		if stateName != name || r.Superseded || r.IsCompensation() {
			continue
		}
		if r.Status != Succeeded {
			return r
		}
	}
	return last
}

// Compensate begins to undo the instance, or continues a failed compensation. The entries of params replace the
// variables with the same names. It returns ErrDone if the instance is already undone.
func (x *Execution) Compensate(now time.Time, params map[string]any) (Step, error) {
	i := x.Instance
	if i.Compensation == Succeeded && i.Status != Running {
		// If the status is Running, Forward has resumed the instance since it was undone.
		return Step{}, ErrDone
	}
	x.restart(now, Compensating, params)
	x.compensate(externalTrigger)
	return x.closeStep(), nil
}

// CompensateExcept continues a failed compensation after an operator has undone one run by hand. It marks that run's
// failed compensation as succeeded, and undoes the remaining runs. id is the id of the run's first attempt.
func (x *Execution) CompensateExcept(now time.Time, id string) (Step, error) {
	failedCompensation := x.failedUndo(id)
	if failedCompensation == nil {
		return Step{}, fmt.Errorf("compensate %s: %w: no compensation of the run %s has failed", x.Instance.ID, ErrDenied, id)
	}
	x.restart(now, Compensating, nil)
	x.resolveManually(failedCompensation)
	x.Row(failedCompensation.CompensatedFor).Compensation = Succeeded
	x.Instance.Compensation = Running
	x.compensate(externalTrigger)
	return x.closeStep(), nil
}

// failedUndo returns the latest compensation of a run if that compensation has failed, and nil otherwise. id is the id
// of the run's first attempt.
func (x *Execution) failedUndo(id string) *Row {
	for _, r := range slices.Backward(x.Rows) {
		undone := x.Row(r.CompensatedFor) // It is nil if its state is not logged.
		if !r.IsCompensation() || undone == nil || x.Origin(undone).ID != id {
			continue
		}
		if r.Finished() && r.Status != Succeeded {
			return r
		}
		return nil
	}
	return nil
}

// ForwardExcept continues an instance after an operator has done the work of its last, failed run by hand. It marks the
// run as succeeded, without an output, and continues with the next state. id is the id of the run's first attempt.
// child is as for Forward.
func (x *Execution) ForwardExcept(now time.Time, id string, child func(origin *Row) (Status, error)) (Step, error) {
	i := x.Instance
	last, err := x.runToForwardFrom(child)
	if err != nil {
		return Step{}, err
	}
	name, element := last.State()
	s := x.program.states[name]
	isFailedRun := x.Origin(last).ID == id && last.Status != Succeeded
	isSingleTask := element < 0 && s != nil
	instanceFailed := i.Status == Failed || i.Status == Unknown
	if !isFailedRun || !isSingleTask || !instanceFailed {
		return Step{}, fmt.Errorf("forward %s: %w: the run %s is not the one that has failed last", i.ID, ErrDenied, id)
	}
	x.restart(now, Forwarding, nil)
	i.Status = Running
	i.Failure = nil
	x.resolveManually(last)
	x.continueWith(s.Next)
	return x.closeStep(), nil
}

// resolveManually marks a failed run as succeeded, and adds that change to the batch. The row keeps its error, by which
// resolvedManually recognizes it later.
func (x *Execution) resolveManually(r *Row) {
	r.Status = Succeeded
	r.Ended = x.now
	x.step.Batch.Done = append(x.step.Batch.Done, r)
}

// Blocked finds the failure that keeps an ended instance from succeeding or from being fully undone. It returns three
// rows, which are all nil if there is no failure:
//
//   - failed is the failed run or compensation.
//   - step is the first attempt of that run, or of the run that the compensation undoes.
//   - key is the row whose id is in the call's idempotency key.
//
// child is as for Forward.
func (x *Execution) Blocked(child func(origin *Row) (Status, error)) (failed, step, key *Row) {
	if x.Instance.Compensation == "" {
		last, err := x.runToForwardFrom(child)
		if err != nil {
			return nil, nil, nil
		}
		if last.Status == Succeeded || x.Instance.Status == Succeeded {
			return nil, nil, nil
		}
		return last, x.Origin(last), x.keyOrigin(last)
	}
	for _, r := range slices.Backward(x.Rows) {
		undone := x.Row(r.CompensatedFor)
		if !r.IsCompensation() || undone == nil {
			continue
		}
		step = x.Origin(undone)
		if x.failedUndo(step.ID) == r {
			return r, step, x.keyOrigin(r)
		}
		break // Only the latest compensation counts.
	}
	return nil, nil, nil
}
