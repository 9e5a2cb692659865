package driver

import (
	"context"
	"errors"

	"github.com/qiao-tx/qiao/saga/machine"
	"github.com/qiao-tx/qiao/saga/sagalog"
)

// This file handles requests to undo a running saga. A request is stored in the log
// as a notice, which is a task for whichever node runs the saga. So any node can
// accept a request. Once the notice is there, the log refuses every batch (atomic
// write) that would take the saga forward. The run whose batch is refused undoes the
// saga instead.

// RollbackRequested returns the Failure that is recorded for a saga that is undone on request.
func RollbackRequested() *machine.Failure {
	return &machine.Failure{Class: "Compensate", Message: "a rollback was ordered"}
}

// MayUndo returns the check that decides whether a request may undo a saga. A
// timeout must not undo a saga that has succeeded, but an explicit request may.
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

// undoRequest returns the notice that asks to undo a saga. UndoRequested and TimedOut use the same tag, so a saga has
// at most one request.
func undoRequest(id string, kind machine.NoticeKind) machine.Notice {
	return machine.Notice{Kind: kind, Instance: id, Tag: "undo"}
}

// RequestUndo stores a request to undo a running top-level saga, and reports whether it did. It returns false if the
// saga has ended, if the store does not support notices, or if the engine that runs the saga does not read notices.
func (d *Driver) RequestUndo(ctx context.Context, i *machine.Instance, kind machine.NoticeKind) (bool, error) {
	if d.noticeBoard == nil || i.ParentID != "" {
		return false, nil
	}
	for i.Live {
		stored, err := d.noticeBoard.RequestUndo(ctx, i, undoRequest(i.ID, kind))
		if !errors.Is(err, sagalog.ErrTaken) {
			return stored, err
		}
		// The instance has changed since it was read. Read it again, and retry if it has been restarted.
		log, err := d.Store.Load(ctx, i.ID)
		if err != nil {
			return false, err
		}
		if log.Instance.Updated.Equal(i.Updated) {
			return false, nil
		}
		i = log.Instance
	}
	return false, nil
}

// RemoveUndoRequest removes a request that has been carried out.
func (d *Driver) RemoveUndoRequest(ctx context.Context, id string) {
	// The error can be ignored. A later round of overdueNotices finds nothing left to undo, and calls this method
	// again.
	_ = d.noticeBoard.RemoveNotices(ctx, []machine.Notice{undoRequest(id, machine.UndoRequested)})
}

// UnlessUndoRequested makes a batch conditional: the log refuses it with sagalog.ErrUndoRequested if there is a request
// to undo the saga.
func (t Transaction) UnlessUndoRequested(b *machine.Batch) {
	if t.noticeBoard != nil {
		request := undoRequest(t.Root, machine.UndoRequested)
		b.Unless = &request
	}
}

// UndoRunning asks a saga that is active in this process to undo itself, and reports whether the saga is active. A
// state machine does not react at once, but continues until the log refuses its next state.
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
