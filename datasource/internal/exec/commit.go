package exec

import (
	"context"
	"errors"
	"fmt"

	"github.com/qiao-tx/qiao/datasource/internal/dialect"
	"github.com/qiao-tx/qiao/datasource/internal/lockkey"
	"github.com/qiao-tx/qiao/datasource/internal/undolog"
	"github.com/qiao-tx/qiao/datasource/undo"
	"github.com/qiao-tx/qiao/datasource/wrap"
	"github.com/qiao-tx/qiao/rm"
)

// Commit commits the local transaction. If the transaction has changed rows in a global transaction, Commit registers a
// branch, writes the undo record, and then commits. The order matters after a crash: a branch without an undo record is
// rolled back by doing nothing, but an undo record without a branch would never be applied.
//
// After an error the local transaction has been rolled back, unless the error is
// wrap.ErrOutcomeUnknown.
//
// The transaction's journal holds the changes that its statements have recorded, and
// the keys of their global locks. Its scope says what must happen to them. In a
// LocksOnly scope, the work is outside of any global transaction, and only has to
// respect global locks. In an unprotected scope, AT does nothing.
func (t *Tx) Commit(ctx context.Context) (err error) {
	t.pendingWrite.AbortsWith(nil) // from here on, a cancelled context does not imply a rollback
	defer func() {
		err = withDocLink(wrap.BlameContext(ctx, err))
		t.pendingWrite.Done(err)
	}()
	defer t.detach()
	if err := t.checkGuests(); err != nil {
		return t.abort(err)
	}

	changed := len(t.journal.Changes()) > 0
	// A MySQL replication group may have rolled the transaction back unnoticed. The
	// sentinel is a savepoint from the start of the transaction, which would then be
	// gone. Unimaged means that rows were changed without being recorded, which
	// happens only in a LocksOnly scope.
	if t.needsSentinel() && !t.state.Failed() && (changed || len(t.journal.Unimaged) > 0) {
		if err := t.checkSentinel(ctx); err != nil {
			return t.conn.markDeadlock(t.abort(wrap.NotRepeatable(err)))
		}
	}

	switch {
	case !t.state.Scope().Protected():
		return t.driverTx.Commit()
	case t.state.Failed():
		return errors.Join(t.conn.markDeadlock(t.checkUsable()), t.rollback())
	case changed && !t.state.Scope().LocksOnly:
		return t.conn.markDeadlock(t.commitBranch(ctx))
	case changed, len(t.journal.Unimaged) > 0:
		// Outside of a global transaction no branch is registered, but the changed rows must be free of global locks.
		if err := t.checkLocalChanges(ctx); err != nil {
			return t.abort(err)
		}
		if err := t.conn.session.DetectAbort(ctx, "COMMIT"); err != nil {
			return t.conn.markDeadlock(t.abort(wrap.NotRepeatable(err)))
		}
	}
	// COMMIT releases the table locks on which the checks of cached schemas rely, so
	// discard those checks first.
	t.schema.Forget()
	if err := t.driverTx.Commit(); err != nil {
		// Do not let database/sql retry: the transaction may have made writes that need no image.
		return t.abort(wrap.NotRepeatable(err))
	}
	return nil
}

