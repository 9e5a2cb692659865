package code

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/qiao-tx/qiao/saga/driver"
	"github.com/qiao-tx/qiao/saga/history"
	"github.com/qiao-tx/qiao/saga/machine"
	"github.com/qiao-tx/qiao/saga/sagalog"
)

// This file ends a run of a saga, undoes its steps, and runs nested sagas. It uses
// these terms:
//   - The instance is the saga's record in the log. Its Status is the outcome of the steps, and
//     its Compensation is the outcome of undoing them, or "" if that has not begun.
//   - A command is an action of the saga's function, such as a step. It has a row in the log.
//     The row's ServiceMethod holds the command's path, which is its position in the function.
//     ForUpdate is set if the command had an undo.
//   - A batch is one atomic write to the log. It can add rows (Begun), reuse rows (Again),
//     finish rows (Done), update the instance (Note), or end the instance (Finish).
//   - A saga halts if its function returns an error from Halt. It ends with the status Unknown,
//     is not undone, and can be continued later.

// endAfterReturn ends the saga after its function has returned err. The saga succeeds if err is nil, halts if err is from
// Halt, and is otherwise undone. A saga that was already being undone continues its undo, whatever err is.
func (r *run) endAfterReturn(ctx context.Context, err error) error {
	i := r.inst
	switch {
	case r.undoing:
		return r.fail(ctx, false /* interrupted */)
	case err == nil:
		return r.succeed(ctx)
	}
	i.Failure = r.FailureOf(err)
	var step *StepError
	if errors.As(err, &step) {
		i.Failure.Class = step.failure.Class
		i.Failure.Also = step.failure.Also
	}
	if errors.As(err, new(halt)) {
		i.Status = machine.Unknown
		return r.finishUnlessUndone(ctx, r.endBatch())
	}
	return r.fail(ctx, false /* interrupted */)
}

// undoAfterInterrupt undoes a saga whose function has not returned, for example after a timeout or an undo request.
func (r *run) undoAfterInterrupt(ctx context.Context) error {
	r.unwind()
	if err := r.flush(ctx); err != nil {
		return err
	}
	// Wait for the calls in flight and log their results, which determine the steps that must be undone.
	for r.callsInFlight > 0 {
		end := <-r.results
		r.callsInFlight--
		if ctx.Err() != nil {
			return driver.ErrClosed
		}
		recordErr := r.record(ctx, end)
		flushErr := r.flush(ctx) // flush even if record has failed
		if recordErr != nil {
			return recordErr
		}
		if flushErr != nil {
			return flushErr
		}
	}
	return r.fail(ctx, true /* interrupted */)
}

// fail begins or continues to undo the saga, and ends it. interrupted is true if its function has not returned.
func (r *run) fail(ctx context.Context, interrupted bool) error {
	if err := r.handBackSignals(ctx, interrupted); err != nil {
		return err
	}
	if r.undoing {
		return r.undo(ctx, nil /* unloggedInstance */)
	}
	i := r.inst
	i.Status = machine.Failed
	todo, err := r.commandsToUndo()
	if err != nil {
		if flushErr := r.flush(ctx); flushErr != nil { // Write a result that is still held in memory, before the run stops.
			return flushErr
		}
		return err
	}
	if len(todo) == 0 {
		return r.finish(ctx)
	}
	i.Compensation = machine.Running
	return r.undo(ctx, i)
}

// commandsToUndo returns the commands that must be undone, in reverse order of their start. It omits steps that never had an
// undo function. It returns a ChangedError if the code no longer has a logged step or that step's undo.
func (r *run) commandsToUndo() ([]*command, error) {
	var todo []*command
	for _, row := range r.history.ToUndo() {
		cmd := r.allCommands[row.ServiceMethod]
		if cmd == nil {
			return nil, r.toChangedError(&history.Difference{Logged: history.PlaceOf(row)})
		}
		if cmd.undo != nil {
			todo = append(todo, cmd)
		} else if row.ForUpdate {
			return nil, r.undoRemovedError(cmd)
		}
	}
	return todo, nil
}

