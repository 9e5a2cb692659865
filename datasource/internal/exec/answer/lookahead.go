package answer

import (
	"context"
	"time"

	"github.com/qiao-tx/qiao/datasource/internal/exec/strategy"
	"github.com/qiao-tx/qiao/datasource/internal/plan"
)

// maxLooks bounds how often a statement looks for its rows while their values keep being rolled back.
const maxLooks = 8

// LookAhead precedes a statement that queues with the locks of earlier ones. look reads the rows that it would match,
// without locks, and counts them. The statement gets no reservation for the other rows that it names, but may lock them
// out of their holders' rollbacks: InnoDB does so with each row that it misses, and PostgreSQL with one that it has waited
// for. So LookAhead waits for those holders, and looks again.
func (a *Checker) LookAhead(ctx context.Context, s *strategy.Step, targets []plan.Target, look func() (found int, _ error)) error {
	for n := 1; ; n++ {
		looked := time.Now()
		found, err := look()
		if err != nil || n == maxLooks {
			return err
		}
		var again bool
		for _, t := range targets {
			w, err := a.awaitUnmatched(ctx, s, t, found)
			if err != nil && a.conn.Caps.ErrorAborts { // elsewhere it has read on a side connection
				return err
			}
			if w != nil {
				rolledBack := !w.cleanSince.IsZero() && !w.proves(looked)
				again = again || rolledBack || w.waited && n == 1
			}
		}
		if !again {
			return nil
		}
	}
}

// awaitUnmatched returns nil if another look would be of no use. The check after the statement reports what is left.
func (a *Checker) awaitUnmatched(ctx context.Context, s *strategy.Step, t plan.Target, found int) (*decisionWait, error) {
	expected := unchangedIn(s, t, found)
	if len(expected) == 0 || a.conn.Caps.ScanLocks && a.conn.Source.Side.Suspended() {
		return nil, nil
	}
	if a.conn.Caps.ErrorAborts { // the queries below would take the verdict of a deferred schema check for their own error
		if err := a.conn.Flush(ctx); err != nil || a.conn.UsesSnapshot(ctx) {
			return nil, err
		}
	}
	w, err := a.askFor(ctx, expected[0], reader{a.tx, s, beforeStatement})
	if err == nil && w.holder() != nil {
		limit := a.timeLeft(w.dependency)
		err = w.await(ctx, limit, limit, false)
	}
	if err != nil || w.obstacle != nil {
		return nil, err
	}
	return w, nil
}