// commitBranch registers the transaction as a branch, writes its undo record and commits. If the commit is known to
// have failed, it reports the branch as failed to the coordinator.
func (t *Tx) commitBranch(ctx context.Context) error {
	c := t.conn
	xid := t.state.Scope().XID
	if err := t.refuseLostLoads(); err != nil {
		return t.abort(err)
	}
	id, err := t.locks.Register(ctx)
	if err != nil {
		return t.abort(fmt.Errorf("register the branch of %s: %w", xid, err))
	}
	// Refuse the branch if it overwrites a value that has changed since the global
	// transaction read it. This check is active only with the setting
	// CommittedReads.
	if err := t.locks.CheckWrites(ctx, id); err != nil {
		err = t.abort(fmt.Errorf("check branch %d of %s: %w", id, xid, err))
		t.locks.ReportFailed(ctx, id)
		return err
	}

	t.schema.Forget() // COMMIT releases the table locks on which the schema checks rely.
	undoErr, commitErr := t.writeUndoAndCommit(ctx, xid, id)
	if undoErr == nil && commitErr == nil {
		t.reportLostLoads(ctx)
		if c.source.ProtectsReads() {
			// Remember these locks, so that a later query of the global transaction
			// need not request them again.
			t.locks.NoteHeld(lockkey.Exclusive(t.journal.Locks.String()))
		}
		t.locks.NoteCommitted()
		// Phase two should now find this undo record.
		c.source.UndoLog.Expect(undolog.Key{XID: xid, BranchID: id})
		return nil
	}

	// Roll back, and find out whether it is certain that nothing was committed. An error from COMMIT must never match
	// driver.ErrBadConn, because database/sql would then run the statement again.
	rollbackErr := t.rollback()
	provenByRollback := rollbackErr == nil && c.caps.RollbackProves
	switch {
	case c.dialect.Classify(undoErr).Is(dialect.Duplicate):
		// A rollback has come first, found no undo record, and left a marker row
		// with the record's key.
		err = fmt.Errorf("%w: branch %d of %s was rolled back before it committed", rm.ErrNotActive, id, xid)
	case undoErr != nil:
		err = fmt.Errorf("write the undo record of branch %d of %s: %w", id, xid, undolog.Explain(undoErr))
	case provenByRollback || c.dialect.Classify(commitErr).Is(dialect.NotCommitted):
		err = fmt.Errorf("commit the branch %d of %s: %w", id, xid, wrap.NotRepeatable(commitErr))
	case c.dialect.Classify(commitErr).Is(dialect.ClusterConflict) && c.source.UndoLog.Fence(ctx, undolog.Key{XID: xid, BranchID: id}) == nil:
		// The conflict alone proves nothing. But Fence has committed a marker row
		// with the undo record's key, which proves that the record was not committed
		// and never will be.
		err = clusterConflict{fmt.Errorf("branch %d of %s has lost to a commit at another node of the database: %w", id, xid, commitErr)}
	default: // the branch may have committed, so it must not be reported as failed
		return fmt.Errorf("%w: branch %d of %s: %w", wrap.ErrOutcomeUnknown, id, xid, wrap.NotRepeatable(commitErr))
	}
	t.locks.ReportFailed(ctx, id)
	return err
}

// writeUndoAndCommit inserts the branch's undo record, and then commits. It returns the errors of the two steps
// separately.
func (t *Tx) writeUndoAndCommit(ctx context.Context, xid string, branchID int64) (undoErr, commitErr error) {
	c := t.conn
	record := undo.Record{XID: xid, BranchID: branchID, Entries: t.journal.Entries()}
	insert, err := c.source.UndoLog.Insert(ctx, &c.session, record)
	if err != nil {
		return err, nil
	}
	// The application may have switched to a role that cannot write undo_log, so
	// insert under AT's own role.
	if switcher, ok := c.dialect.(dialect.SessionSwitcher); ok {
		path, err := c.session.ReadPath(ctx)
		if err != nil {
			return err, nil
		}
		insert, err = switcher.AsOwnRole(ctx, &c.session, path, insert)
		if err != nil {
			return err, nil
		}
	}
	return t.commitAfter(ctx, insert)
}

// commitAfter runs the statement last and then commits, in a single round trip if the connection has a pipeline that
// supports it. It returns the errors of the statement and of COMMIT separately.
func (t *Tx) commitAfter(ctx context.Context, last dialect.Statement) (err, commitErr error) {
	if p := t.conn.session.Pipeline(); p != nil {
		err, commitErr = p.CommitAfter(ctx, last)
		if !errors.Is(err, errors.ErrUnsupported) {
			return err, commitErr
		}
	}
	if _, err := t.conn.session.Exec(ctx, last.SQL, last.Args...); err != nil {
		return err, nil
	}
	return nil, t.driverTx.Commit()
}