// undo runs the compensations in reverse order, stops at the first failure, and ends the saga. If the log does not yet
// say that the saga is being undone, the caller passes the instance as unloggedInstance, and it is written with the
// first compensation. Otherwise unloggedInstance is nil.
func (r *run) undo(ctx context.Context, unloggedInstance *machine.Instance) error {
	todo, err := r.commandsToUndo()
	if err != nil {
		return err
	}
	for _, cmd := range todo {
		r.compensatingRow = cmd.row
		row, err := r.beginUndo(ctx, cmd, unloggedInstance)
		if err != nil {
			return err
		}
		unloggedInstance = nil
		failed, err := r.endUndo(ctx, cmd, row)
		if err != nil {
			return err
		}
		if failed {
			r.inst.Compensation = machine.Failed
			return r.finish(ctx)
		}
	}
	r.inst.Compensation = machine.Succeeded
	return r.finish(ctx)
}

// beginUndo logs the start of cmd's compensation, and returns the compensation's row. Normally that is a new row. An
// unfinished row from an earlier run is continued instead. After machine.MaxAttemptRows attempts, the last row is
// reused, so that the log does not keep growing. See undo for unloggedInstance.
func (r *run) beginUndo(ctx context.Context, cmd *command, unloggedInstance *machine.Instance) (*machine.Row, error) {
	last := r.history.Undo(cmd.row)
	switch {
	case last == nil: // this is the first attempt
	case !last.Finished() && unloggedInstance != nil:
		// The undo of a step with an unknown outcome had already begun, when the
		// saga was about to succeed. Now the whole saga is being undone.
		return last, r.write(ctx, &machine.Batch{Note: unloggedInstance})
	case !last.Finished():
		return last, nil
	case r.history.UndoAttempts(cmd.row) >= machine.MaxAttemptRows:
		reopen(last)
		last.Input = map[string]any{keyAttemptAt: time.Now().UnixMilli()}
		return last, r.writeUndoStart(ctx, &machine.Batch{Again: []*machine.Row{last}, Note: unloggedInstance})
	}

	row := &machine.Row{ID: r.RowID(), InstanceID: r.inst.ID, Name: cmd.row.Name, Type: cmd.row.Type, ServiceName: r.program.Key(),
		ServiceMethod: history.ShortPath(pathOfUndo + cmd.row.ServiceMethod), CompensatedFor: cmd.row.ID, ForUpdate: true,
		Started: time.Now().UTC().Truncate(time.Millisecond), Status: machine.Running}
	r.history.Number(row)
	if err := r.writeUndoStart(ctx, &machine.Batch{Begun: []*machine.Row{row}, Note: unloggedInstance}); err != nil {
		return nil, err
	}
	r.history.Add(row)
	return row, nil
}

// reopen prepares a finished row for another attempt.
func reopen(row *machine.Row) {
	row.Status = machine.Running
	row.Ended = time.Time{}
	row.Output = nil
	row.Failure = nil
	if history.Kind(row.Type) == history.Step {
		row.Input = nil // resets the retry count
	}
}

// fatal wraps an error of the engine, to distinguish it from a failure of an undo function. It stops the run without
// ending the saga.
type fatal struct{ error }

func (e fatal) Unwrap() error { return e.error }

// endUndo calls cmd's undo function and logs the outcome in row. failed reports that the undo function has failed. err
// is an error of the engine.
func (r *run) endUndo(ctx context.Context, cmd *command, row *machine.Row) (failed bool, err error) {
	result := make(chan error)
	driver.Go(result, driver.ErrBrokeOff, func() error {
		if history.Kind(row.Type) == history.Child {
			// A nested saga applies timeouts to each of its own undos, so it needs no Guard.
			return cmd.undo(ctx)
		}
		return r.Guard(ctx, driver.CallOf(r.inst.ID, row.Name, cmd.row.ID, true /* undoes */), "step "+row.Name, cmd.undo)
	})
	undoErr := <-result
	var engineErr fatal
	switch {
	case ctx.Err() != nil:
		return false, driver.ErrClosed
	case errors.As(undoErr, &engineErr):
		return false, engineErr.error
	}
	row.Status = machine.Succeeded
	row.Failure = nil
	if undoErr != nil {
		row.Status = machine.Failed
		row.Failure = r.FailureOf(undoErr)
	}
	r.history.End(row, time.Now(), "null")
	return undoErr != nil, r.write(ctx, &machine.Batch{Done: []*machine.Row{row}})
}

