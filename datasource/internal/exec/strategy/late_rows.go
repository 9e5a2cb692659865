package strategy

import (
	"context"
	"errors"

	"github.com/qiao-tx/qiao/datasource/internal/exec/attempt"
	"github.com/qiao-tx/qiao/datasource/internal/exec/journal"
	"github.com/qiao-tx/qiao/datasource/internal/exec/retry"
	"github.com/qiao-tx/qiao/datasource/internal/exec/session"
)

// This file handles late rows. Before a statement runs, AT reads and locks the rows
// that it will change. That copy is the before image, from which a rollback restores
// them. But the read cannot lock a row that does not exist or does not match yet.
// Another transaction may insert the row, or make it match, between the image and
// the statement. For example, it may restock an item just before an UPDATE … WHERE
// stock > 0. The statement then changes a row that has no before image, so it must
// be rolled back and run again.

const lateRowsSavepoint = "qiao_rematch"

// expectLateRows prepares for running the statement again. It is called when the before image lacks rows that the
// statement may change. It sets a savepoint, unless the whole transaction can restart or has already used too many
// savepoints.
func (s *Step) expectLateRows(ctx context.Context) (err error) {
	s.ExpectsLateRows = s.caps.RowLocks // Without row locks, there is no concurrent writer.
	// On PostgreSQL (ErrorAborts), each savepoint is a subtransaction, and many of
	// them slow the server down.
	tooMany := s.caps.ErrorAborts && s.Session.Savepoints(lateRowsSavepoint) == attempt.MaxSubtransactions
	if s.ExpectsLateRows && !s.State.Restartable() && !tooMany {
		s.beforeLateRows, err = s.Mark(ctx, lateRowsSavepoint)
	}
	return err
}

// retryOnLateRows runs a strategy. If the strategy called expectLateRows and then changed a late row, retryOnLateRows
// rolls back to the savepoint and runs it again. The first statement of a transaction has no savepoint, and the
// executor restarts the transaction instead.
func retryOnLateRows(ctx context.Context, s *Step, run strategy) (session.Result, error) {
	for {
		s.beforeLateRows = nil
		result, err := run(ctx, s)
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
	}
}

// isConditional reports whether a WHERE clause that gives a primary key seems to have further conditions, as in "id = ?
// AND stock > 0".
func (s *Step) isConditional() bool {
	return s.Statement.Conjuncts > len(s.Targets[0].Table.PrimaryKey)
}
