package driver

import (
	"context"
	"errors"

	"github.com/qiao-tx/qiao/saga/machine"
	"github.com/qiao-tx/qiao/saga/sagalog"
)

// A request to undo a running saga is a notice in the log, so any node can accept it. From then on the log refuses the
// batches that would take the saga forward, and the run that meets the refusal undoes the saga instead.

// RollbackRequested is the failure of a saga that is undone on request.
func RollbackRequested() *machine.Failure {
	return &machine.Failure{Class: "Compensate", Message: "a rollback was ordered"}
}

// MayUndo returns the Undoable for a kind of request.
func MayUndo(kind machine.NoticeKind) Undoable {
	if kind == machine.TimedOut {
		return UnlessSucceeded
	}
	return Always
}

// InRollback reports whether a saga has stopped during a compensation, or has ended after one.
func InRollback(i *machine.Instance) bool {
	return i.Compensation == machine.Running || !i.Live && i.Compensation != ""
}

// undoRequest is the notice that asks to undo a saga. Both kinds have one tag, so a saga has one of them at most.
func undoRequest(id string, kind machine.NoticeKind) machine.Notice {
	return machine.Notice{Kind: kind, Instance: id, Tag: "undo"}
}

// RequestUndo stores a request to undo a running saga, and reports whether it did. It does not if the store keeps no
// notices, or if the saga's engine would not read them.
func (d *Driver) RequestUndo(ctx context.Context, i *machine.Instance, kind machine.NoticeKind) (bool, error) {
	if d.board == nil || i.ParentID != "" {
		return false, nil
	}
	for i.Live {
		stored, err := d.board.RequestUndo(ctx, i, undoRequest(i.ID, kind))
		if !errors.Is(err, sagalog.ErrTaken) {
			return stored, err
		}
		log, err := d.Store.Load(ctx, i.ID)
		if err != nil || log.Instance.Updated.Equal(i.Updated) {
			return false, err
		}
		i = log.Instance
	}
	return false, nil
}

// RemoveUndoRequest removes a request that has been carried out.
func (d *Driver) RemoveUndoRequest(ctx context.Context, id string) {
	// After an error a later round of overdueNotices finds nothing left to undo, and comes here again.
	_ = d.board.RemoveNotices(ctx, []machine.Notice{undoRequest(id, machine.UndoRequested)})
}

// UnlessUndoRequested makes the log refuse a batch with sagalog.ErrUndoRequested if the saga is to be undone.
func (t Transaction) UnlessUndoRequested(b *machine.Batch) {
	if t.board != nil {
		request := undoRequest(t.Root, machine.UndoRequested)
		b.Unless = &request
	}
}

// UndoRunning makes a saga that this process runs undo itself. It reports whether there is one. A state machine goes on
// until the log refuses its next state.
func (d *Driver) UndoRunning(id string, cause *machine.Failure) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	l := d.running[id]
	if l != nil && l.Cause == nil {
		l.Cause = cause
		close(l.Undo)
	}
	return l != nil
}

// UndoCause returns the cause that UndoRunning has given to an active saga, or nil.
func (d *Driver) UndoCause(id string) *machine.Failure {
	d.mu.Lock()
	defer d.mu.Unlock()
	if l := d.running[id]; l != nil {
		return l.Cause
	}
	return nil
}