// finish logs the end of the saga.
func (r *run) finish(ctx context.Context) error { return r.writeEnd(ctx, r.endBatch()) }

// writeEnd writes the batch that ends the saga, and queues a check for unread signals. It skips the check if the saga
// has only halted and can still receive signals, or if an earlier run has already ended the saga.
func (r *run) writeEnd(ctx context.Context, b *machine.Batch) error {
	if !refusesSignals(r.inst) || r.endedBefore {
		return r.write(ctx, b)
	}
	notice := machine.EndNotice(machine.CheckSignals, r.inst)
	if r.program.OnUnreadSignal != nil {
		// The handler must be called even after a crash, so store a notice (a task
		// for any node) in the same batch.
		r.PostWith(b, notice)
	}
	if err := r.write(ctx, b); err != nil {
		return err
	}
	r.warnOfUncovered()
	r.e.queueSignalCheck(r.inst, r.program, notice)
	return nil
}

// finishUnlessUndone writes b, which ends the saga without compensation. If the log refuses b because an undo has been
// requested, it undoes the saga instead.
func (r *run) finishUnlessUndone(ctx context.Context, b *machine.Batch) error {
	r.UnlessUndoRequested(b)
	if err := r.writeEnd(ctx, b); !errors.Is(err, sagalog.ErrUndoRequested) {
		return err
	}
	// Revert the changes that endBatch has made in memory.
	r.inst.Live = true
	r.inst.Ended = time.Time{}
	r.inst.EndParams = nil
	r.acceptUndo()
	return r.fail(ctx, false /* interrupted */)
}

// endBatch marks the instance as ended in memory, and returns the batch that logs the end.
func (r *run) endBatch() *machine.Batch {
	r.inst.Live = false
	r.inst.Ended = time.Now().UTC().Truncate(time.Millisecond)
	return &machine.Batch{Finish: r.inst}
}

// runNested runs the nested saga of cmd to its end. It starts the saga, or resumes it if an earlier run has started it.
func (r *run) runNested(ctx context.Context, cmd *command, key, in string) completion {
	nested, err := r.loadNested(ctx, cmd, key)
	if err != nil {
		return completion{fatal: err}
	}
	if nested == nil {
		return r.startNested(ctx, cmd, key, in)
	}
	nested, err = r.resumeNested(ctx, nested)
	if err != nil {
		return completion{fatal: err}
	}
	return nestedCompletion(nested.inst)
}

// startNested logs a new nested saga for cmd, and runs it to its end.
func (r *run) startNested(ctx context.Context, cmd *command, key, in string) completion {
	p := r.e.program(key)
	if p == nil {
		return completion{status: machine.Failed, failure: r.FailureOf(fmt.Errorf("%s: %w; give it to Engine.Register", key, driver.ErrNotRegistered))}
	}
	inst := r.e.newInstance(p, sagalog.NewID(time.Now()), in)
	inst.ParentID = driver.ChildOf(cmd.row)
	b := &machine.Batch{Insert: inst}
	r.GuardNested(b, r.inst, r.timeout)
	err := r.Log().Write(ctx, b)
	if errors.Is(err, sagalog.ErrValue) { // The log has rejected a value, so the nested saga has certainly not begun.
		return completion{status: machine.Failed, failure: r.FailureOf(err)}
	}
	if err != nil {
		return completion{fatal: err}
	}

	nested := r.newNestedRun(p, inst, nil, cmd.hasTwin)
	nested.startedSaga = true
	if err := nested.execute(ctx); err != nil {
		return completion{fatal: err}
	}
	return nestedCompletion(nested.inst)
}

// nestedCompletion converts the end of a nested saga to the outcome of the command that started it. The command has
// failed if the saga has left no effects. Its outcome is unknown if the saga has halted or could not be undone.
func nestedCompletion(i *machine.Instance) completion {
	text, _ := i.EndParams[codeOut].(string)
	end := completion{value: text, status: machine.Succeeded, failure: i.Failure}
	switch {
	case i.Compensation == machine.Succeeded, i.Status == machine.Failed && i.Compensation == "":
		end.status = machine.Failed
	case i.Status != machine.Succeeded || i.Compensation != "":
		end.status = machine.Unknown
	}
	if end.status != machine.Succeeded && end.failure == nil {
		end.failure = &machine.Failure{Class: "Undone", Message: "it was undone"}
	}
	return end
}

