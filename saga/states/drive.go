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

// This file has the main loop of a saga that is defined as a state machine. A step
// is a batch of changes for the saga log, and the calls to make once the batch is
// written. For example, a step ends the row of "reserve stock", begins a row for
// "charge card", and then calls the payment service. To commit a step is to write
// its batch. An instance is one saga.

// runner drives one machine.Execution. The execution decides each step; the runner writes the step to the log, makes
// its calls, and passes their results back. A nested machine has its own runner.
type runner struct {
	driver.Transaction
	engine    *Engine
	execution *machine.Execution
	// parent is the instance of the outer machine. It is nil for a top-level saga, or if that machine is not logged.
	parent *machine.Instance
	// depth is the nesting depth of the machine. It is 0 for a top-level saga.
	depth int
	// previous describes the version of the application that ran the saga before, so
	// that renamed fields in the services' types can be detected. It is nil unless
	// the saga was resumed from the log.
	previous *previousBuild
	// dryRun is set by Check, which only tests whether this process could run the
	// saga. In a dry run, a merely suspected rename of a field is an error too.
	dryRun bool
}

// maxDepth limits the nesting of machines, because machines could start each other endlessly.
const maxDepth = 100

func (e *Engine) newRunner(x *machine.Execution) *runner {
	return &runner{Transaction: e.TransactionOf(x.Instance, x.Machine().Name, x.Machine().Persist), engine: e, execution: x}
}

// launch drives the instance in a new goroutine. The first step must already have been written. If the outcome of that
// write is unknown, unknownWriteErr is its error, and the instance runs only if it is found in the log.
func (t *runner) launch(runCtx context.Context, step machine.Step, unknownWriteErr error) *driver.Run {
	drive := func() error { return t.drive(runCtx, step) }
	currentSaga := func() *driver.Saga { return sagaOf(t.execution) }
	return t.Run(runCtx, t.execution.Instance.ID, unknownWriteErr, drive, currentSaga)
}

// drive is the main loop. It starts the calls of a committed step, waits for one result, and commits the next step,
// until the execution ends.
func (t *runner) drive(ctx context.Context, step machine.Step) error {
	results := make(chan completion)
	active := 0
	defer func() { // Wait for the calls that are still running when the execution ends or the saga stops.
		for ; active > 0; active-- {
			<-results
		}
	}()
	for !step.Ended {
		active += len(step.Calls)
		for _, c := range step.Calls {
			// resultIfAborted is delivered if the call's goroutine ends without returning.
			resultIfAborted := completion{Result: machine.Result{Row: c.Row, Failure: t.FailureOf(driver.ErrBrokeOff)}}
			driver.Go(results, resultIfAborted, func() completion { return t.call(ctx, c) })
		}
		result := <-results
		active--
		if ctx.Err() != nil { // The result of a call that was being cancelled is meaningless.
			return driver.ErrClosed
		}
		if result.stop != nil {
			return result.stop
		}
		step = t.execution.Returned(time.Now(), result.Result)
		if err := t.commit(ctx, &step); err != nil {
			return err
		}
	}
	if step.Fault != nil {
		return fmt.Errorf("%w: %w", driver.ErrFault, step.Fault)
	}
	return nil
}

// commit writes a step to the log, and may replace *step in doing so. If the log
// cannot store the step's values, the replacement ends the instance. That does not
// apply to the first step, which inserts the instance: its error is returned. If the
// log holds a request to undo the saga, the replacement begins the compensation.
func (t *runner) commit(ctx context.Context, step *machine.Step) error {
	t.assignIDs(ctx, step)
	err := t.write(ctx, step)
	if !errors.Is(err, sagalog.ErrValue) || step.Batch.Insert != nil {
		return err
	}
	*step = t.execution.Refuse(time.Now(), *step, t.FailureOf(err))
	err = t.write(ctx, step)
	if !errors.Is(err, sagalog.ErrValue) {
		return err
	}
	for _, r := range step.Batch.Done { // The log rejects these results although they passed the length check, so drop them.
		r.Output = nil
	}
	return t.write(ctx, step)
}

// write writes a step. If the step would advance the saga although an undo has been requested, write interrupts the
// saga, and writes the resulting step instead.
func (t *runner) write(ctx context.Context, step *machine.Step) error {
	if t.execution.Advances(*step) {
		t.UnlessUndoRequested(&step.Batch)
	}
	err := t.writeBatch(ctx, step)
	if !errors.Is(err, sagalog.ErrUndoRequested) {
		return err
	}
	t.UndoRunning(t.Root, driver.RollbackRequested())
	*step = t.execution.Interrupt(time.Now(), *step, driver.RollbackRequested())
	t.assignIDs(ctx, step)
	return t.writeBatch(ctx, step)
}

func (t *runner) writeBatch(ctx context.Context, step *machine.Step) error {
	if step.Batch.Finish != nil {
		ctx = txlabel.Cause.With(ctx, failedStep(t.execution.Rows))
	}
	t.GuardNested(&step.Batch, t.parent, t.Timeout)
	return t.Write(ctx, &step.Batch, t.Timeout, t.branchRow)
}

// failedStep describes the last forward step that failed, or returns "" if there is none. The instance's own Failure is
// not enough: it does not name the step, and it may come from a compensation.
func failedStep(rows []*machine.Row) string {
	for _, r := range slices.Backward(rows) {
		if r.IsCompensation() || r.Superseded {
			continue
		}
		if r.Status != machine.Failed && r.Status != machine.Unknown {
			continue
		}
		if r.Failure != nil {
			return r.Name + ": " + cmp.Or(r.Failure.Message, r.Failure.Class)
		}
		return r.Name + ": it ended with the status " + string(r.Status)
	}
	return ""
}

// branchRow returns the row whose id is the coordinator's branch id for r. That is the row of the step's first attempt.
// For a compensation, it is the first attempt of the step being undone.
func (t *runner) branchRow(r *machine.Row) *machine.Row {
	if undone := t.execution.Row(r.CompensatedFor); undone != nil && r.IsCompensation() {
		r = undone
	}
	return t.execution.Origin(r)
}

// assignIDs assigns ids to the step's new rows. With a coordinator, this registers a branch for each row. If an id
// cannot be obtained, assignIDs replaces *step with a step that ends the instance.
func (t *runner) assignIDs(ctx context.Context, step *machine.Step) {
	for _, r := range step.Batch.Begun {
		if r.ID != "" {
			continue
		}
		data := ""
		if !slices.ContainsFunc(t.execution.Rows, func(r *machine.Row) bool { return r.ID != "" }) {
			// The first branch carries the machine's outline: its states and their
			// successors.
			data = outline(t.execution.Machine()).ApplicationData()
		}
		id, err := t.Branch(ctx, r.Name, data)
		if err != nil {
			f := t.FailureOf(err)
			f.Message = fmt.Sprintf("state %s cannot begin: %s", r.Name, f.Message)
			*step = t.execution.Refuse(time.Now(), *step, f)
			return
		}
		r.ID = id
	}
	for _, c := range step.Calls { // Calls that are not logged need row ids too.
		if c.Row.ID == "" {
			c.Row.ID = t.RowID()
		}
	}
}
