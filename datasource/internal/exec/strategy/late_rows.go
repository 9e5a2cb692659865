package strategy

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/qiao-tx/qiao/datasource/image"
	"github.com/qiao-tx/qiao/datasource/internal/exec/attempt"
	"github.com/qiao-tx/qiao/datasource/internal/exec/journal"
	"github.com/qiao-tx/qiao/datasource/internal/exec/retry"
	"github.com/qiao-tx/qiao/datasource/internal/exec/session"
	"github.com/qiao-tx/qiao/datasource/internal/plan"
	"github.com/qiao-tx/qiao/datasource/internal/rowread"
	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
)

// This file handles late rows. Before a statement runs, AT reads and locks the rows that it will change. That copy is the
// before image, from which a rollback restores them. But without gap locks, another transaction may insert a row, or make
// it match, between the image and the statement. The statement must not change that row without an image, nor fail.
// There are three ways out:
//
//   - Restrict the statement to the keys of the image. It then has the result that it would have had at the time of the image.
//   - Run the statement as it is, and take it back if it has changed a late row. A later run is restricted if possible.
//   - Read the late row's old values on another connection, where the statement's change is not visible yet.

const (
	lateRowsSavepoint = "qiao_rematch"
	// unrestrictedRuns is the number of runs after which a restriction is used even if it does not suit the statement well.
	unrestrictedRuns = 4
)

// restrictToImage decides how an UPDATE or DELETE deals with the late rows that its before image b may lack. It returns true
// if the statement must be restricted to the keys of b. Otherwise it prepares for running the statement again.
func (s *Step) restrictToImage(ctx context.Context, b beforeImage) (bool, error) {
	named := len(s.KnownRows().Rows)
	var restricts bool
	switch {
	case !s.caps.RowLocks, named > 0 && len(b.rows.Rows) >= named:
		return false, nil
	case !s.caps.ReturnsImages: // On MySQL, savepoints are cheap, and a list of keys may need several statements.
		restricts = s.LateRuns() > 0
	case b.View == nil && s.restrictionShows(b):
		restricts = s.LateRuns() >= unrestrictedRuns || !s.maySetSavepoint()
	default:
		restricts = true
	}
	if restricts {
		return true, nil
	}
	return false, s.expectLateRows(ctx)
}

// restrictionShows reports whether a restricted statement of PostgreSQL might have another result than the original. A join
// keeps its conditions, so it misses the imaged rows that have stopped matching. Other statements may visit their rows in
// another order, which matters to unique indexes, sequences and RETURNING.
func (s *Step) restrictionShows(b beforeImage) bool {
	st := s.Statement
	isUnique := func(column string) bool { return b.Table.IsKey(column) || b.Table.IsUnique(column) }
	orderMatters := st.Returns || len(st.Calls) > 0 || slices.ContainsFunc(st.Set, isUnique)
	return st.Joined != nil || orderMatters && len(b.rows.Rows) > 1
}

// maySetSavepoint reports whether expectLateRows would not exceed the number of savepoints that is good for the server. On
// PostgreSQL each savepoint is a subtransaction, and many of them slow all sessions down.
func (s *Step) maySetSavepoint() bool {
	return !s.caps.ErrorAborts || s.Session.Savepoints(lateRowsSavepoint) < attempt.MaxSubtransactions
}

// expectLateRows prepares for running the statement again. It sets a savepoint, unless the whole transaction can restart
// or gap locks rule late rows out.
func (s *Step) expectLateRows(ctx context.Context) (err error) {
	s.ExpectsLateRows = s.caps.RowLocks // Without row locks, there is no concurrent writer.
	if !s.ExpectsLateRows || s.State.Restartable() || s.beforeLateRows != nil || s.caps.GapLocks && s.Session.LocksGaps(ctx) {
		return nil
	}
	s.beforeLateRows, err = s.Mark(ctx, lateRowsSavepoint)
	return err
}

