package states

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"time"

	"github.com/qiao-tx/qiao/saga/driver"
	"github.com/qiao-tx/qiao/saga/internal/fromtext"
	"github.com/qiao-tx/qiao/saga/machine"
	"github.com/qiao-tx/qiao/saga/sagalog"
)

// This file runs a state machine as one state of another state machine. For example,
// the state "pay" of an order may run a whole machine "payment".
//
// The nested machine is a separate instance (saga) in the log. Its ParentID names
// the row of the parent state's first attempt, which is Call.Origin, so that later
// attempts can find it. Call.Mode says why the parent is running: it is Starting,
// Recovering after a crash, or Forwarding, that is, retrying after a failure.
//
// A fault is a mistake in a machine's definition, as opposed to the error of a
// service. A completion with stop set does not fail the state. It stops the whole
// saga, so that it can be resumed later.

// firstMap returns the first input element if it is a map, and otherwise nil. That map holds the parameters of a nested
// machine.
func firstMap(input []any) map[string]any {
	if len(input) > 0 {
		m, _ := input[0].(map[string]any)
		return m
	}
	return nil
}

// runChild executes a SubStateMachine state. It starts the nested machine, or continues the nested instance that an
// earlier attempt of the state has started.
func (t *runner) runChild(ctx context.Context, c machine.Call) completion {
	x, err := t.startOrResumeChild(ctx, c)
	if t.stopsFor(err) {
		return completion{stop: err}
	}
	endedWithFault := x != nil && errors.Is(err, driver.ErrFault)
	if err != nil && !endedWithFault {
		result := machine.Result{Row: c.Row, Failure: t.FailureOf(err)}
		if errors.Is(err, machine.ErrDenied) {
			// The nested instance may not be continued, so keep the status of the original attempt.
			result.Status = c.Origin.Status
		}
		return completion{Result: result}
	}
	i := x.Instance
	// A fault of the nested machine becomes the state's error, which stops the outer machine unless it has a Catch. In
	// all other cases, the state gets the nested instance's status, and its variables as the output.
	if f := i.Failure; f != nil && f.IsFault() {
		result := machine.Result{Row: c.Row, Failure: f}
		if x.HasChanged() || childStatus(i, c.Mode) != machine.Failed {
			result.Status = machine.Unknown
		}
		return completion{Result: result}
	}

	status := childStatus(i, c.Mode)
	output := map[string]any{}
	maps.Copy(output, fromtext.Join(i.EndParams, i.EndText))
	delete(output, machine.VarElements)
	output[machine.VarSubStatus] = string(status)
	delete(output, machine.VarSubChanged)
	if x.HasChanged() {
		output[machine.VarSubChanged] = true
	}
	return completion{Result: machine.Result{Row: c.Row, Output: output, Status: status}}
}

// childStatus returns the status of a SubStateMachine state whose nested instance i
// has ended. An instance that was undone counts as failed, and an instance that may
// be partly undone as unknown. If Forward has completed the instance, an earlier
// compensation does not count.
func childStatus(i *machine.Instance, mode machine.Mode) machine.Status {
	if mode == machine.Forwarding && i.Status == machine.Succeeded {
		return i.Status
	}
	switch i.Compensation {
	case "", machine.Failed:
		return i.Status
	case machine.Succeeded:
		return machine.Failed
	}
	return machine.Unknown
}

// startOrResumeChild runs the nested execution to its end, and returns it. The execution may be nil if there is an error.
func (t *runner) startOrResumeChild(ctx context.Context, c machine.Call) (*machine.Execution, error) {
	if c.Mode == machine.Starting {
		return t.startChild(ctx, c, nil /* undone */)
	}
	ids, err := t.Log().Children(ctx, driver.ChildOf(c.Origin))
	if err != nil {
		return nil, err
	}
	if len(ids) > 0 {
		x, err := t.resumeChild(ctx, ids[0], c)
		if err != nil {
			return x, err
		}
		if x != nil {
			return x, nil
		}
	}
	return t.startChild(ctx, c, ids)
}

// startChild creates a nested instance and runs it. undone lists the instances from earlier attempts of the same step,
// which have been compensated, newest first.
func (t *runner) startChild(ctx context.Context, c machine.Call, undone []string) (*machine.Execution, error) {
	if t.depth >= maxDepth {
		return nil, fmt.Errorf("machines are nested more than %d deep: does %s run itself by way of others?", maxDepth, c.State.StateMachineName)
	}
	p, err := t.engine.programByName(ctx, c.State.StateMachineName)
	if err != nil {
		return nil, err
	}
	if err := t.engine.checkServices(p.Machine); err != nil {
		if t.refusesMissingService(c) {
			err = refusal{err}
		}
		return nil, err
	}
	inst := &machine.Instance{ID: sagalog.NewID(time.Now()), MachineID: p.id, Tenant: t.execution.Instance.Tenant,
		ParentID: driver.ChildOf(c.Origin), BusinessKey: c.Row.BusinessKey, StartParams: firstMap(c.Input)}
	x := machine.New(p.Program, t.engine.settings(), inst)
	childRunner := t.newChildRunner(x)
	// After many attempts, keep only the newest instances, and register no more
	// branches at the coordinator.
	if len(undone) >= machine.MaxAttemptRows {
		childRunner.Repeated = true
		t.prune(ctx, undone[machine.MaxAttemptRows-1:])
	}
	return childRunner.commitAndDrive(ctx, x.Begin(time.Now()))
}

// prune deletes nested instances that have been compensated. It only logs a failure, because the saga does not depend
// on the deletion, and the database user may lack the privilege.
func (t *runner) prune(ctx context.Context, ids []string) {
	store, ok := t.Store.(sagalog.Pruner)
	if !ok {
		return
	}
	if err := store.Prune(ctx, ids); err != nil {
		t.Logger.Debug("saga: earlier attempts of a nested machine stay in the log", "saga", t.Root, "error", err)
	}
}

