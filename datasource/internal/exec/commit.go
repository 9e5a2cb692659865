package exec

import (
	"context"
	"errors"
	"fmt"

	"github.com/qiao-tx/qiao/datasource/internal/dialect"
	"github.com/qiao-tx/qiao/datasource/internal/undolog"
	"github.com/qiao-tx/qiao/datasource/undo"
	"github.com/qiao-tx/qiao/datasource/wrap"
	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/rm"
)

// Commit registers the branch, writes its undo record and commits, in this order: a branch without a record is undone
// by doing nothing, but a record without a branch would never be undone. After an error the local transaction has been
// rolled back, unless it is wrap.ErrOutcomeUnknown.
func (t *Tx) Commit(ctx context.Context) (err error) {
	t.op.AbortsWith(nil) // the outcome is open from here on
	defer func() {
		err = wrap.BlameContext(ctx, err)
		t.op.Done(err)
	}()
	defer t.end()
	switch changed := len(t.journal.entries) > 0; {
	case !t.scope.Protected():
		return t.inner.Commit()
	case t.rollbackOnly != nil:
		return errors.Join(t.conn.markDeadlock(t.usable()), t.rollback())
	case changed && !t.scope.LocksOnly:
		return t.conn.markDeadlock(t.commitBranch(ctx))
	case changed, t.journal.unimaged:
		if err := t.locker.awaitFree(ctx, t.journal.locks.String()); err != nil {
			return t.abort(fmt.Errorf("check the global locks before the local COMMIT: %w", err))
		}
	}
	t.unverify()
	if err := t.inner.Commit(); err != nil {
		return t.abort(wrap.NotRepeatable(err)) // it may have written what needs no image
	}
	return nil
}

func (t *Tx) commitBranch(ctx context.Context) error {
	c, xid := t.conn, t.scope.XID
	id, err := t.branch(ctx)
	if err != nil {
		return t.abort(fmt.Errorf("register the branch of %s: %w", xid, err))
	}
	t.unverify()
	var commitErr error
	last, err := c.source.UndoLog.Insert(ctx, &c.session, undo.Record{XID: xid, BranchID: id, Entries: t.journal.entries})
	if d, ok := c.dialect.(dialect.SessionSwitcher); ok && err == nil {
		var path string
		if path, err = c.searchPath(ctx); err == nil {
			last, err = d.AsOwnRole(ctx, &c.session, path, last)
		}
	}
	if err == nil {
		err, commitErr = t.commitAfter(ctx, last)
	}
	if err == nil && commitErr == nil {
		if c.source.LockReads {
			c.source.held.add(xid, t.journal.locks.String())
		}
		c.source.UndoLog.Expect(undolog.Key{XID: xid, BranchID: id})
		return nil
	}
	// No error of COMMIT may look like driver.ErrBadConn, for which database/sql would run the statement again.
	switch undone := t.rollback() == nil && c.caps.RollbackProves; {
	case c.dialect.Classify(err).Is(dialect.Duplicate):
		err = fmt.Errorf("%w: branch %d of %s was rolled back before it committed", rm.ErrNotActive, id, xid)
	case err != nil:
		err = fmt.Errorf("write the undo record of branch %d of %s: %w", id, xid, undolog.Explain(err))
	case undone || c.dialect.Classify(commitErr).Is(dialect.NotCommitted):
		err = fmt.Errorf("commit the branch %d of %s: %w", id, xid, wrap.NotRepeatable(commitErr))
	default:
		return fmt.Errorf("%w: branch %d of %s: %w", wrap.ErrOutcomeUnknown, id, xid, wrap.NotRepeatable(commitErr))
	}
	t.reportFailed(ctx, id)
	return err
}

// commitAfter is Pipeline.CommitAfter on any connection.
func (t *Tx) commitAfter(ctx context.Context, last dialect.Statement) (err, commitErr error) {
	if p := t.conn.session.pipeline(); p != nil {
		if err, commitErr = p.CommitAfter(ctx, last); !errors.Is(err, errors.ErrUnsupported) {
			return err, commitErr
		}
	}
	if _, err := t.conn.session.Exec(ctx, last.SQL, last.Args...); err != nil {
		return err, nil
	}
	return nil, t.inner.Commit()
}

// reportFailed tells the coordinator that a branch has changed nothing. That only saves work: without the report, the
// rollback finds no record.
func (t *Tx) reportFailed(ctx context.Context, branchID int64) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), cleanupWait)
	defer cancel()
	s := t.conn.source
	err := s.Coordinator.ReportBranch(ctx, rm.Report{
		Branch: rm.Branch{XID: t.scope.XID, ID: branchID, Type: protocol.TypeAT, ResourceID: s.ResourceID},
		Status: protocol.BranchPhaseOneFailed,
	})
	if err != nil {
		s.Log.Warn("a failed branch could not be reported", "xid", t.scope.XID, "branch", branchID, "err", err)
	}
}
