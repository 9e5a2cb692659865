package states

import (
	"context"
	"errors"
	"time"

	"github.com/qiao-tx/qiao/internal/exactjson"
	"github.com/qiao-tx/qiao/protocol/ext"
	"github.com/qiao-tx/qiao/saga/driver"
	"github.com/qiao-tx/qiao/saga/machine"
	"github.com/qiao-tx/qiao/saga/sagalog"
	"github.com/qiao-tx/qiao/saga/statelang"
)

// Inquire answers an inquiry: a question that the coordinator asks about a stuck
// saga before it advises an operator. It reports whether a saga that is not running
// can be continued or undone, and which failed step an operator could do by hand,
// such as a refund. It finds this out by a dry run, which modifies the argument log
// but writes nothing to the store.
func (e *Engine) Inquire(ctx context.Context, log *machine.Log, d sagalog.Definition) (report ext.Report, err error) {
	x, err := e.reload(log, d)
	if err != nil {
		return report, err
	}
	_, irreversible := x.ToCompensate()
	report.NoUndo = irreversible != nil
	// failed is the call that blocks the saga, and step is the first attempt of its
	// step. key is the row whose id is in the call's idempotency key.
	failed, step, key := x.Blocked(e.childCompensation(ctx))
	if failed == nil {
		report.NoForward = e.isDeadEnd(ctx, x)
		return report, nil
	}
	input, err := exactjson.Marshal(failed.Input)
	if err != nil {
		return report, err
	}
	undo := failed.IsCompensation()
	// Offer a forward step to the operator only if the saga could continue after the
	// step was done by hand.
	if !undo {
		if _, refused := x.ForwardExcept(time.Now(), step.ID, e.childCompensation(ctx)); refused != nil {
			return report, nil
		}
	}
	report.Step = ext.Step{
		Branch: step.ID, Undo: undo, Name: failed.Name, Input: string(input),
		Key:    driver.CallOf(x.Instance.ID, failed.Name, key.ID, undo).Key,
		Nested: failed.Type == statelang.SubStateMachine || failed.Type == statelang.CompensateSubMachine,
	}
	return report, nil
}

// isDeadEnd reports whether Forward, which retries a failed saga, cannot help a saga
// whose status is unknown. That is so if Forward would make no call and leave the
// status unchanged. This happens, for example, when the saga has continued past a
// failed step.
func (e *Engine) isDeadEnd(ctx context.Context, x *machine.Execution) bool {
	inDoubt := func() bool { return x.Instance.Status == machine.Unknown && x.Instance.Compensation == "" }
	if !inDoubt() {
		return false
	}
	step, err := x.Forward(time.Now(), nil /* params */, false /* skip */, e.childCompensation(ctx))
	if errors.Is(err, machine.ErrDone) || errors.Is(err, machine.ErrDenied) {
		return true
	}
	return step.Ended && inDoubt() // Forward has updated x, so the status is checked again.
}
