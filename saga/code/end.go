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

// returned ends the instance after its function has.
func (r *run) returned(ctx context.Context, err error) error {
	i := r.inst
	switch {
	case r.undoing:
		return r.undo(ctx, nil)
	case err == nil:
		return r.succeed(ctx)
	}
	i.Failure = r.FailureOf(err)
	var step *StepError
	if errors.As(err, &step) {
		i.Failure.Class, i.Failure.Also = step.failure.Class, step.failure.Also
	}
	if errors.As(err, new(halt)) {
		i.Status = machine.Unknown
		return r.finishUnlessUndone(ctx, r.endBatch())
	}
	return r.fail(ctx)
}

// interrupted undoes an instance whose function has not returned.
func (r *run) interrupted(ctx context.Context) error {
	r.unwind()
	if err := r.flush(ctx); err != nil {
		return err
	}
	for r.calls > 0 { // each tells how it ended: that is what is undone
		end := <-r.results
		r.calls--
		if ctx.Err() != nil {
			return driver.ErrClosed
		}
		if err := cmp.Or(r.record(ctx, end), r.flush(ctx)); err != nil {
			return err
		}
	}
	if err := r.giveBackSignals(ctx); err != nil {
		return err
	}
	if r.undoing {
		return r.undo(ctx, nil)
	}
	return r.fail(ctx)
}

// fail undoes an instance that has failed.
func (r *run) fail(ctx context.Context) error {
	i := r.inst
	i.Status = machine.Failed
	todo, err := r.toUndo()
	if err != nil {
		return cmp.Or(r.flush(ctx), err)
	}
	if len(todo) == 0 {
		return r.finish(ctx)
	}
	i.Compensation = machine.Running
	return r.undo(ctx, i)
}

// toUndo returns what is undone, the last first. A step that never had an undo is left out.
func (r *run) toUndo() ([]*command, error) {
	var todo []*command
	for _, row := range r.h.ToUndo() {
		cmd := r.all[row.ServiceMethod]
		if cmd == nil {
			return nil, r.changed(&history.Difference{Logged: history.PlaceOf(row)})
		}
		if cmd.undo != nil {
			todo = append(todo, cmd)
		} else if row.ForUpdate {
			return nil, r.undoIsGone(cmd)
		}
	}
	return todo, nil
}

