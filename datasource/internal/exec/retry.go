package exec

import (
	"context"
	"errors"

	"github.com/qiao-tx/qiao/datasource/image"
	"github.com/qiao-tx/qiao/datasource/internal/dialect"
	"github.com/qiao-tx/qiao/datasource/internal/plan"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
	"github.com/qiao-tx/qiao/internal/sqlerr"
	"github.com/qiao-tx/qiao/rm"
)

// maxReplans bounds how often one statement is planned again while migrations keep changing its tables.
const maxReplans = 5

// execute runs a statement, and decides whether all of it runs again within the transaction:
//
//   - A schema check has found a migration: it is planned again.
//   - A stale cache could explain its failure, or its refusal: the tables are read again, and it gets one more attempt.
//   - It is the first statement, and its rows turn out to be taken: it queues for them without holding any lock.
//   - It is the first statement, and has taken a snapshot beside its reservation.
//   - Its answer rests on a row whose undecided value is gone.
//   - It is the first statement, and has lost a conflict in the database, as it may when it runs before its turn.
//   - It is the first statement, and a row has begun to match after its before image.
//
// An attempt that has changed rows, or aborted the transaction, is repeated only if the transaction can restart.
func (t *Tx) execute(ctx context.Context, r Request, args []any, reads Fetch) (Result, error) {
	if err := t.usable(); err != nil && !(t.recoverable && r.Parsed.Savepoint.Verb == sqlparse.RollbackToSavepoint) {
		return Result{}, err
	}
	defer func() { t.used = true }()
	if r.Parsed.Savepoint.Verb == sqlparse.RollbackToSavepoint {
		t.unverify()
	}
	t.locker.startStatement(r.Parsed)
	granted := len(t.locker.grants)
	t.answers.start(t, r.SQL)
	for replans, reloaded, rematches := 0, 0, 0; ; {
		s := newStep(t, r, args, reads)
		result, err := s.execute(ctx)
		t.conn.session.checks = nil
		if err == nil {
			t.locker.releaseUnmatched(ctx, s, granted)
		}
		if err = t.answers.checkStatement(ctx, s, err); err == nil {
			if r.Parsed.Savepoint.Verb != 0 {
				t.savepoint(ctx, r.Parsed.Savepoint)
			}
			return result, nil
		}
		t.fail(err, s.changed)
		t.dropEarly(ctx)
		again, wait := false, func() error { return nil }
		taken, _ := errors.AsType[*takenRows](err)
		switch {
		case errors.Is(err, errSchemaChanged):
			replans++
			again, r.Stepwise = replans <= maxReplans, true // which keeps its lock against the next migration
		case isAny(err, errRanEarly, errOutdated):
			again = true
		case s.lateRows && t.restartable() && errors.Is(err, ErrRowsMoved) && rematches < maxRematches:
			rematches++
			again = true
		case s.suspectsSchema(err):
			for _, name := range s.names {
				s.dialect.Tables().Invalidate(name.Schema, name.Table)
			}
			// An attempt that has got further, along foreign keys, may have met other stale tables.
			again = len(s.names) > reloaded && (t.implicit || !isAny(err, ErrRowsMoved, plan.ErrKeyUnknown))
			reloaded = len(s.names)
		case taken != nil && !t.implicit:
			again, wait = true, func() error { return t.locker.queue(ctx, taken.keys) }
		case s.Strategy != plan.Direct && s.dialect.Classify(err).Is(dialect.Deadlock):
			again = t.locker.mayRetry()
		}
		if !again || t.rollbackOnly != nil && !t.restartable() {
			return Result{}, err
		}
		if t.rollbackOnly != nil || taken != nil {
			if err := t.restart(wait); err != nil {
				if taken != nil && ctx.Err() != nil && !errors.Is(err, rm.ErrLockConflict) {
					err = errors.Join(taken.error, ctx.Err()) // the rows are to blame, not the coordinator
				}
				return Result{}, err
			}
		}
	}
}

// suspectsSchema reports whether an error may be due to a table that has changed since it was cached.
func (s *step) suspectsSchema(err error) bool {
	return len(s.names) > 0 && (s.refusedByCache && isRefusal(err) || s.dialect.Classify(err).Is(dialect.StaleSchema) ||
		sqlerr.NoTable(err) || isAny(err, image.ErrValue, plan.ErrKeyUnknown, ErrRowsMoved, errOtherTable))
}