// loggedInstance returns the runner's instance, or nil if its machine is not logged.
func (t *runner) loggedInstance() *machine.Instance {
	if !t.execution.Machine().Persist {
		return nil
	}
	return t.execution.Instance
}

// loadChild reads a nested instance in order to continue or undo it, and rebuilds its execution.
func (t *runner) loadChild(ctx context.Context, id string) (*machine.Execution, error) {
	log, d, err := t.Log().LoadNested(ctx, id, t.loggedInstance())
	if err != nil {
		return nil, err
	}
	return t.engine.reload(log, d)
}

// resumeChild continues an existing nested instance. It returns nil and no error if Forward finds that the instance has
// been compensated. The caller must then start a new instance.
func (t *runner) resumeChild(ctx context.Context, id string, c machine.Call) (*machine.Execution, error) {
	x, err := t.loadChild(ctx, id)
	if err != nil {
		return nil, err
	}
	switch {
	case c.Mode == machine.Forwarding && x.Instance.Compensation == machine.Succeeded:
		return nil, nil
	case c.Mode == machine.Forwarding:
		step, err := x.Forward(time.Now(), firstMap(c.Input), false /* skip */, t.engine.childCompensation(ctx))
		if errors.Is(err, machine.ErrDone) {
			return x, nil
		}
		if err != nil {
			return nil, err
		}
		return t.newChildRunner(x).commitAndDrive(ctx, step)
	case x.Instance.Live:
		return t.newChildRunner(x).commitAndDrive(ctx, x.Resume(time.Now()))
	}
	return x, nil
}

// newChildRunner returns a runner for the nested execution x. The nested execution runs inside the call that its parent makes.
func (t *runner) newChildRunner(x *machine.Execution) *runner {
	childRunner := &runner{Transaction: t.Transaction, engine: t.engine, execution: x, parent: t.loggedInstance(), depth: t.depth + 1}
	childRunner.Machine = x.Machine().Name
	if t.previous != nil {
		childRunner.previous = t.engine.previousBuildOf(x, t.previous)
	}
	return childRunner
}

// commitAndDrive commits a step, and drives the execution to its end.
func (t *runner) commitAndDrive(ctx context.Context, step machine.Step) (*machine.Execution, error) {
	if err := t.commit(ctx, &step); err != nil {
		return nil, err
	}
	return t.execution, t.drive(ctx, step)
}

// undoChild compensates the nested machine that a SubStateMachine state has run.
func (t *runner) undoChild(ctx context.Context, c machine.Call) completion {
	result := completion{Result: machine.Result{Row: c.Row}}
	x, neverBegan, err := t.compensateChild(ctx, c)
	if neverBegan {
		result.Status = machine.Succeeded
		return result
	}
	if t.stopsFor(err) {
		return completion{stop: err}
	}
	if err != nil && !errors.Is(err, machine.ErrDone) && !errors.Is(err, driver.ErrFault) {
		result.Failure = t.FailureOf(err)
		return result
	}
	result.Status = x.Instance.Compensation
	result.Output = fromtext.Join(mapOrNil(x.Instance.EndParams), x.Instance.EndText)
	return result
}

// compensateChild runs the compensation of the newest nested instance that c.Origin has started, and returns its
// execution. neverBegan is true if the nested machine never began, so that there is nothing to undo. The execution
// is also returned with the errors machine.ErrDone and driver.ErrFault.
func (t *runner) compensateChild(ctx context.Context, c machine.Call) (x *machine.Execution, neverBegan bool, err error) {
	ids, err := t.Log().Children(ctx, driver.ChildOf(c.Origin))
	if err != nil {
		return nil, false, err
	}
	if len(ids) == 0 {
		if err := t.checkNeverBegan(ctx, c.Origin); err != nil {
			return nil, false, err
		}
		return nil, true, nil
	}

	x, err = t.loadChild(ctx, ids[0])
	if err != nil {
		return x, false, err
	}
	step, err := x.Compensate(time.Now(), firstMap(c.Input))
	if err != nil {
		return x, false, err
	}
	x, err = t.newChildRunner(x).commitAndDrive(ctx, step)
	return x, false, err
}

// checkNeverBegan is called when the log has no nested instance for the row run. That normally proves that the nested
// machine never began. It returns an error if the machine may still have had an effect, because its instances are not
// logged.
func (t *runner) checkNeverBegan(ctx context.Context, run *machine.Row) error {
	name, _ := run.State()
	p, err := t.engine.programByName(ctx, t.execution.Machine().States[name].StateMachineName)
	if errors.Is(err, sagalog.ErrNotFound) {
		return nil
	}
	if err != nil {
		return err
	}
	if !p.Machine.Persist {
		return fmt.Errorf("the machine of state row %s is not in the log", run.ID)
	}
	return nil
}

// mapOrNil converts a nil map to an untyped nil.
func mapOrNil(m map[string]any) any {
	if m == nil {
		return nil
	}
	return m
}

// childCompensation returns a function that looks up the compensation status of the newest nested instance that a row
// has started. The status is "" if there is no such instance.
func (e *Engine) childCompensation(ctx context.Context) func(origin *machine.Row) (machine.Status, error) {
	return func(origin *machine.Row) (machine.Status, error) {
		ids, err := e.Store.Children(ctx, driver.ChildOf(origin))
		if err != nil {
			return "", err
		}
		if len(ids) == 0 {
			return "", nil
		}
		log, err := e.Store.Load(ctx, ids[0])
		if err != nil {
			return "", err
		}
		return log.Instance.Compensation, nil
	}
}
