package states

import (
	"context"
	"errors"
	"fmt"

	"github.com/qiao-tx/qiao/saga/driver"
	"github.com/qiao-tx/qiao/saga/internal/fromtext"
	"github.com/qiao-tx/qiao/saga/machine"
	"github.com/qiao-tx/qiao/saga/sagalog"
	"github.com/qiao-tx/qiao/saga/statelang"
)

// This file checks that a newly deployed version of the application can continue a
// saga that an older version has begun.
//
// The saga's values are logged as JSON. Suppose that the log has {"Amount": 30}, and
// the new code has renamed that field to Total. Decoding would succeed, and the
// refund would be 0. Such a rename shows as a JSON member that no field reads
// (Unread), together with a field that gets no data (Unset). The saga is then left
// to a node (process) that can still run it.
//
// An instance is one saga, and each of its rows records one execution of a state. A
// dry run makes these checks in advance, without calling any service.

// refusal is the error for a call that this process cannot make for a saga that it has resumed from the log. For
// example, the service may not be registered in this process.
//
// A refusal is not treated as a failure of the service, because the state's Catch or Status rules could draw the wrong
// conclusion from it. Instead the saga stops, and the driver releases it to other nodes.
type refusal struct{ error }

func (r refusal) Unwrap() error { return r.error }

// refusesMissingService reports whether a call whose service is missing should end
// in a refusal, which leaves the saga to other nodes, instead of a failure. That
// applies to recoveries and compensations of a resumed saga. In a saga that is being
// started, or retried by Forward, the call fails, so that the saga can still be
// undone if no node has the service.
func (t *runner) refusesMissingService(c machine.Call) bool {
	return t.previous != nil && (c.Mode == machine.Recovering || c.State.ForCompensation)
}

// checkCall returns a refusal if this process lacks the code for a call, or if it would decode the call's values
// differently from the code that began the saga. It checks only sagas that were resumed from the log. c.Row is nil for
// a future call that is being checked in advance.
func (t *runner) checkCall(c machine.Call) error {
	if t.previous == nil {
		return nil
	}
	f, err := t.engine.functionOf(c.State)
	if f != nil {
		err = t.checkTypes(c, f)
		if err != nil {
			err = fmt.Errorf("%w: %s: %w; keep the old fields until the sagas that use them have ended",
				driver.ErrChanged, serviceOf(c.State), err)
		}
	}
	if err != nil {
		return refusal{fmt.Errorf("machine %s: state %s: %w", t.Machine, c.State.Name, err)}
	}
	return nil
}

func (t *runner) checkCalls(calls []machine.Call) error {
	for _, c := range calls {
		if err := t.checkCall(c); err != nil {
			return err
		}
	}
	return nil
}

// checkTypes returns an error if the Go types of f no longer match the saga's values, for example because a field was
// renamed.
func (t *runner) checkTypes(c machine.Call, f *function) error {
	id := t.execution.Instance.ID
	m := t.execution.Machine()
	s := c.State
	if name := t.previous.removedResultField(m, s, f); name != "" {
		return fmt.Errorf("the saga's definition reads the field %q, which %v does not have", name, f.result)
	}
	// A call must be made if recovery makes it as a compensation, or to repeat an earlier attempt. Any other call with
	// an undecodable argument simply fails, because its input may have been invalid from the start.
	mustBeMade := c.Mode == machine.Recovering && (c.Row.IsCompensation() || c.Row.RetriedFor != "")
	for i, paramType := range f.paramTypes[:min(len(f.paramTypes), len(c.Input))] {
		diff, err := t.engine.diff(id, fromtext.Plain(c.Input[i]), paramType)
		if err != nil && (mustBeMade || t.dryRun) {
			return fmt.Errorf("argument %d cannot be read as %v: %w", i+1, paramType, err)
		}
		if len(diff.Unread) == 0 || len(diff.Unset) == 0 {
			continue
		}
		misread := fmt.Errorf("argument %d has %q, which %v does not read, and lacks %q", i+1, diff.Unread, paramType, diff.Unset)
		if t.previous.paramFieldRenamed(s, f, i+1, diff) {
			return misread
		}
		// The log records the function's earlier fields, and they show no rename. So
		// the mismatch existed from the start.
		if t.previous.recordedKeys(s) != nil {
			continue
		}

		// The log does not record the function's earlier fields, so look for weaker evidence of a rename.
		if t.engine.renamedInDefinition(m, s, diff) || diff.LooksRenamed() {
			return misread
		}
	}
	return nil
}

// Check returns an error if this process would be unable to continue or undo a saga. It is a dry run: it calls no
// service and writes nothing.
func (e *Engine) Check(ctx context.Context, log *machine.Log, d sagalog.Definition) error {
	if err := e.checkLog(ctx, log, d, nil); err != nil {
		return fmt.Errorf("saga %s: %w", log.Instance.ID, err)
	}
	return nil
}

// checkLog implements Check for an instance and, recursively, for its nested instances. outer is nil for the top-level
// instance.
func (e *Engine) checkLog(ctx context.Context, log *machine.Log, d sagalog.Definition, outer *previousBuild) error {
	x, err := e.reload(log, d)
	if err != nil {
		return err
	}
	if err := e.Able(ctx, d); err != nil {
		return err
	}
	t := e.newRunner(x)
	t.previous = e.previousBuildOf(x, outer)
	t.dryRun = true
	errs := []error{t.checkCalls(append(x.Outstanding(), x.Ahead()...))}
	for _, r := range x.Rows {
		if r.Type != statelang.SubStateMachine || r.Superseded || r.Compensation == machine.Succeeded {
			continue
		}
		errs = append(errs, e.checkChildLog(ctx, x.Origin(r), t.previous))
	}
	return errors.Join(errs...)
}

// checkChildLog runs checkLog on the newest nested instance that the row origin has started, if there is one.
func (e *Engine) checkChildLog(ctx context.Context, origin *machine.Row, outer *previousBuild) error {
	ids, err := e.Store.Children(ctx, driver.ChildOf(origin))
	if len(ids) == 0 {
		return err
	}
	log, d, err := e.Load(ctx, ids[0])
	if err != nil {
		return err
	}
	return e.checkLog(ctx, log, d, outer)
}