// retryOnLateRows runs a strategy. If the strategy called expectLateRows and then changed a late row, retryOnLateRows
// rolls back to the savepoint and runs it again. The first statement of a transaction has no savepoint, and the
// executor restarts the transaction instead.
func retryOnLateRows(ctx context.Context, s *Step, run strategy) (session.Result, error) {
	unrefined, request := s.Plan, s.Request
	for {
		s.beforeLateRows = nil
		result, err := run(ctx, s)
		if s.ExpectsLateRows && unrefined.Strategy == plan.SelectRows && errors.Is(err, plan.ErrKeyUnknown) {
			// The query of an INSERT … SELECT may have returned as many rows as before, but other rows.
			err = fmt.Errorf("%w: %w", journal.ErrRowsMoved, err)
		}
		if s.beforeLateRows == nil {
			return result, err
		}

		runAgain := errors.Is(err, journal.ErrRowsMoved)
		if runAgain {
			// Rerun returns nil if the retry policy allows another run.
			err = s.Rerun(ctx, retry.LateRow, err, s.beforeLateRows)
		}
		if err != nil {
			return result, err
		}
		if s.caps.ErrorAborts {
			// Only PostgreSQL needs the release. In other databases, the next savepoint of the same name replaces this
			// one.
			if err := s.beforeLateRows.Release(ctx); err != nil {
				return result, err
			}
		}
		if !runAgain {
			return result, nil
		}
		s.Plan, s.Request = unrefined, request
	}
}

// isConditional reports whether a WHERE clause that gives a primary key seems to have further conditions, as in "id = ?
// AND stock > 0".
func (s *Step) isConditional() bool {
	return s.Statement.Conjuncts > len(s.Targets[0].Table.PrimaryKey)
}

// restricted returns cmd, an UPDATE or DELETE on PostgreSQL, in a form that changes only rows of the before image b.
func (s *Step) restricted(cmd session.Command, b beforeImage) (session.Command, error) {
	keys, err := rowread.Keys(b.Table, b.rows)
	if err != nil {
		return cmd, err
	}
	where, args := noRows, []any(nil)
	if len(keys) > 0 {
		where, args = image.WhereKeysOf(s.dialect.ID(), b.Statement.Qualifier(), b.Named(), keys, len(s.Args)+1)
	}
	cmd.SQL, err = sqlparse.Restrict(s.dialect.ID(), cmd.SQL, where, s.Statement.Joined != nil)
	cmd.Args = slices.Concat(s.Args, args)
	cmd.Rebuilt = true
	return cmd, err
}

// addLateRows adds the late rows among changed to the before image b, if the statement cannot run again. It is for rows
// that did not exist when the image was read, so that this transaction has not changed them before.
//
// The statement has locked those rows, and has not committed. So other connections see exactly the values that it has
// replaced. A row that is not found there stays missing from b, and the caller fails the statement.
func addLateRows(ctx context.Context, s *Step, b *beforeImage, changed image.Image) error {
	canRunAgain := s.State.Restartable() || s.beforeLateRows != nil || s.Savepoint != nil
	if canRunAgain || len(b.Cascades()) > 0 {
		return nil
	}
	late, err := withoutRows(b.Table, changed, b.rows)
	if err != nil || len(late.Rows) == 0 {
		return err
	}
	late, err = withoutOwnChanges(s, b.Table, late)
	if err != nil || len(late.Rows) == 0 {
		return err
	}
	keys, err := rowread.Keys(b.Table, late)
	if err != nil {
		return err
	}
	committed, err := committedRows(ctx, s, image.SharedColumns(b.Table), keys)
	if err != nil {
		return errNoSecondConnection(b.Table, err)
	}
	b.rows.Rows = append(b.rows.Rows, committed.Rows...)
	return nil
}

// withoutOwnChanges returns the rows that the transaction's earlier statements have not updated or deleted. Other sessions
// still see older versions of the rest.
func withoutOwnChanges(s *Step, table *schema.Table, rows image.Image) (_ image.Image, err error) {
	for _, change := range s.Journal.Changes() {
		if len(rows.Rows) > 0 && change.Before.Table == table.FullName() {
			rows, err = withoutRows(table, rows, change.Before)
			if err != nil {
				return rows, err
			}
		}
	}
	return rows, nil
}
