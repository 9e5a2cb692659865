// Package rollback implements the phase-two rollback of AT. It restores the rows of a branch from the branch's undo
// record, which holds their images before and after each statement of phase one.
//
// Rows are written back only if they still equal the after image. If another writer has changed them, they are "dirty",
// and the rollback stops for an operator.
//
// Start reading at [Runner.Rollback], and continue with transaction.go. DESIGN.md explains the mechanism and the
// reasons for it.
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
	"github.com/qiao-tx/qiao/internal/sqlerr"
	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/ext"
	"github.com/qiao-tx/qiao/rm"
)

// maxAttempts is the maximum number of step-by-step attempts for one phase-two request. Any further retry is up to the
// coordinator.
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
	// CompareChangedOnly tolerates other writers' changes to columns that an UPDATE neither assigned nor changed. See
	// the field of the same name in at.Config.
	CompareChangedOnly bool
	// Pipelined allows several statements to be sent in one round trip, if the driver supports that.
	Pipelined bool
}

// New returns a Runner that works on the connections of pool.
func New(d dialect.Dialect, pool *sidepool.Pool, log *undolog.Log, tables *meta.Cache, options Options) *Runner {
	return &Runner{dialect: d, pool: pool, log: log, tables: tables, attempts: newAttempts(), options: options}
}

// Close cancels the running rollbacks and waits for them.
func (r *Runner) Close() { r.attempts.close() }

// Rollback undoes a branch in one local transaction, or verifies that there is nothing to undo. It is idempotent. The
// returned status tells the coordinator whether to retry after an error.
//
// If ctx ends first, the rollback continues in the background, and the next call for
// the branch waits for it. own is this service's origin: its database server and its
// application. It is compared with the branch's origin to decide whether a missing
// undo record proves that there is nothing to undo.
func (r *Runner) Rollback(ctx context.Context, b rm.Branch, own Origin) (protocol.BranchStatus, error) {
	key := undolog.Key{XID: b.XID, BranchID: b.ID}
	err := r.attempts.do(ctx, key, func(ctx context.Context) error { return r.runAndReport(ctx, b, own) })
	switch {
	case err == nil:
		return protocol.BranchPhaseTwoRollbacked, nil
	case errors.Is(err, ErrDirty), errors.Is(err, errSchemaMismatch), errors.Is(err, undo.ErrUndecodable):
		return protocol.BranchPhaseTwoRollbackFailedUnretryable, err
	case errors.Is(err, ErrHidden):
		return protocol.BranchPhaseTwoRollbackFailedRetryable, fmt.Errorf("%w: let the policies allow it, or give the data source's "+
			"role BYPASSRLS for the time being; or restore the rows by hand and resolve the transaction", err)
	default:
		return protocol.BranchPhaseTwoRollbackFailedRetryable, fmt.Errorf("its rows cannot be restored yet: %w", wrap.Unanswered(err))
	}
}

// runAndReport runs the rollback, and reports its findings about writers outside of
// global transactions. If such a writer has already set rows back to their old
// values, its change may be lost, so runAndReport reports a hazard (a warning for
// operators). If CompareChangedOnly would let a dirty rollback succeed, it adds that
// advice to the error.
func (r *Runner) runAndReport(ctx context.Context, b rm.Branch, own Origin) error {
	// The branch's data carries flags. Checked makes rows that are already undone
	// stop the rollback, unless Resolved says that an operator has confirmed them.
	// Retried means that the rollback has stopped before, so the rows are not
	// reported again.
	resolved := ext.BranchResolved.In(b.ApplicationData)
	outside := outsideWriters{
		changedOnly:  r.options.CompareChangedOnly,
		stopIfUndone: ext.BranchChecked.In(b.ApplicationData) && !resolved,
	}
	err := r.run(ctx, b, own, &outside)
	dirty := errors.Is(err, ErrDirty)

	foundUndoneRows := outside.firstUndoneRow != nil && (err == nil || dirty)
	if foundUndoneRows && !resolved && !ext.BranchRetried.In(b.ApplicationData) {
		cause := fmt.Sprintf(
			"the rollback of branch %d on %s found rows already as they were before it, so another writer's change may be lost: %s",
			b.ID, protocol.HideCredentials(b.ResourceID), outside.firstUndoneRow)
		hazard.Report(ctx, ext.Hazard{Kind: ext.HazardAlreadyUndone, XID: b.XID, Table: outside.firstUndoneRow.Table, Branch: b.ID, Cause: cause})
	}

	if dirty && outside.changedOnlyMayHelp { // only a dry run shows whether the other statements could be undone too
		outside.changedOnly = true
		outside.dryRun = true
		if errors.Is(r.run(ctx, b, own, &outside), errDryRun) {
			return fmt.Errorf("%w\n%s", err, changedOnlyAdvice)
		}
	}
	return err
}

// branch holds the facts about a branch that are known before its undo record is read.
type branch struct {
	key undolog.Key
	// hasOrigin is set if the branch carries an Origin. Branches from Java and from earlier releases do not.
	hasOrigin bool
	// wouldSeeRecord is set if a missing record proves that the branch has changed nothing. See Runner.wouldSeeRecord.
	wouldSeeRecord bool
}

