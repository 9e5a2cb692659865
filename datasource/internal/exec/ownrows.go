package exec

import (
	"context"
	"fmt"

	"github.com/qiao-tx/qiao/datasource/internal/rollback"
)

// checkLocalChanges must be called before work outside of a global transaction commits its changes. It checks that the
// changed rows are free of global locks. An action may also change the rows of its own transaction, whose rollback must
// then expect those changes.
func (t *Tx) checkLocalChanges(ctx context.Context) error {
	c := t.conn
	owner := t.locks.ActsFor(ctx)
	// Another role (Path) may not see undo_log.
	mayAmend := owner != "" && t.state.Scope().Callback() && c.session.Path() == ""
	if mayAmend && t.locks.NobodyHoldsChanged(ctx) {
		return nil
	}
	if err := t.locks.AwaitChangedFree(ctx); err != nil {
		return fmt.Errorf("check the global locks before the local COMMIT: %w", err)
	}
	if !mayAmend {
		return nil
	}
	return rollback.Amend(ctx, c.source.UndoLog, &c.session, owner, t.journal.Changes())
}
