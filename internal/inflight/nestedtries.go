package inflight

import (
	"context"
	"sync"

	"github.com/qiao-tx/qiao/protocol/xid"
)

// NestedTries tracks the actions that a Run calls inside a try. The Run has a transaction of its own, but the actions
// join the try's, because they must not be confirmed before that transaction is decided.
type NestedTries struct {
	scope *Scope // of the try's transaction

	mu      sync.Mutex
	cancels []func(context.Context)
}

type nestedTriesKey struct{}

// NewNestedTries returns the tracker for a Run that is called with ctx.
func NewNestedTries(ctx context.Context) *NestedTries { return &NestedTries{scope: ScopeOf(ctx)} }

// Bind returns a context for the Run's function.
func (n *NestedTries) Bind(ctx context.Context) context.Context {
	return context.WithValue(ctx, nestedTriesKey{}, n)
}

// LeaveRun returns the context of the try that encloses the Run of ctx, and the Run's tracker. The tracker is nil if the
// Run is in a calling service.
func LeaveRun(ctx context.Context) (context.Context, *NestedTries) {
	n, _ := ctx.Value(nestedTriesKey{}).(*NestedTries)
	try := xid.Enclosing(ctx)
	ctx = xid.WithBranchType(xid.NewContext(ctx, try.XID), try.BranchType)
	if n != nil {
		ctx = n.scope.Bind(ctx)
	}
	return ctx, n
}

// Add records the function that makes a commit cancel an action.
func (n *NestedTries) Add(cancel func(context.Context)) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.cancels = append(n.cancels, cancel)
}

// Cancel calls the functions that were added since the last call, because the Run has rolled back.
func (n *NestedTries) Cancel(ctx context.Context) {
	n.mu.Lock()
	cancels := n.cancels
	n.cancels = nil
	n.mu.Unlock()
	for _, cancel := range cancels {
		cancel(ctx)
	}
}

// StartedNoAction records that the call has started no action, directly or through other calls.
func (c *Call) StartedNoAction() {
	s := c.scope
	if s == nil {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	c.record.StartedNoAction()
}

// MayHaveStartedActions reports whether another service may have started an action on the scope's behalf. The result is
// meaningful only in or below a Run in a try, because other calls do not record StartedNoAction.
func (s *Scope) MayHaveStartedActions() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	// A service that has forwarded the request's header may have actions of its own.
	return s.ledger.MayHaveStartedActions() || s.config.ForwardedPath != ""
}
