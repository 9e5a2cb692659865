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

// Under preset 2, the function gets the result of a command before that result is in the log. This is safe because the
// function is deterministic and has no effects: its next call waits for a write, and that write carries the result too.
// So a step costs one write instead of two. Without the preset the result is written first, because earlier releases have
// promised that, and a function with effects of its own may rely on it.

// maxHold is how long a result waits for the next write. That comes within microseconds, unless the function blocks or the
// coordinator is slow to register a branch. A crash during such a delay should not repeat the step.
const maxHold = 100 * time.Millisecond

// heldResult has rows that have ended, and are not yet in the log.
type heldResult struct {
	rows []*machine.Row
	// timer writes the rows after maxHold, and sends the outcome to written. It is nil if they wait without a limit.
	timer   *time.Timer
	written chan error
}

// hold keeps the rows of a result for the next write, or writes them now.
func (r *run) hold(ctx context.Context, rows []*machine.Row) error {
	if !r.SettlesSagas() {
		return r.write(ctx, &machine.Batch{Done: rows})
	}
	if err := r.flush(ctx); err != nil {
		return err
	}
	h := &heldResult{rows: rows, written: make(chan error, 1)}
	guard := *r.inst // the run may change its instance while the timer's goroutine writes
	h.timer = time.AfterFunc(maxHold, func() { h.written <- r.writeBatch(ctx, &machine.Batch{Guard: &guard, Done: rows}) })
	r.held = h
	return nil
}

// takeHeld returns the rows that the next write has to carry. If the timer has begun to write them, it waits for that.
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

// write makes a batch durable together with the held result, and tells the coordinator.
func (r *run) write(ctx context.Context, b *machine.Batch) error {
	held, err := r.takeHeld()
	if err != nil {
		return err
	}
	all := *b
	all.Done = slices.Concat(held, b.Done)
	if all.Note == nil && all.Finish == nil { // a run that has lost the instance begins nothing
		all.Guard = r.inst
	}
	err = r.writeBatch(ctx, &all)
	// After these two refusals the run goes on to undo the saga, and still has to log the result.
	if len(held) > 0 && (errors.Is(err, sagalog.ErrUndoRequested) || errors.Is(err, sagalog.ErrValue)) {
		r.held = &heldResult{rows: held}
	}
	return err
}

func (r *run) writeBatch(ctx context.Context, b *machine.Batch) error {
	return r.Write(ctx, b, r.program.Timeout, func(row *machine.Row) *machine.Row {
		if kind := history.Kind(row.Type); kind != history.Step && kind != history.Child {
			return nil
		}
		if row.IsCompensation() {
			return r.undone
		}
		return row
	})
}
