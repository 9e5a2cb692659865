package client

import (
	"context"
	"errors"

	"github.com/qiao-tx/qiao/internal/inflight"
	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/rm"
)

// This file keeps the journals of the transactions that this process has begun. With its journal, package tm can roll
// back the branches that the coordinator has lost.

// journalBranch records a registered branch. A saga's steps are left out, because the saga compensates them itself.
func (d *dispatcher) journalBranch(ctx context.Context, r rm.Registration, id int64) {
	if r.Type != protocol.TypeSaga {
		branch := protocol.BranchOrder{XID: r.XID, BranchID: id, Type: r.Type, ResourceID: r.ResourceID, ApplicationData: r.ApplicationData}
		inflight.JournalOf(r.XID).Add(ctx, branch, d)
	}
}

// journalReport records a branch's report. After a report that phase one has left no change, the coordinator sends no
// rollback request.
func journalReport(r rm.Report) {
	journal := inflight.JournalOf(r.XID)
	if r.ApplicationData != "" {
		journal.SetData(r.ID, r.ApplicationData)
	}
	switch r.Status {
	case protocol.BranchPhaseOneFailed, protocol.BranchPhaseOneRDONLY, protocol.BranchPhaseOnePrepareFailed:
		journal.Finish(r.ID)
	case protocol.BranchRegistered:
		if r.Type == protocol.TypeSagaAnnotation { // A failed compensable call may be repeated in its branch.
			journal.Reopen(r.ID)
		}
	}
}

// journalPhaseTwo records this process's answer to a phase-two request.
func journalPhaseTwo(key taskKey, answer protocol.Message) {
	switch answer := answer.(type) {
	case *protocol.BranchCommitResult:
		inflight.JournalOf(key.xid).NoteCommit()
	case *protocol.BranchRollbackResult:
		if answer.Status == protocol.BranchPhaseTwoRollbacked {
			inflight.JournalOf(key.xid).Finish(key.branchID)
		}
	}
}

// Undo implements inflight.Undoer. The resource gets none of the values of caller, as in any phase two.
func (d *dispatcher) Undo(caller context.Context, branch protocol.BranchOrder) error {
	ctx, cancel := context.WithTimeout(context.Background(), d.timeout)
	defer cancel()
	defer context.AfterFunc(caller, cancel)()
	result := d.resources.Handle(ctx, &protocol.BranchRollback{BranchOrder: branch}).(*protocol.BranchRollbackResult)
	if result.Status != protocol.BranchPhaseTwoRollbacked {
		return errors.New(result.Message)
	}
	return nil
}
