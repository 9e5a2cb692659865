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

// A function may handle the error of a step and succeed anyway, for example by charging another card. If the outcome of that
// step is unknown, it may have done work that nobody expects. Preset 2 undoes it; otherwise it is reported.

// succeed ends an instance whose function has returned no error.
func (r *run) succeed(ctx context.Context) error {
	undoFailed := false
	if r.SettlesSagas() {
		var err error
		undoFailed, err = r.undoInDoubt(ctx)
		if err != nil {
			return err
		}
	}
	i := r.inst
	i.Status = machine.Succeeded
	i.Failure = nil
	i.EndParams = map[string]any{codeOut: r.out}
	b := r.endBatch()
	if undoFailed { // the saga's result does not depend on it, so it does not wait for the retries
		r.PostWith(b, machine.EndNotice(machine.RetryUndo, i))
	}
	if err := r.finishUnlessUndone(ctx, b); err != nil || i.Status != machine.Succeeded {
		return err
	}
	for _, row := range r.h.InDoubt() {
		if r.h.Undo(row) == nil {
			r.Logger.Warn("saga: it has succeeded, but one of its steps failed with an unknown outcome and was not undone; "+
				"give the step an undo and use preset 2, or wrap its error with NotDone if it has done nothing",
				"saga", i.ID, "business_key", i.BusinessKey, "step", row.Name, "key", driver.CallOf(i.ID, row.Name, row.ID, false).Key)
		}
	}
	return nil
}

// undoInDoubt makes one attempt to undo each step in doubt that has an undo, and reports whether any has failed.
func (r *run) undoInDoubt(ctx context.Context) (anyFailed bool, err error) {
	var failures []error
	for _, step := range r.h.InDoubt() {
		cmd := r.all[step.ServiceMethod]
		if cmd == nil || cmd.undo == nil {
			continue
		}
		r.undone = step
		row, err := r.beginUndo(ctx, cmd, nil)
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

// RetryInDoubt repeats the failed undos of the steps in doubt of a saga that has succeeded, unless its instance has changed
// since it was seen. The instance stays ended: its caller has been told of the success, which stands.
func (e *Engine) RetryInDoubt(ctx context.Context, seen *machine.Instance) error {
	_, err := e.TakeUp(ctx, seen.ID, func(life context.Context, log *machine.Log, d sagalog.Definition) (*driver.Run, *driver.Saga, error) {
		if !log.Instance.Updated.Equal(seen.Updated) {
			return nil, nil, nil
		}
		r := e.newRun(e.defined(d), log.Instance, log.Rows)
		if r.undoInProgress() {
			return nil, nil, nil
		}
		if err := r.findRoot(life); err != nil {
			return nil, nil, err
		}
		if err := r.checkReplay(life); err != nil { // which gives the commands their undos
			return nil, nil, err
		}
		_, err := r.undoInDoubt(life)
		return nil, nil, err
	})
	return err
}

// writeUndoStart writes the batch in which an undo begins. If the saga has ended, no node owns it, and several may try this at
// once. The batch then restarts the instance and ends it again, which changes its time, so that only one of them succeeds.
func (r *run) writeUndoStart(ctx context.Context, b *machine.Batch) error {
	if r.inst.Live {
		return r.write(ctx, b)
	}
	b.Before = restartBatch(r.inst).Before
	r.inst.Live = false
	b.Restart = r.inst
	b.Finish = r.inst
	return r.Log().Write(ctx, b)
}

// keyAttemptAt is the key in the input of a reused undo row that holds the start of its present attempt, in milliseconds
// since 1970. The row's own start stays that of its first attempt.
const keyAttemptAt = "attemptAt"

// undoInProgress reports whether another node may still be calling the undo of a step in doubt. A second attempt would
// finish the same row, so StopRetries could return while the first still runs. After InvokeTimeout that node counts as dead.
func (r *run) undoInProgress() bool {
	return slices.ContainsFunc(r.h.InDoubt(), func(step *machine.Row) bool {
		undo := r.h.Undo(step)
		if undo == nil || undo.Finished() {
			return false
		}
		began := undo.Started
		if ms, reused := entry[int64](undo.Input, keyAttemptAt); reused {
			began = time.UnixMilli(ms)
		}
		return time.Since(began) < r.InvokeTimeout
	})
}

// findRoot gives the run of a nested saga the transaction of the outermost one, when no outer run does that.
func (r *run) findRoot(ctx context.Context) error {
	for i := r.inst; i.ParentID != ""; {
		outer, _, err := r.Load(ctx, i.ParentID[:max(strings.LastIndexByte(i.ParentID, ':'), 0)])
		if err != nil {
			return err
		}
		i = outer.Instance
		r.Transaction = r.TransactionOf(i, r.program.Key(), true)
	}
	return nil
}
