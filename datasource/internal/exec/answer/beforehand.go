package answer

import (
	"context"

	"github.com/qiao-tx/qiao/datasource/image"
	"github.com/qiao-tx/qiao/datasource/internal/exec/strategy"
	"github.com/qiao-tx/qiao/datasource/internal/plan"
	"github.com/qiao-tx/qiao/datasource/internal/rowread"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
)

// AwaitUnmatched is AwaitExpectedMiss for the targets of a statement, of whose rows Peek has found matching.
func (a *Checker) AwaitUnmatched(ctx context.Context, s *strategy.Step, matching *image.Locks) (waited bool) {
	found, _ := matching.Size()
	for _, t := range s.Targets {
		if s.Session.Caps.ScanLocks && s.Statement.Kind != sqlparse.Insert && s.PeekQuery(t, rowread.KeyColumns(t.Table)).SQL != "" {
			waited = a.AwaitExpectedMiss(ctx, s, t, found) || waited
		}
	}
	return waited
}

// AwaitExpectedMiss precedes a later statement in InnoDB, for which a read without locks has found some rows. It waits for
// the holders of the other named rows now, since the statement would lock them out of their rollback. It reports whether it did.
func (a *Checker) AwaitExpectedMiss(ctx context.Context, s *strategy.Step, t plan.Target, found int) (waited bool) {
	expected := unchangedIn(s, t, found)
	if len(expected) == 0 || s.Session.Source.Side.Suspended() {
		return false
	}
	w, err := a.askFor(ctx, expected[0], reader{a.tx, s, beforeStatement})
	if err != nil || w.holder() == nil { // the check after the statement reports what is left
		return false
	}
	limit := a.timeLeft(w.dependency)
	_ = w.await(ctx, limit, limit, false)
	return true
}
