package states

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/qiao-tx/qiao/internal/txlabel"
	"github.com/qiao-tx/qiao/saga/driver"
	"github.com/qiao-tx/qiao/saga/machine"
	"github.com/qiao-tx/qiao/saga/sagalog"
)

// runner carries out the steps of one execution.
type runner struct {
	driver.Transaction
	e *Engine
	x *machine.Execution
	// depth is how many machines this one is inside of.
	depth int
	// earlier is nil unless the saga was resumed from the log.
	earlier *build
	// dryRun is set by Check, which also reports what is only suspicious.
	dryRun bool
}

// maxDepth bounds nested machines, which may run each other without end.
const maxDepth = 100

func (e *Engine) newRunner(x *machine.Execution) *runner {
	return &runner{Transaction: e.TransactionOf(x.Instance, x.Machine().Name, x.Machine().Persist), e: e, x: x}
}

// launch drives an instance whose first step is committed, or was not answered.
func (t *runner) launch(life context.Context, step machine.Step, unanswered error) *driver.Run {
	return t.Run(life, t.x.Instance.ID, unanswered, func() error { return t.drive(life, step) }, func() *driver.Saga { return outcome(t.x) })
}

// drive makes the calls of committed steps until the execution has ended.
func (t *runner) drive(ctx context.Context, step machine.Step) error {
	results := make(chan completion)
	active := 0
	defer func() { // calls that an end did not wait for, and those of a saga that stops
		for ; active > 0; active-- {
			<-results
		}
	}()
	for !step.Ended {
		active += len(step.Calls)
		for _, c := range step.Calls {
			broken := completion{Result: machine.Result{Row: c.Row, Failure: t.FailureOf(driver.ErrBrokeOff)}}
			driver.Go(results, broken, func() completion { return t.call(ctx, c) })
		}
		result := <-results
		active--
		if ctx.Err() != nil { // what a call said while it was being stopped says nothing
			return driver.ErrClosed
		}
		if result.stop != nil {
			return result.stop
		}
		step = t.x.Returned(time.Now(), result.Result)
		if err := t.commit(ctx, &step); err != nil {
			return err
		}
	}
	if step.Fault != nil {
		return fmt.Errorf("%w: %w", driver.ErrFault, step.Fault)
	}
	return nil
}

// commit makes a step durable. If the log does not accept what is new in it, the instance ends instead, or is undone if
// that was requested.
func (t *runner) commit(ctx context.Context, step *machine.Step) error {
	t.assignIDs(ctx, step)
	err := t.write(ctx, step)
	if !errors.Is(err, sagalog.ErrValue) || step.Batch.Insert != nil {
		return err
	}
	*step = t.x.Refuse(time.Now(), *step, t.FailureOf(err))
	if err = t.write(ctx, step); !errors.Is(err, sagalog.ErrValue) {
		return err
	}
	for _, r := range step.Batch.Done { // whose results the log refuses, whatever it said of their length
		r.Output = nil
	}
	return t.write(ctx, step)
}

func (t *runner) write(ctx context.Context, step *machine.Step) error {
	if t.x.Advances(*step) {
		t.UnlessUndoRequested(&step.Batch)
	}
	err := t.writeBatch(ctx, step)
	if !errors.Is(err, sagalog.ErrUndoRequested) {
		return err
	}
	t.UndoRunning(t.Root, driver.RollbackRequested())
	*step = t.x.Interrupt(time.Now(), *step, driver.RollbackRequested())
	t.assignIDs(ctx, step)
	return t.writeBatch(ctx, step)
}

func (t *runner) writeBatch(ctx context.Context, step *machine.Step) error {
	if step.Batch.Finish != nil {
		ctx = txlabel.Cause.With(ctx, failedStep(t.x.Rows))
	}
	return t.Write(ctx, &step.Batch, t.Timeout, t.branch)
}

// failedStep describes the last forward step that failed, or returns "". The instance's own Failure does not name the
// step, and may be that of a compensation.
func failedStep(rows []*machine.Row) string {
	for _, r := range slices.Backward(rows) {
		switch {
		case r.IsCompensation() || r.Superseded || r.Status != machine.Failed && r.Status != machine.Unknown:
		case r.Failure != nil:
			return r.Name + ": " + cmp.Or(r.Failure.Message, r.Failure.Class)
		default:
			return r.Name + ": it ended with the status " + string(r.Status)
		}
	}
	return ""
}

// branch returns the row that has the branch of r, or of the row that r undoes.
func (t *runner) branch(r *machine.Row) *machine.Row {
	if undone := t.x.Row(r.CompensatedFor); undone != nil && r.IsCompensation() {
		r = undone
	}
	return t.x.Origin(r)
}

// assignIDs gives the new rows their ids. Without them the instance ends.
func (t *runner) assignIDs(ctx context.Context, step *machine.Step) {
	for _, r := range step.Batch.Begun {
		if r.ID != "" {
			continue
		}
		data := ""
		if !slices.ContainsFunc(t.x.Rows, func(r *machine.Row) bool { return r.ID != "" }) { // the first run
			data = outline(t.x.Machine()).ApplicationData()
		}
		id, err := t.Branch(ctx, r.Name, data)
		if err != nil {
			f := t.FailureOf(err)
			f.Message = fmt.Sprintf("state %s cannot begin: %s", r.Name, f.Message)
			*step = t.x.Refuse(time.Now(), *step, f)
			return
		}
		r.ID = id
	}
	for _, c := range step.Calls { // runs that are not logged
		if c.Row.ID == "" {
			c.Row.ID = t.RowID()
		}
	}
}
