package code

import (
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/qiao-tx/qiao/saga/driver"
	"github.com/qiao-tx/qiao/saga/machine"
	"github.com/qiao-tx/qiao/saga/sagalog"
)

// This file handles steps that are "in doubt": they failed with an unknown outcome,
// so they may have done their work. A saga's function may handle such an error and
// succeed anyway, for example by charging another card. The first charge may then
// exist although the application does not expect it. So the engine undoes the step
// when the saga succeeds. If the step has no undo, it logs a warning.

// succeed ends a saga whose function has returned no error. It first undoes the steps in doubt.
func (r *run) succeed(ctx context.Context) error {
	undoFailed, err := r.undoInDoubt(ctx)
	if err != nil {
		return err
	}
	i := r.inst
	i.Status = machine.Succeeded
	i.Failure = nil
	i.EndParams = r.endParams()
	b := r.endBatch()
	if undoFailed {
		// Leave the retries to a notice, which is a task in the log that any node
		// can carry out. The saga's result does not depend on the undo, so the saga
		// does not wait for them.
		r.PostWith(b, machine.EndNotice(machine.RetryUndo, i))
	}
	if err := r.finishUnlessUndone(ctx, b); err != nil {
		return err
	}
	if i.Status != machine.Succeeded { // an undo was requested, so the saga has not succeeded after all
		return nil
	}

	for _, row := range r.history.InDoubt() {
		if r.history.Undo(row) == nil {
			r.Logger.Warn("saga: it has succeeded, but one of its steps failed with an unknown outcome and was not undone; "+
				"give the step an undo, or wrap its error with NotDone if it has done nothing",
				"saga", i.ID, "business_key", i.BusinessKey, "step", row.Name, "key", driver.CallOf(i.ID, row.Name, row.ID, false /* undoes */).Key)
		}
	}
	return nil
}

// undoInDoubt makes one attempt to undo each step in doubt that has an undo, and reports whether any has failed.
func (r *run) undoInDoubt(ctx context.Context) (anyFailed bool, err error) {
	var failures []error
	for _, step := range r.history.InDoubt() {
		cmd := r.allCommands[step.ServiceMethod] // ServiceMethod holds the step's position in the saga's function.
		if cmd == nil || cmd.undo == nil {
			continue
		}
		r.compensatingRow = step
		row, err := r.beginUndo(ctx, cmd, nil /* unloggedInstance */)
		if err != nil {
			return false, err
		}
		failed, err := r.endUndo(ctx, cmd, row)
		if err != nil {
			return false, err
		}
		if failed {
			failures = append(failures, errors.New(step.Name+": "+row.Failure.Message))
		}
	}
	r.TrackFollowUp(ctx, r.inst, "saga: a step in doubt could not be undone; trying again", errors.Join(failures...))
	return len(failures) > 0, nil
}

// RetryInDoubt retries the failed undos of steps in doubt, for a saga that has succeeded. It does nothing if the
// instance has changed since the caller read it as seen. The saga stays ended and successful, because that result has
// already been returned to its caller.
func (e *Engine) RetryInDoubt(ctx context.Context, seen *machine.Instance) error {
	// The function returns no Run, because it does all its work itself. TakeUp keeps
	// other runs in this process away meanwhile.
	_, err := e.TakeUp(ctx, seen.ID, func(life context.Context, log *machine.Log, d sagalog.Definition) (*driver.Run, *driver.Saga, error) {
		if !log.Instance.Updated.Equal(seen.Updated) {
			return nil, nil, nil
		}
		r := e.newRun(e.programFor(d), log.Instance, log.Rows)
		if r.undoInProgress() {
			return nil, nil, nil
		}
		if err := r.findRoot(life); err != nil {
			return nil, nil, err
		}
		if err := r.checkReplay(life); err != nil { // The replay recreates the commands' undo functions.
			return nil, nil, err
		}
		_, err := r.undoInDoubt(life)
		return nil, nil, err
	})
	return err
}

// writeUndoStart writes the batch that begins an undo.
//
// If the saga has already ended, no node owns it, and several nodes may try to start the same undo at once. The batch
// then restarts the instance and ends it again. A restart is a compare-and-swap on the instance's Updated time, so only
// one node succeeds.
func (r *run) writeUndoStart(ctx context.Context, b *machine.Batch) error {
	if r.inst.Live {
		return r.write(ctx, b)
	}
	b.Before = restartBatch(r.inst).Before // restartBatch advances Updated, and sets Live.
	r.inst.Live = false
	b.Restart = r.inst
	b.Finish = r.inst
	return r.Log().Write(ctx, b)
}

// keyAttemptAt is a key in the input of an undo row that is reused for another attempt. It holds the start of the
// current attempt, in Unix milliseconds. The row's Started field keeps the time of the row's first attempt.
const keyAttemptAt = "attemptAt"

// undoInProgress reports whether another node may still be running the undo of a step in doubt. No second attempt may
// start then: it would finish the same row, and StopRetries could return while the first attempt is still running. An
// attempt that began more than InvokeTimeout ago is presumed dead.
func (r *run) undoInProgress() bool {
	return slices.ContainsFunc(r.history.InDoubt(), func(step *machine.Row) bool {
		undo := r.history.Undo(step)
		if undo == nil || undo.Finished() {
			return false
		}
		began := undo.Started
		if ms, reused := mapEntry[int64](undo.Input, keyAttemptAt); reused {
			began = time.UnixMilli(ms)
		}
		return time.Since(began) < r.InvokeTimeout
	})
}

// findRoot sets the transaction of a nested saga's run to that of the outermost saga. A nested run normally inherits it
// from its parent's run, but RetryInDoubt runs without a parent.
func (r *run) findRoot(ctx context.Context) error {
	i := r.inst
	for i.ParentID != "" {
		// ParentID consists of the outer instance's ID, a colon, and the ID of the row that started the nested saga.
		colon := max(strings.LastIndexByte(i.ParentID, ':'), 0)
		outer, _, err := r.Load(ctx, i.ParentID[:colon])
		if err != nil {
			return err
		}
		i = outer.Instance
		r.Transaction = r.TransactionOf(i, r.program.Key(), true /* logged */)
	}
	return nil
}