// undo runs the compensations. note is the instance, if the log does not know yet
// that it is being undone.
func (r *run) undo(ctx context.Context, note *machine.Instance) error {
	todo, err := r.toUndo()
	if err != nil {
		return err
	}
	for _, cmd := range todo {
		r.undone = cmd.row
		row, err := r.beginUndo(ctx, cmd, note)
		if err != nil {
			return err
		}
		note = nil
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

// beginUndo returns the row of a compensation: a new one, one that had begun, or after many failures the last again.
func (r *run) beginUndo(ctx context.Context, cmd *command, note *machine.Instance) (*machine.Row, error) {
	switch last := r.h.Undo(cmd.row); {
	case last == nil:
	case !last.Finished() && note != nil: // the undo of a step in doubt had begun, and now the whole saga is undone
		return last, r.write(ctx, &machine.Batch{Note: note})
	case !last.Finished():
		return last, nil
	case r.h.UndoAttempts(cmd.row) >= machine.MaxAttemptRows:
		reopen(last)
		last.Input = map[string]any{keyAttemptAt: time.Now().UnixMilli()}
		return last, r.writeUndoStart(ctx, &machine.Batch{Again: []*machine.Row{last}, Note: note})
	}
	row := &machine.Row{ID: r.RowID(), InstanceID: r.inst.ID, Name: cmd.row.Name, Type: cmd.row.Type, ServiceName: r.program.Key(),
		ServiceMethod: history.ShortPath(pathOfUndo + cmd.row.ServiceMethod), CompensatedFor: cmd.row.ID, ForUpdate: true,
		Started: time.Now().UTC().Truncate(time.Millisecond), Status: machine.Running}
	r.h.Number(row)
	if err := r.writeUndoStart(ctx, &machine.Batch{Begun: []*machine.Row{row}, Note: note}); err != nil {
		return nil, err
	}
	r.h.Add(row)
	return row, nil
}

// reopen prepares a finished row for another attempt.
func reopen(row *machine.Row) {
	row.Status = machine.Running
	row.Ended = time.Time{}
	row.Output = nil
	row.Failure = nil
	if history.Kind(row.Type) == history.Step {
		row.Input = nil // the count of its attempts
	}
}

// fatal wraps an error of the engine, not of the undo: the run stops where it is.
type fatal struct{ error }

func (e fatal) Unwrap() error { return e.error }

func (r *run) endUndo(ctx context.Context, cmd *command, row *machine.Row) (failed bool, err error) {
	result := make(chan error)
	driver.Go(result, driver.ErrBrokeOff, func() error {
		if history.Kind(row.Type) == history.Child { // which has limits of its own
			return cmd.undo(ctx)
		}
		return r.Guard(ctx, driver.CallOf(r.inst.ID, row.Name, cmd.row.ID, true), "step "+row.Name, cmd.undo)
	})
	why := <-result
	var stopped fatal
	switch {
	case ctx.Err() != nil:
		return false, driver.ErrClosed
	case errors.As(why, &stopped):
		return false, stopped.error
	}
	row.Status, row.Failure = machine.Succeeded, nil
	if why != nil {
		row.Status, row.Failure = machine.Failed, r.FailureOf(why)
	}
	r.h.End(row, time.Now(), "null")
	return why != nil, r.write(ctx, &machine.Batch{Done: []*machine.Row{row}})
}

// finish writes the instance's end.
func (r *run) finish(ctx context.Context) error { return r.writeEnd(ctx, r.endBatch()) }

// writeEnd writes the batch of an end. Unless the saga has only halted, its unread signals are looked for afterwards.
func (r *run) writeEnd(ctx context.Context, b *machine.Batch) error {
	if !refusesSignals(r.inst) || r.endedBefore {
		return r.write(ctx, b)
	}
	notice := machine.EndNotice(machine.CheckSignals, r.inst)
	if r.program.OnUnreadSignal != nil { // which must be called even after a crash
		r.PostWith(b, notice)
	}
	if err := r.write(ctx, b); err != nil {
		return err
	}
	r.e.queueSignalCheck(r.inst, r.program, notice)
	return nil
}

// finishUnlessUndone writes an end that leaves the steps standing. If the saga is to be undone, it does that instead.
func (r *run) finishUnlessUndone(ctx context.Context, b *machine.Batch) error {
	r.UnlessUndoRequested(b)
	if err := r.writeEnd(ctx, b); !errors.Is(err, sagalog.ErrUndoRequested) {
		return err
	}
	r.inst.Live = true
	r.inst.Ended = time.Time{}
	r.inst.EndParams = nil
	r.acceptUndo()
	return r.fail(ctx)
}

func (r *run) endBatch() *machine.Batch {
	r.inst.Live = false
	r.inst.Ended = time.Now().UTC().Truncate(time.Millisecond)
	return &machine.Batch{Finish: r.inst}
}

// runInner runs a nested saga, or continues it.
func (r *run) runInner(ctx context.Context, cmd *command, key, in string) completion {
	inner, err := r.loadInner(ctx, cmd, key)
	if err == nil && inner == nil {
		p := r.e.program(key)
		if p == nil {
			return completion{status: machine.Failed, failure: r.FailureOf(fmt.Errorf("%s: %w; give it to Engine.Register", key, driver.ErrNotRegistered))}
		}
		inst := r.e.newInstance(p, sagalog.NewID(time.Now()), in)
		inst.ParentID = driver.ChildOf(cmd.row)
		if err = r.Log().Write(ctx, &machine.Batch{Insert: inst}); err == nil {
			inner = r.inner(p, inst, nil)
			inner.first = true
			err = inner.run(ctx)
		} else if errors.Is(err, sagalog.ErrValue) { // it has not begun
			return completion{status: machine.Failed, failure: r.FailureOf(err)}
		}
	} else if err == nil {
		inner, err = r.resumeInner(ctx, inner)
	}
	if err != nil {
		return completion{fatal: err}
	}
	i := inner.inst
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

// resumeInner resumes an inner saga that had begun. One that has halted continues, as the outer one does.
func (r *run) resumeInner(ctx context.Context, inner *run) (*run, error) {
	i := inner.inst
	if i.Live {
		return r.rerun(ctx, inner, restartBatch(i))
	}
	if i.Status != machine.Unknown || i.Compensation != "" {
		return inner, nil
	}
	halted := *i
	b, err := r.e.forwardBatch(ctx, &machine.Log{Instance: i, Rows: inner.h.Rows()}, inner.program)
	if errors.Is(err, driver.ErrChanged) {
		*i = halted
		return inner, nil
	}
	if err != nil {
		return nil, err
	}
	return r.rerun(ctx, inner, b)
}

// rerun resumes a nested saga with b, and runs it to its end.
func (r *run) rerun(ctx context.Context, inner *run, b *machine.Batch) (*run, error) {
	if err := r.Log().Write(ctx, b); err != nil {
		return nil, err
	}
	inner = r.inner(inner.program, inner.inst, inner.h.Rows())
	return inner, inner.run(ctx)
}

// undoInner undoes the saga that a command has run.
func (r *run) undoInner(ctx context.Context, cmd *command, key string) error {
	inner, err := r.loadInner(ctx, cmd, key)
	if err != nil {
		return fatal{err}
	}
	if inner == nil || inner.inst.Compensation == machine.Succeeded { // it had not begun, or is undone
		return nil
	}
	i := inner.inst
	if i.Live && i.Compensation == "" { // nobody else runs it: its outer saga is ours
		i.Status = machine.Failed
	}
	i.Compensation = machine.Running
	if inner, err = r.rerun(ctx, inner, restartBatch(i)); err != nil {
		return fatal{err}
	}
	if inner.inst.Compensation == machine.Failed {
		return fmt.Errorf("in the nested saga %s %s", inner.inst.ID, cmp.Or(driver.NotUndone(inner.h.Rows()), "a step could not be undone"))
	}
	return nil
}

// loadInner reads the saga that a command has begun, or returns nil.
func (r *run) loadInner(ctx context.Context, cmd *command, key string) (*run, error) {
	ids, err := r.Log().Children(ctx, driver.ChildOf(cmd.row))
	if err != nil || len(ids) == 0 {
		return nil, err
	}
	log, d, err := r.Log().Load(ctx, ids[0])
	if err != nil {
		return nil, err
	}
	if d.Type != sagalog.Code {
		return nil, fmt.Errorf("saga %s: it is not one of %s", ids[0], key)
	}
	p := r.e.defined(d)
	if err := r.e.checkRegistered(p, ids[0]); err != nil {
		return nil, err
	}
	return r.inner(p, log.Instance, log.Rows), nil
}

// inner returns a run within this one.
func (r *run) inner(p *Program, i *machine.Instance, rows []*machine.Row) *run {
	inner := r.e.newRun(p, i, rows)
	inner.XID = r.XID
	inner.Root = r.Root
	inner.undoRequested = r.undoNested
	inner.deadline = r.deadline
	inner.timeout = r.timeout
	return inner
}
