// Package rollback restores the rows of an AT branch from its undo record. DESIGN.md gives the reasons.
package rollback

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"github.com/qiao-tx/qiao/datasource/internal/dialect"
	"github.com/qiao-tx/qiao/datasource/internal/rowread"
	"github.com/qiao-tx/qiao/datasource/internal/sidepool"
	"github.com/qiao-tx/qiao/datasource/internal/undolog"
	"github.com/qiao-tx/qiao/datasource/meta"
	"github.com/qiao-tx/qiao/datasource/undo"
	"github.com/qiao-tx/qiao/datasource/wrap"
	"github.com/qiao-tx/qiao/internal/hazard"
	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/ext"
	"github.com/qiao-tx/qiao/rm"
)

// maxAttempts bounds how often a rollback starts again by itself. After that the coordinator retries.
const maxAttempts = 5

// Runner rolls back the branches of one database. It is safe for concurrent use.
type Runner struct {
	dialect  dialect.Dialect
	pool     *sidepool.Pool
	log      *undolog.Log
	tables   *meta.Cache
	attempts *attempts
	// changedOnly is at.Config.CompareChangedOnly.
	changedOnly bool
}

// New returns a Runner that works on the connections of pool.
func New(d dialect.Dialect, pool *sidepool.Pool, log *undolog.Log, tables *meta.Cache, changedOnly bool) *Runner {
	return &Runner{d, pool, log, tables, newAttempts(), changedOnly}
}

// Close cancels the running rollbacks and waits for them.
func (r *Runner) Close() { r.attempts.close() }

// Rollback undoes a branch in one local transaction, or proves that there is nothing to undo. It is idempotent. If ctx
// ends first, the work goes on, and the next call waits for it. own is the origin of this service's branches.
func (r *Runner) Rollback(ctx context.Context, b rm.Branch, own Origin) (protocol.BranchStatus, error) {
	key := undolog.Key{XID: b.XID, BranchID: b.ID}
	err := r.attempts.do(ctx, key, func(ctx context.Context) error { return r.runAndReport(ctx, b, own) })
	switch {
	case err == nil:
		return protocol.BranchPhaseTwoRollbacked, nil
	case errors.Is(err, ErrDirty), errors.Is(err, errUnaccounted), errors.Is(err, undo.ErrUndecodable):
		return protocol.BranchPhaseTwoRollbackFailedUnretryable, err
	case errors.Is(err, ErrHidden):
		return protocol.BranchPhaseTwoRollbackFailedRetryable, fmt.Errorf("%w: let the policies allow it, or give the data source's "+
			"role BYPASSRLS for the time being; or restore the rows by hand and resolve the transaction", err)
	default:
		return protocol.BranchPhaseTwoRollbackFailedRetryable, fmt.Errorf("its rows cannot be restored yet: %w", wrap.Unanswered(err))
	}
}

// runAndReport runs the rollback, and tells what it has found of writers outside of global transactions.
func (r *Runner) runAndReport(ctx context.Context, b rm.Branch, own Origin) error {
	resolved := ext.BranchResolved.In(b.ApplicationData)
	w := outsideWriters{changedOnly: r.changedOnly, stopIfUndone: ext.BranchChecked.In(b.ApplicationData) && !resolved}
	err := r.run(ctx, b, own, &w)
	dirty := errors.Is(err, ErrDirty)
	if w.undone != nil && (err == nil || dirty) && !resolved && !ext.BranchRetried.In(b.ApplicationData) {
		hazard.Report(ctx, ext.Hazard{Kind: ext.HazardAlreadyUndone, XID: b.XID, Table: w.undone.Table, Branch: b.ID, Cause: fmt.Sprintf(
			"the rollback of branch %d on %s found rows already as they were before it, so another writer's change may be lost: %s",
			b.ID, protocol.HideCredentials(b.ResourceID), w.undone)})
	}
	if dirty && w.otherColumns { // only a dry run shows whether the other statements could be undone too
		w.changedOnly, w.dryRun = true, true
		if errors.Is(r.run(ctx, b, own, &w), errDryRun) {
			return fmt.Errorf("%w\n%s", err, changedOnlyAdvice)
		}
	}
	return err
}

func (r *Runner) run(ctx context.Context, b rm.Branch, own Origin, w *outsideWriters) error {
	key, origin := undolog.Key{XID: b.XID, BranchID: b.ID}, originOf(b.ApplicationData)
	wouldSeeRecord, err := r.wouldSeeRecord(ctx, own, origin)
	if err != nil {
		return err
	}
	optimistic := r.dialect.Capabilities().ErrorAborts
	var asStatement error // why the statements' own sessions have failed
	for attempt := range maxAttempts {
		tx := &transaction{how: r.dialect.Restoration(), cache: r.tables, log: r.log, xid: key.XID, optimistic: optimistic}
		tx.ownRole, tx.outside, w.undone = asStatement != nil, w, nil
		err = r.pool.InTransaction(ctx, func(s dialect.Session) error {
			record, err := r.log.Take(ctx, s, key)
			if err == nil && record == nil && !wouldSeeRecord {
				return errOtherDatabase
			}
			if err != nil || record == nil {
				return err
			}
			tx.defaultsToUTF8 = origin != nil || record.Java
			tx.Reader = rowread.Reader{Dialect: r.dialect, Session: s}
			if err = tx.undoRecord(ctx, record); err != nil && tx.needsUnset() {
				s.(*sidepool.Session).Discard()
			}
			if err == nil && w.dryRun {
				return errDryRun
			}
			return err
		})
		switch class := r.dialect.Classify(err); {
		case optimistic && class.Is(dialect.Constraint):
			optimistic = false
		case class.Is(dialect.Deadlock), errors.Is(err, undolog.ErrLateRecord):
		case err == nil, errors.Is(err, errDryRun):
			return err
		default:
			for name := range tx.tables { // a probe does not show privileges, nor what they hide
				r.tables.Invalidate(name[0], name[1])
			}
			switch dirty := errors.Is(err, ErrDirty); {
			case attempt == 0 && (dirty || class.Is(dialect.StaleSchema) || tx.needsUnset()):
			case !tx.ownRole && tx.mayBeSession(err, class): // the role may have lost a permission that the data source has
				asStatement = err
			case dirty:
				return err
			default:
				return cmp.Or(asStatement, err)
			}
		}
	}
	return err
}
