package code

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/qiao-tx/qiao/saga/history"
	"github.com/qiao-tx/qiao/saga/machine"
	"github.com/qiao-tx/qiao/saga/sagalog"
)

// This file writes a run's batches to the log.
//
// The saga's function gets the result of a command (such as a step) before that result is in the log. The result is
// "held", and written in the same batch (atomic write) as the function's next command, so a step costs one write instead
// of two. This is safe because the function is deterministic and has no side effects outside of steps, and its next step
// starts only after that batch is written.

// maxHold limits how long a held result waits for the next write. That write normally comes within microseconds, unless
// the function blocks or the coordinator is slow to register a branch. The limit keeps a crash during such a delay from
// repeating the step.
const maxHold = 100 * time.Millisecond

// heldResult holds the rows of a finished command that have not been written to the log yet.
type heldResult struct {
	rows []*machine.Row
	// timer writes the rows after maxHold, and sends the outcome to written. It is nil if the rows wait for the next
	// write without a time limit.
	timer   *time.Timer
	written chan error
}

// hold keeps the rows of a result for the next write.
func (r *run) hold(ctx context.Context, rows []*machine.Row) error {
	if err := r.flush(ctx); err != nil {
		return err
	}
	h := &heldResult{rows: rows, written: make(chan error, 1)}
	guard := *r.inst // Copy the instance, because the run may change it while the timer's goroutine writes.
	h.timer = time.AfterFunc(maxHold, func() { h.written <- r.writeBatch(ctx, &machine.Batch{Guard: &guard, Done: rows}) })
	r.held = h
	return nil
}

// takeHeld returns the held rows, which the caller must include in its write. If the timer has already begun to write
// them, takeHeld waits for that write and returns no rows.
func (r *run) takeHeld() ([]*machine.Row, error) {
	h := r.held
	r.held = nil
	switch {
	case h == nil:
		return nil, nil
	case h.timer == nil || h.timer.Stop():
		return h.rows, nil
	}
	return nil, <-h.written
}

// flush writes the held result, if there is one.
func (r *run) flush(ctx context.Context) error { return r.write(ctx, &machine.Batch{}) }

// write writes a batch to the log together with the held result, and reports the progress to the coordinator.
func (r *run) write(ctx context.Context, b *machine.Batch) error {
	held, err := r.takeHeld()
	if err != nil {
		return err
	}
	combined := *b
	combined.Done = slices.Concat(held, b.Done)
	if combined.Note == nil && combined.Finish == nil {
		// A batch that updates or ends the instance already names it. Any other
		// batch needs a guard. The guard makes the write fail if another run has
		// taken over the instance, so that this run starts no further call.
		combined.Guard = r.inst
	}
	err = r.writeBatch(ctx, &combined)
	// After these two errors, the run continues by undoing the saga. It still has to log the result, so hold the rows
	// again.
	if len(held) > 0 && (errors.Is(err, sagalog.ErrUndoRequested) || errors.Is(err, sagalog.ErrValue)) {
		r.held = &heldResult{rows: held}
	}
	return err
}

// writeBatch writes b through the driver. Its callback maps each row to the row whose branch is reported to the
// coordinator: a compensation maps to its step, and timers, waits and signals have no branch.
func (r *run) writeBatch(ctx context.Context, b *machine.Batch) error {
	return r.Write(ctx, b, r.program.Timeout, func(row *machine.Row) *machine.Row {
		if kind := history.Kind(row.Type); kind != history.Step && kind != history.Child {
			return nil
		}
		if row.IsCompensation() {
			return r.compensatingRow
		}
		return row
	})
}
