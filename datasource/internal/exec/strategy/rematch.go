package strategy

import (
	"context"
	"errors"

	"github.com/qiao-tx/qiao/datasource/internal/exec/attempt"
	"github.com/qiao-tx/qiao/datasource/internal/exec/journal"
	"github.com/qiao-tx/qiao/datasource/internal/exec/retry"
	"github.com/qiao-tx/qiao/datasource/internal/exec/session"
)

// A before image cannot lock a row that is missing or does not match. Another transaction may insert or restock it just
// before the statement, which then changes a row without an image. It is taken back, and runs again.

const rematchSavepoint = "qiao_rematch"

// expectLateRows precedes a statement whose before image lacks rows that it names.
func (s *Step) expectLateRows(ctx context.Context) (err error) {
	s.ExpectsLateRows = s.caps.RowLocks
	tooMany := s.caps.ErrorAborts && s.Session.Savepoints(rematchSavepoint) == attempt.MaxSubtransactions
	if s.ExpectsLateRows && !s.State.Restartable() && !tooMany {
		s.beforeLateRows, err = s.Mark(ctx, rematchSavepoint)
	}
	return err
}

// rematch runs a strategy, and again from the checkpoint of expectLateRows. A first statement restarts instead.
func rematch(ctx context.Context, s *Step, run strategy) (session.Result, error) {
	for {
		s.beforeLateRows = nil
		result, err := run(ctx, s)
		if s.beforeLateRows == nil {
			return result, err
		}
		again := errors.Is(err, journal.ErrRowsMoved)
		if again {
			err = s.Rerun(ctx, retry.LateRow, err, s.beforeLateRows)
		}
		if err == nil && s.caps.ErrorAborts { // elsewhere the next one replaces it
			err = s.beforeLateRows.Release(ctx)
		}
		if err != nil || !again {
			return result, err
		}
	}
}

// isConditional reports whether a WHERE that names rows by their keys seems to ask more of them.
func (s *Step) isConditional() bool {
	return s.Statement.Conjuncts > len(s.Targets[0].Table.PrimaryKey)
}
