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
	"github.com/qiao-tx/qiao/protocol"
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
}

// New returns a Runner that works on the connections of pool.
func New(d dialect.Dialect, pool *sidepool.Pool, log *undolog.Log, tables *meta.Cache) *Runner {
	return &Runner{d, pool, log, tables, newAttempts()}
}

// Close cancels the running rollbacks and waits for them.
func (r *Runner) Close() { r.attempts.close() }

// Rollback undoes a branch in one local transaction, or proves that there is nothing to undo. It is idempotent. If ctx
// ends first, the work goes on, and the next call waits for it. own is the origin of this service's branches.
func (r *Runner) Rollback(ctx context.Context, b rm.Branch, own Origin) (protocol.BranchStatus, error) {
	key := undolog.Key{XID: b.XID, BranchID: b.ID}
	err := r.attempts.do(ctx, key, func(ctx context.Context) error { return r.run(ctx, key, own, originOf(b.ApplicationData)) })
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

func (r *Runner) run(ctx context.Context, key undolog.Key, own Origin, origin *Origin) error {
	wouldSeeRecord, err := r.wouldSeeRecord(ctx, own, origin)
	if err != nil {
		return err
	}
	optimistic := r.dialect.Capabilities().ErrorAborts
	var asStatement error // why the statements' own sessions have failed
	for attempt := range maxAttempts {
		tx := &transaction{how: r.dialect.Restoration(), cache: r.tables, log: r.log, xid: key.XID, optimistic: optimistic}
		tx.ownRole = asStatement != nil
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
			return err
		})
		switch class := r.dialect.Classify(err); {
		case optimistic && class.Is(dialect.Constraint):
			optimistic = false
		case class.Is(dialect.Deadlock), errors.Is(err, undolog.ErrLateRecord):
		case err == nil:
			return nil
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
