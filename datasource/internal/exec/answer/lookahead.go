package answer

import (
	"context"
	"time"

	"github.com/qiao-tx/qiao/datasource/internal/exec/strategy"
	"github.com/qiao-tx/qiao/datasource/internal/plan"
)

// maxLooks limits how often LookAhead reads a statement's rows while their values keep being rolled back.
const maxLooks = 8

// LookAhead waits for the holders of rows that a statement identifies by key but is
// not expected to match. A holder is a global transaction that has a row's global
// lock. For example, UPDATE stock SET n = n - 1 WHERE id = 7 AND n > 0 does not
// match row 7 while a holder has set n to 0.
//
// Call it before a statement that will queue for its rows while its transaction
// holds the database locks of earlier statements. The callback look reads the rows
// that the statement would match, without locks, and returns their number.
//
// The statement reserves only the matching rows. But it may lock the unmatched ones in the database too, and so block
// their holders' rollbacks. InnoDB locks every row that a statement examines and rejects, and PostgreSQL locks a row
// that the statement had to wait for. So LookAhead first waits for these holders, and then calls look again.
func (a *Checker) LookAhead(ctx context.Context, s *strategy.Step, targets []plan.Target, look func() (found int, _ error)) error {
	for n := 1; ; n++ {
		lookedAt := time.Now()
		found, err := look()
		if err != nil {
			return err
		}
		if n == maxLooks {
			return nil
		}

		var lookAgain bool
		for _, t := range targets {
			w, err := a.awaitUnmatched(ctx, s, t, found)
			if err != nil && a.conn.Caps.ErrorAborts {
				// The error may have aborted the transaction. Other databases read on a side connection, so there the
				// error is ignored.
				return err
			}
			if w != nil {
				// Look again if the rows may have been rolled back since this look,
				// or after the first wait.
				rolledBack := !w.cleanSince.IsZero() && !w.isCleanSince(lookedAt)
				waitedAtFirstLook := w.waited && n == 1
				lookAgain = lookAgain || rolledBack || waitedAtFirstLook
			}
		}
		if !lookAgain {
			return nil
		}
	}
}

// awaitUnmatched waits for the holders of the rows of t that the statement is expected to miss. It returns a nil
// decisionWait if looking again would not help. The check after the statement reports any remaining conflict.
func (a *Checker) awaitUnmatched(ctx context.Context, s *strategy.Step, t plan.Target, found int) (*decisionWait, error) {
	expected := unchangedRowDependencies(s, t, found)
	if len(expected) == 0 {
		return nil, nil
	}
	// On InnoDB, the reads below need a side connection (one of AT's own), and none
	// is available at present.
	if a.conn.Caps.ScanLocks && a.conn.Source.Side.Suspended() {
		return nil, nil
	}
	if a.conn.Caps.ErrorAborts {
		// Send deferred schema checks first. Otherwise their failure would be mistaken for an error of the queries
		// below.
		if err := a.conn.Flush(ctx); err != nil {
			return nil, err
		}
		if a.conn.UsesSnapshot(ctx) { // Another look would see the same snapshot.
			return nil, nil
		}
	}

	w, err := a.askCoordinator(ctx, expected[0], reader{a.tx, s, beforeStatement})
	if err != nil {
		return nil, err
	}
	if w.holder() != nil {
		limit := a.timeLeft(w.dependency)
		if err := w.await(ctx, limit, limit, false /* idle */); err != nil {
			return nil, err
		}
	}
	if w.obstacle != nil {
		return nil, nil
	}
	return w, nil
}
