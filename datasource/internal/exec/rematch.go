package exec

import (
	"context"
	"errors"
)

// A before image cannot lock a row that is missing or does not match. Another transaction may insert or restock it just
// before the statement, which then changes a row without an image. It is taken back, and runs again.

const (
	// maxRematches bounds how often that happens to one statement.
	maxRematches = 8
	// maxSubtransactions bounds the savepoints that a transaction spends on it in PostgreSQL, where more than 64 slow
	// all sessions down.
	maxSubtransactions = 32
)

// expectLateRows precedes a statement whose before image lacks rows that it names.
func (s *step) expectLateRows(ctx context.Context) error {
	t := s.tx
	if s.lateRows = s.caps.RowLocks; !s.lateRows || t.restartable() || s.caps.ErrorAborts && t.subtransactions == maxSubtransactions {
		return nil
	}
	_, err := s.session.Exec(ctx, "SAVEPOINT qiao_rematch")
	s.hasSavepoint = err == nil
	t.subtransactions++
	return err
}

// rematch runs a strategy, and again from the savepoint of expectLateRows. Tx.execute restarts a first statement instead.
func rematch(ctx context.Context, s *step, run strategy) (Result, error) {
	j := s.journal
	entries, size, recent, written := len(j.entries), j.size, j.recent, s.written
	for attempt := 0; ; attempt++ {
		s.hasSavepoint = false
		result, err := run(ctx, s)
		again := errors.Is(err, ErrRowsMoved) && attempt < maxRematches
		if !s.hasSavepoint || err != nil && !again {
			return result, err
		}
		if again {
			_, err = s.session.Exec(ctx, "ROLLBACK TO SAVEPOINT qiao_rematch")
		}
		if err == nil && s.caps.ErrorAborts { // elsewhere the next one replaces it
			_, err = s.session.Exec(ctx, "RELEASE SAVEPOINT qiao_rematch")
		}
		if err != nil || !again {
			return result, err
		}
		j.entries, j.size, j.recent, s.written, s.changed = j.entries[:entries], size, recent, written, false
	}
}

// isConditional reports whether a WHERE that names rows by their keys seems to ask more of them.
func (s *step) isConditional() bool {
	return s.Statement.Conjuncts > len(s.Targets[0].Table.PrimaryKey)
}
