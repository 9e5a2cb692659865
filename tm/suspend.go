package tm

import (
	"cmp"
	"context"

	"github.com/qiao-tx/qiao/internal/inflight"
	"github.com/qiao-tx/qiao/internal/sqlctx"
	"github.com/qiao-tx/qiao/protocol/xid"
)

// Suspended is a global transaction that can be resumed later.
type Suspended struct {
	xid, branchType string
	enclosing       xid.Enclosure
	tx              *Tx
	scope           *inflight.Scope // tracks the work of the function or request handler that was suspended
	// settlingXID is set if the context had no transaction, but was doing work on behalf of one, such as a TCC confirm. It
	// holds the XID of that transaction. See xid.Settling.
	settlingXID string
	fencedTry   bool // see xid.InFencedTry
}

// Suspend returns a context for work outside of the transaction that ctx carries, and a handle with which to resume the
// transaction. The returned context still ends when ctx ends, which includes the transaction's timeout.
//
// Most programs do not need Suspend. The context that was passed to Run is already outside of the transaction, and the
// context inside it stays usable.
func Suspend(ctx context.Context) (outside context.Context, s Suspended) {
	if xid.FromContext(ctx) == "" {
		// Mark the context as deliberately outside of a transaction, so that a strict data source accepts its writes.
		owner := xid.Owner(ctx)
		return xid.Settling(xid.NewContext(sqlctx.WithoutAction(ctx), ""), owner), Suspended{settlingXID: owner, fencedTry: xid.InFencedTry(ctx)}
	}
	s = Suspended{
		xid:        xid.Active(ctx),
		branchType: xid.ActiveType(ctx),
		enclosing:  xid.Enclosing(ctx),
		tx:         txFromContext(ctx),
		scope:      inflight.ScopeOf(ctx),
		fencedTry:  xid.InFencedTry(ctx),
	}
	return xid.NewContext(ctx, ""), s
}

// XID returns the ID of the suspended transaction, or "" if the context carried none.
func (s Suspended) XID() string { return cmp.Or(s.enclosing.XID, s.xid) }

// Resume returns a context for more work inside the suspended transaction. It can be derived from any ctx, such as the
// context of a later request. If this process began the transaction, the context ends at the transaction's timeout, as
// with Tx.Bind. cancel releases the context's timer, and does not affect the transaction.
//
// If no transaction was suspended, the returned context carries none, even if ctx does.
func (s Suspended) Resume(ctx context.Context) (inside context.Context, cancel context.CancelFunc) {
	inside, cancel = s.rebind(ctx)
	if s.fencedTry {
		inside = xid.WithFencedTry(inside)
	}
	return inside, cancel
}

// rebind gives ctx the suspended transaction and its scope.
func (s Suspended) rebind(ctx context.Context) (inside context.Context, cancel context.CancelFunc) {
	switch {
	case s.xid == "":
		return xid.Settling(ctx, s.settlingXID), func() {}
	case s.tx != nil:
		inside, cancel = s.tx.Bind(ctx)
	default:
		inside = xid.NewContext(ctx, s.xid)
		cancel = func() {}
	}
	// Count the work as that of the suspended function or handler, unless ctx
	// already belongs to one. For example, a later request in the same transaction
	// keeps its own scope.
	if inflight.ScopeOf(inside) == nil {
		inside = s.scope.Bind(inside)
	}
	return xid.Within(xid.WithBranchType(inside, s.branchType), s.enclosing), cancel
}