// newTransaction returns the state for a new attempt, and clears the row that an earlier attempt has found undone. The
// caller must set the Session.
func (r *Runner) newTransaction(b branch, outside *outsideWriters) *transaction {
	outside.firstUndoneRow = nil
	return &transaction{
		Reader:      rowread.Reader{Dialect: r.dialect},
		restoration: r.dialect.Restoration(),
		cache:       r.tables,
		log:         r.log,
		xid:         b.key.XID,
		optimistic:  r.dialect.Capabilities().ErrorAborts,
		outside:     outside,
	}
}

// run tries a pipelined rollback first if that is enabled, and falls back to sending one statement at a time.
func (r *Runner) run(ctx context.Context, request rm.Branch, own Origin, outside *outsideWriters) error {
	origin := originOf(request.ApplicationData)
	wouldSeeRecord, err := r.wouldSeeRecord(ctx, own, origin)
	if err != nil {
		return err
	}
	b := branch{
		key:            undolog.Key{XID: request.XID, BranchID: request.ID},
		hasOrigin:      origin != nil,
		wouldSeeRecord: wouldSeeRecord,
	}
	if r.options.Pipelined && !outside.dryRun {
		if err := r.runPipelined(ctx, b, outside); !errors.Is(err, errStepwise) {
			return err
		}
	}
	return r.runStepwise(ctx, b, outside)
}

// errStepwise means that the pipelined attempt has failed or is not possible, and that the rollback must run step by
// step. The original error is dropped. It is not reliable, because a pipelined attempt proceeds on assumed results.
var errStepwise = errors.New("the rollback has to run step by step")

// runPipelined undoes a branch with pipelined statements. An ordinary branch takes three round trips: one for its
// record, one for its tables and rows, and one for its writes and COMMIT.
func (r *Runner) runPipelined(ctx context.Context, b branch, outside *outsideWriters) error {
	return r.pool.Do(ctx, func(s *sidepool.Session) error {
		tx := r.newTransaction(b, outside)
		tx.batch = beginBatch(s, r.dialect)
		if tx.batch == nil {
			return errStepwise
		}
		tx.Session = tx.batch
		if err := tx.undoAndCommitBatch(ctx, b); err == nil {
			return nil
		}
		s.Rollback(ctx)
		if tx.inUTC || tx.needsUnsetSetting() { // the connection may have kept the time zone or a setting
			s.Discard()
		}
		return errStepwise
	})
}

// undoAndCommitBatch undoes a branch in tx.batch, and commits the batch.
func (tx *transaction) undoAndCommitBatch(ctx context.Context, b branch) error {
	if err := tx.undoBranch(ctx, b); err != nil {
		return err
	}
	return tx.batch.commit(ctx)
}

// runStepwise undoes a branch with one statement per round trip. It starts a new
// attempt after errors that a repetition can cure, such as a deadlock, a stale
// schema, or a constraint violation in an optimistic attempt. On PostgreSQL, the
// first attempt is optimistic: it omits the savepoints that would let it survive
// such a violation.
func (r *Runner) runStepwise(ctx context.Context, b branch, outside *outsideWriters) (err error) {
	optimistic := r.dialect.Capabilities().ErrorAborts
	// statementRoleErr is the error of the attempt that ran with the roles and settings of the original statements. Once it
	// is set, attempts use the data source's own role.
	var statementRoleErr error
	for attempt := range maxAttempts {
		tx := r.newTransaction(b, outside)
		tx.optimistic = optimistic
		tx.ownRole = statementRoleErr != nil
		err = r.pool.InTransaction(ctx, func(s dialect.Session) error {
			tx.Session = s
			err := tx.undoBranch(ctx, b)
			if err != nil && tx.needsUnsetSetting() {
				s.(*sidepool.Session).Discard()
			}
			if err == nil && outside.dryRun {
				return errDryRun
			}
			return err
		})

		class := r.dialect.Classify(err)
		switch {
		case optimistic && class.Is(dialect.Constraint):
			optimistic = false // The next attempt uses savepoints.
			continue
		case class.Is(dialect.Deadlock), errors.Is(err, undolog.ErrLateRecord):
			continue
		case err == nil, errors.Is(err, errDryRun):
			return err
		}

		// Reload the tables, because a probe detects neither changed privileges nor the objects that privileges hide.
		// Neither can explain a lock timeout.
		if !sqlerr.LockTimeout(err) {
			for key := range tx.tables {
				schemaName, name := key[0], key[1]
				r.tables.Invalidate(schemaName, name)
			}
		}
		dirty := errors.Is(err, ErrDirty)
		switch {
		case attempt == 0 && (dirty || class.Is(dialect.StaleSchema) || tx.needsUnsetSetting()):
			// Try again, with the reloaded tables and, if the connection was discarded, on another connection.
		case !tx.ownRole && tx.mayBeCausedBySession(err, class):
			// The statement's role may have lost a permission that the data source's role has.
			statementRoleErr = err
		case dirty:
			return err
		default:
			return cmp.Or(statementRoleErr, err)
		}
	}
	return err
}
