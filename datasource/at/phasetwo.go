package at

import (
	"context"
	"time"

	"github.com/qiao-tx/qiao/datasource/internal/undolog"
	"github.com/qiao-tx/qiao/internal/rowdiff"
	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/ext"
	"github.com/qiao-tx/qiao/rm"
)

// Commit handles the phase-two commit of a branch by deleting its undo record. The change itself was committed in phase
// one.
//
// Commit returns only after the record is deleted, so that a killed process leaves no record behind: the coordinator
// then retries the request on another process. No application waits for this reply.
func (r *Resource) Commit(ctx context.Context, b rm.Branch) (protocol.BranchStatus, error) {
	// A branch that only locked rows for a query has no undo record.
	if ext.LocksOnly(b.ApplicationData) {
		return protocol.BranchPhaseTwoCommitted, nil
	}
	// Keep checking for a database failover while phase two uses the database.
	r.budget.Watch(r.serverWatcher)
	return r.source.UndoLog.Commit(ctx, b)
}

// Rollback undoes the branch in one local transaction, or proves that there is nothing to undo. It is idempotent.
//
// Database errors, and undo records that only Java can read, are reported as retryable failures. Rows that another
// writer has changed are a permanent failure. If ctx ends first, the rollback continues in the background, and the next
// call for the branch waits for it.
func (r *Resource) Rollback(ctx context.Context, b rm.Branch) (protocol.BranchStatus, error) {
	// A branch that only locked rows for a query has nothing to undo.
	if ext.LocksOnly(b.ApplicationData) {
		return protocol.BranchPhaseTwoRollbacked, nil
	}
	r.budget.Watch(r.serverWatcher) // Keep checking for a database failover.
	// The undo log remembers the records that it expects a phase-two commit to find.
	// No commit will come for this branch.
	r.source.UndoLog.Forget(undolog.Key{XID: b.XID, BranchID: b.ID})
	return r.rollbacks.Rollback(ctx, b, r.origin)
}

// DeleteUndo deletes the markers in undo_log that are older than age. It keeps undo records, whose transactions may still
// have to be undone, and logs the old ones. It is safe to call repeatedly.
func (r *Resource) DeleteUndo(ctx context.Context, age time.Duration) error {
	return r.budget.RunJob(ctx, func() error { return r.source.UndoLog.Purge(ctx, age) })
}

// DescribeUndo returns the changes in a branch's undo record, or nil if there is none. It is for qiao tx sql: the
// result's type is internal, and may change.
func (r *Resource) DescribeUndo(ctx context.Context, xid string, branchID int64) (*rowdiff.Record, error) {
	return r.rollbacks.Describe(ctx, undolog.Key{XID: xid, BranchID: branchID})
}