// resumeNested resumes a nested saga that an earlier run has started. A nested saga that has halted is continued as by
// Forward, because its parent is being continued. Any other saga that has ended is returned unchanged.
func (r *run) resumeNested(ctx context.Context, nested *run) (*run, error) {
	i := nested.inst
	if i.Live {
		return r.restartNested(ctx, nested, restartBatch(i))
	}
	if i.Status != machine.Unknown || i.Compensation != "" {
		return nested, nil
	}
	halted := *i
	b, err := r.e.forwardBatch(ctx, &machine.Log{Instance: i, Rows: nested.history.Rows()}, nested.program)
	if errors.Is(err, driver.ErrChanged) {
		*i = halted // The saga cannot continue, so discard the changes that forwardBatch has made in memory.
		return nested, nil
	}
	if err != nil {
		return nil, err
	}
	return r.restartNested(ctx, nested, b)
}

// restartNested restarts a nested saga by writing b, and runs it to its end.
func (r *run) restartNested(ctx context.Context, nested *run, b *machine.Batch) (*run, error) {
	r.GuardNested(b, r.inst, r.timeout)
	if err := r.Log().Write(ctx, b); err != nil {
		return nil, err
	}
	nested = r.newNestedRun(nested.program, nested.inst, nested.history.Rows(), nested.hasTwin)
	return nested, nested.execute(ctx)
}

// undoNestedSaga undoes the nested saga that cmd has started.
func (r *run) undoNestedSaga(ctx context.Context, cmd *command, key string) error {
	nested, err := r.loadNested(ctx, cmd, key)
	if err != nil {
		return fatal{err}
	}
	if nested == nil || nested.inst.Compensation == machine.Succeeded { // The nested saga never began, or is already undone.
		return nil
	}
	i := nested.inst
	if i.Live && i.Compensation == "" {
		// The log shows the nested saga as running, but loadNested has fenced off its run.
		i.Status = machine.Failed
	}
	i.Compensation = machine.Running
	nested, err = r.restartNested(ctx, nested, restartBatch(i))
	if err != nil {
		return fatal{err}
	}
	if nested.inst.Compensation == machine.Failed {
		return fmt.Errorf("in the nested saga %s %s", nested.inst.ID, cmp.Or(driver.NotUndone(nested.history.Rows()), "a step could not be undone"))
	}
	return nil
}

// loadNested loads the nested saga that cmd has started, and returns a run for it. It returns nil if the saga has not
// started.
func (r *run) loadNested(ctx context.Context, cmd *command, key string) (*run, error) {
	ids, err := r.Log().Children(ctx, driver.ChildOf(cmd.row))
	if err != nil {
		return nil, err
	}
	if len(ids) == 0 {
		return nil, nil
	}
	var log *machine.Log
	var d sagalog.Definition
	if r.dry {
		log, d, err = r.Log().Load(ctx, ids[0])
	} else {
		log, d, err = r.Log().LoadNested(ctx, ids[0], r.inst)
	}
	if err != nil {
		return nil, err
	}
	if d.Type != sagalog.Code {
		return nil, fmt.Errorf("saga %s: it is not one of %s", ids[0], key)
	}
	p := r.e.programFor(d)
	if err := r.e.checkRegistered(p, ids[0]); err != nil {
		return nil, err
	}
	return r.newNestedRun(p, log.Instance, log.Rows, cmd.hasTwin), nil
}

// newNestedRun returns a run for a nested saga, which inherits the transaction, the deadline and the undo requests of r.
func (r *run) newNestedRun(p *Program, i *machine.Instance, rows []*machine.Row, hasTwin bool) *run {
	nested := r.e.newRun(p.within(r.program), i, rows)
	nested.XID = r.XID
	nested.Root = r.Root
	nested.outermost = r.outermost
	nested.hasTwin = hasTwin || r.hasTwin
	nested.undoRequested = r.undoNested
	nested.deadline = r.deadline
	nested.timeout = r.timeout
	return nested
}
