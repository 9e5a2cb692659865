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
	options  Options
}

// Options configure a Runner.
type Options struct {
	// CompareChangedOnly is that of at.Config.
	CompareChangedOnly bool
	// Pipelined allows statements to share a round trip, where the driver can do that.
	Pipelined bool
}

// New returns a Runner that works on the connections of pool.
func New(d dialect.Dialect, pool *sidepool.Pool, log *undolog.Log, tables *meta.Cache, options Options) *Runner {
	return &Runner{d, pool, log, tables, newAttempts(), options}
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
	w := outsideWriters{changedOnly: r.options.CompareChangedOnly, stopIfUndone: ext.BranchChecked.In(b.ApplicationData) && !resolved}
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

// branch is what is known of one before its record is read.
type branch struct {
	key       undolog.Key
	hasOrigin bool
	// wouldSeeRecord means that a missing record proves that the branch has changed nothing.
	wouldSeeRecord bool
}

func (r *Runner) newTransaction(b branch, w *outsideWriters) *transaction {
	w.undone = nil
	return &transaction{
		Reader: rowread.Reader{Dialect: r.dialect}, how: r.dialect.Restoration(), cache: r.tables, log: r.log, xid: b.key.XID,
		optimistic: r.dialect.Capabilities().ErrorAborts, outside: w,
	}
}

func (r *Runner) run(ctx context.Context, request rm.Branch, own Origin, w *outsideWriters) error {
	origin := originOf(request.ApplicationData)
	wouldSeeRecord, err := r.wouldSeeRecord(ctx, own, origin)
	if err != nil {
		return err
	}
	b := branch{undolog.Key{XID: request.XID, BranchID: request.ID}, origin != nil, wouldSeeRecord}
	if r.options.Pipelined && !w.dryRun {
		if err := r.runPipelined(ctx, b, w); !errors.Is(err, errStepwise) {
			return err
		}
	}
	return r.runStepwise(ctx, b, w)
}

// errStepwise means that a pipelined attempt has failed. It has acted on answers that it did not have yet, so its error
// decides nothing.
var errStepwise = errors.New("the rollback has to run step by step")

// runPipelined undoes an ordinary branch in three round trips: for its record, for its tables and rows, and for its
// writes with COMMIT.
func (r *Runner) runPipelined(ctx context.Context, b branch, w *outsideWriters) error {
	return r.pool.Do(ctx, func(s *sidepool.Session) error {
		tx := r.newTransaction(b, w)
		tx.batch = beginBatch(s, r.dialect)
		if tx.batch == nil {
			return errStepwise
		}
		tx.Session = tx.batch
		err := tx.undoBranch(ctx, b)
		if err == nil {
			err = tx.batch.commit(ctx)
		}
		if err == nil {
			return nil
		}
		s.Rollback(ctx)
		if tx.inUTC || tx.needsUnset() { // it may have kept that time zone
			s.Discard()
		}
		return errStepwise
	})
}

func (r *Runner) runStepwise(ctx context.Context, b branch, w *outsideWriters) (err error) {
	optimistic := r.dialect.Capabilities().ErrorAborts
	var asStatement error // why the statements' own sessions have failed
	for attempt := range maxAttempts {
		tx := r.newTransaction(b, w)
		tx.optimistic = optimistic
		tx.ownRole = asStatement != nil
		err = r.pool.InTransaction(ctx, func(s dialect.Session) error {
			tx.Session = s
			err := tx.undoBranch(ctx, b)
			if err != nil && tx.needsUnset() {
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
