package states

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/qiao-tx/qiao/saga/driver"
	"github.com/qiao-tx/qiao/saga/machine"
	"github.com/qiao-tx/qiao/saga/sagalog"
)

// Forward continues a saga that has not succeeded, by retrying the state that failed. If skip is true, it continues
// after that state instead.
func (e *Engine) Forward(ctx context.Context, id string, params map[string]any, skip bool) (*driver.Saga, error) {
	return e.operate(ctx, id, params, func(x *machine.Execution, params map[string]any) (machine.Step, error) {
		return e.forward(ctx, x, params, skip)
	})
}

// Commit handles a coordinator's phase-two commit request. It acts like Forward, except that it does not continue a
// saga whose compensation has begun. It returns that saga unchanged.
func (e *Engine) Commit(ctx context.Context, id string) (*driver.Saga, error) {
	return e.operate(ctx, id, nil, func(x *machine.Execution, params map[string]any) (machine.Step, error) {
		if driver.InRollback(x.Instance) {
			if err := e.checkNotCompensating(x.Instance); err != nil {
				return machine.Step{}, err
			}
			return machine.Step{}, machine.ErrDone
		}
		return e.forward(ctx, x, params, false /* skip */)
	})
}

func (e *Engine) forward(ctx context.Context, x *machine.Execution, params map[string]any, skip bool) (machine.Step, error) {
	if err := e.checkNotCompensating(x.Instance); err != nil {
		return machine.Step{}, err
	}
	return x.Forward(time.Now(), params, skip, e.childCompensation(ctx))
}

// Compensate undoes the steps of a saga. If may returns false for the saga's instance, Compensate returns the saga
// unchanged.
func (e *Engine) Compensate(ctx context.Context, id string, params map[string]any, may driver.Undoable) (*driver.Saga, error) {
	return e.operate(ctx, id, params, func(x *machine.Execution, params map[string]any) (machine.Step, error) {
		if !may(x.Instance) {
			return machine.Step{}, machine.ErrDone
		}
		return x.Compensate(time.Now(), params)
	})
}

// Undoable reports whether every state that a saga has begun can be undone.
func (e *Engine) Undoable(log *machine.Log, d sagalog.Definition) (bool, error) {
	x, err := e.reload(log, d)
	if err != nil {
		return false, err
	}
	_, irreversible := x.ToCompensate()
	return irreversible == nil, nil
}

// ForwardExcept continues a saga after a step that an operator has completed by hand. run is the id of that step's row.
func (e *Engine) ForwardExcept(ctx context.Context, id, run string) (*driver.Saga, error) {
	return e.operate(ctx, id, nil, func(x *machine.Execution, _ map[string]any) (machine.Step, error) {
		if err := e.checkNotCompensating(x.Instance); err != nil {
			return machine.Step{}, err
		}
		return x.ForwardExcept(time.Now(), run, e.childCompensation(ctx))
	})
}

// CompensateExcept continues the compensation of a saga after a step that an operator has undone by hand. run is the id
// of that step's row.
func (e *Engine) CompensateExcept(ctx context.Context, id, run string) (*driver.Saga, error) {
	return e.operate(ctx, id, nil, func(x *machine.Execution, _ map[string]any) (machine.Step, error) {
		return x.CompensateExcept(time.Now(), run)
	})
}

// checkNotCompensating returns an error for a saga that is in the middle of its
// compensation, for example because its process has shut down at that point.
// Recovery must finish the compensation. Going forward would build on steps that may
// already be undone. The error is not returned if the saga was last started or
// resumed more than e.Timeout ago.
func (e *Engine) checkNotCompensating(i *machine.Instance) error {
	if err := driver.Taken(i, e.Timeout); err != nil && i.Compensation == machine.Running {
		return fmt.Errorf("saga %s: %w", i.ID, err)
	}
	return nil
}

// operate loads a saga that is not running, and runs an operation such as Forward or Compensate on it. begin returns
// the operation's first step.
func (e *Engine) operate(ctx context.Context, id string, params map[string]any, begin func(*machine.Execution, map[string]any) (machine.Step, error)) (*driver.Saga, error) {
	copiedParams, err := plainParams(params)
	if err != nil {
		return nil, fmt.Errorf("saga %s: %w", id, err)
	}
	return e.TakeUp(ctx, id, func(runCtx context.Context, log *machine.Log, d sagalog.Definition) (*driver.Run, *driver.Saga, error) {
		if err := e.Busy(log.Instance, e.Timeout); err != nil {
			return nil, nil, fmt.Errorf("saga %s: %w", id, err)
		}
		return e.resume(runCtx, log, d, func(x *machine.Execution) (machine.Step, error) { return begin(x, copiedParams) })
	})
}

// Resume continues a saga from its log after a crash. It has the type driver.Resume.
func (e *Engine) Resume(runCtx context.Context, log *machine.Log, d sagalog.Definition) (*driver.Run, *driver.Saga, error) {
	return e.resume(runCtx, log, d, func(x *machine.Execution) (machine.Step, error) { return x.Resume(time.Now()), nil })
}

// resume rebuilds a saga from its log, checks that this process can run it, commits the first step that begin returns,
// and launches the saga. If there is nothing to do, it returns the saga's current state instead of a Run.
func (e *Engine) resume(runCtx context.Context, log *machine.Log, d sagalog.Definition, begin func(*machine.Execution) (machine.Step, error)) (*driver.Run, *driver.Saga, error) {
	x, err := e.reload(log, d)
	if err != nil {
		return nil, nil, fmt.Errorf("saga %s: %w", log.Instance.ID, err)
	}
	if err := e.checkResumable(runCtx, x); err != nil {
		return nil, nil, fmt.Errorf("saga %s: %w", log.Instance.ID, err)
	}

	step, err := begin(x)
	if errors.Is(err, machine.ErrDone) {
		return nil, sagaOf(x), nil
	}
	if err != nil {
		return nil, nil, err
	}

	t := e.newRunner(x)
	// The saga may have begun under an older version of the application. Check that
	// the current Go types can still read the values of its pending calls.
	t.previous = e.previousBuildOf(x, nil)
	if err := t.checkCalls(x.Outstanding()); err != nil {
		return nil, nil, fmt.Errorf("saga %s: %w", x.Instance.ID, err)
	}
	if err := e.RequireFence(x.Instance.ID); err != nil {
		return nil, nil, err
	}
	if err := t.commit(runCtx, &step); err != nil {
		return nil, nil, fmt.Errorf("saga %s: %w", x.Instance.ID, err)
	}
	return t.launch(runCtx, step, nil), nil, nil
}
