package exec

import (
	"context"
	"fmt"
	"slices"

	"github.com/qiao-tx/qiao/datasource/wrap"
	"github.com/qiao-tx/qiao/internal/inflight"
	"github.com/qiao-tx/qiao/protocol/xid"
)

// A saga's step or a try may begin a local transaction, and then use it inside Run. Such a Run is a guest of the transaction. The
// transaction usually outlasts the Run, so it cannot be its branch. Instead, it refuses to commit if a guest has written
// to it and then rolled back.

var errGuestRolledBack = fmt.Errorf("%w: a Run has failed after it wrote in this local transaction; "+
	"begin it inside Run to undo only the writes of Run", wrap.ErrMustRollBack)

// guestOf returns the scope of the Run that ctx belongs to, if that Run is a guest of t. Otherwise it returns nil.
func (t *Tx) guestOf(ctx context.Context) *inflight.Scope {
	if t.state.Scope().XID != "" || xid.Enclosing(ctx).XID == "" {
		return nil
	}
	if run := inflight.ScopeOf(ctx); run.IsInitiator() && !run.Repeatable() { // The queries of a guest are not checked.
		return run
	}
	return nil
}

// noteGuest must be called before each text that runs in t.
func (t *Tx) noteGuest(ctx context.Context, query string) {
	if run := t.guestOf(ctx); run != nil && !slices.Contains(t.guests, run) && t.conn.mayWrite(query) {
		t.guests = append(t.guests, run)
	}
}

// checkGuests must be called before t commits. A guest that is still running cannot undo its writes afterwards.
func (t *Tx) checkGuests() error {
	for _, run := range t.guests {
		if run.RolledBack() {
			return errGuestRolledBack
		}
		run.MarkIrreversible()
	}
	return nil
}
