package tm

import (
	"context"

	"github.com/qiao-tx/qiao/internal/inflight"
	"github.com/qiao-tx/qiao/protocol/xid"
)

// Suspended is a global transaction that can be resumed later.
type Suspended struct {
	xid, branchType string
	tx              *Tx
	scope           *inflight.Scope
	// settles is the transaction for which the work was done outside of any: see xid.Settling.
	settles string
}

// Suspend returns a context for work outside of the transaction that ctx
// carries, and the transaction. Most programs need neither: the context from
// before Run is outside of the transaction, and the one inside stays usable.
// outside still ends when ctx does, with the transaction's time-out too.
func Suspend(ctx context.Context) (outside context.Context, s Suspended) {
	if xid.FromContext(ctx) == "" {
		// Mark the context as outside on purpose, so that a strict data source accepts its writes.
		owner := xid.Owner(ctx)
		return xid.Settling(ctx, owner), Suspended{settles: owner}
	}
	return xid.NewContext(ctx, ""), Suspended{xid: xid.FromContext(ctx), branchType: xid.BranchType(ctx), tx: launcher(ctx), scope: inflight.ScopeOf(ctx)}
}

// XID returns the transaction's identity; "" when there was none.
func (s Suspended) XID() string { return s.xid }

// Resume returns a context for work inside the transaction again, on top of any
// ctx: that of a later request, say. Where this process began the transaction,
// the context ends with its time-out, as Tx.Bind's does. cancel releases its
// timer and does not touch the transaction. Resuming nothing hides what ctx
// carries.
func (s Suspended) Resume(ctx context.Context) (inside context.Context, cancel context.CancelFunc) {
	switch {
	case s.xid == "":
		return xid.Settling(ctx, s.settles), func() {}
	case s.tx != nil:
		inside, cancel = s.tx.Bind(ctx)
	default:
		inside, cancel = xid.NewContext(ctx, s.xid), func() {}
	}
	if inflight.ScopeOf(inside) == nil { // a later request in the same transaction has its own
		inside = s.scope.Bind(inside)
	}
	return xid.WithBranchType(inside, s.branchType), cancel
}
