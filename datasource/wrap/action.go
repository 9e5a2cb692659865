package wrap

import (
	"context"

	"github.com/qiao-tx/qiao/internal/sqlctx"
	"github.com/qiao-tx/qiao/protocol/xid"
)

// ActionTx tells whether the writes of a local transaction belong to a TCC action or a compensable call, without the
// protection of a fence. The zero value stands for autocommit mode.
type ActionTx struct {
	// begunBy is the action that has begun the transaction itself, or nil.
	begunBy *sqlctx.Action
	// exempt is true if a fence has begun the transaction, or code that has explicitly left the action.
	exempt bool
}

// BeginActionTx describes a local transaction that begins with ctx.
func BeginActionTx(ctx context.Context) ActionTx {
	a := actionOf(ctx)
	return ActionTx{begunBy: a, exempt: a == nil && ctx.Value(xid.ContextKey) != nil}
}

// Unfenced returns the action that would write without a fence in a statement with the context ctx, or nil.
func (t ActionTx) Unfenced(ctx context.Context) *sqlctx.Action {
	if t.exempt || t.begunBy != nil {
		return t.begunBy
	}
	return actionOf(ctx)
}

// actionOf returns the action whose function runs with ctx. It returns nil inside a transaction that the function has begun,
// and if the function has suspended its own.
func actionOf(ctx context.Context) *sqlctx.Action {
	a := sqlctx.ActionOf(ctx)
	if a == nil || xid.Owner(ctx) != a.XID || XID(ctx) != "" || sqlctx.IsBookkeeping(ctx) {
		return nil
	}
	return a
}
