package exec

import (
	"context"
	"fmt"

	"github.com/qiao-tx/qiao/datasource/wrap"
	"github.com/qiao-tx/qiao/internal/inflight"
	"github.com/qiao-tx/qiao/internal/sqlctx"
	"github.com/qiao-tx/qiao/protocol/xid"
)

// A scope says how AT treats a statement. With an XID, the statement belongs to that
// global transaction. In a locks-only scope, it is outside of global transactions
// but must respect their locks. Both are "protected". An unprotected statement goes
// straight to the driver.

// scope returns the scope that ctx selects: its global transaction if it has one, a locks-only scope if global locks
// must be respected, and otherwise the unprotected zero Scope.
func (s *Source) scope(ctx context.Context) Scope {
	if x := wrap.XID(ctx); x != "" {
		global := Scope{XID: x, Caller: inflight.ScopeOf(ctx), Timeout: inflight.CallerTimeoutOf(ctx)}
		if xid.BranchType(ctx) == xid.TypeSaga && !global.Repeatable() && s.detectsDeadlocks() {
			global.LongWait = s.SagaWait
		}
		return global
	}
	respect, set := sqlctx.GlobalLocks(ctx)
	if respect || (!set && s.GlobalLocks) { // the context overrides the data source's setting
		return Scope{LocksOnly: true, Timeout: inflight.CallerTimeoutOf(ctx)}
	}
	if set || sqlctx.IsBookkeeping(ctx) {
		return Scope{}
	}
	if xid.Owner(ctx) == "" && !sqlctx.IsCallback(ctx) {
		return Scope{}
	}
	callback := Scope{LocksOnly: true, Tolerant: true, Timeout: inflight.CallerTimeoutOf(ctx)}
	if sqlctx.IsCompensation(ctx) {
		callback.LongWait = s.SagaWait
	}
	return callback
}

// detectsDeadlocks reports whether the coordinator has a lock queue, in which a long wait is safe.
func (s *Source) detectsDeadlocks() bool {
	queues, _ := s.Optional.Reservations()
	return queues
}

// Protects reports whether work that begins with ctx must go through the executor, because it belongs to a global
// transaction or must respect global locks. It is false in a tolerant scope, where work may bypass the executor.
func (s *Source) Protects(ctx context.Context) bool {
	scope := s.scope(ctx)
	return scope.Protected() && !scope.Tolerant
}

// scope returns the scope for a statement with the context ctx. An open local transaction determines the scope, and it
// is an error if ctx contradicts it. The exception is that ctx may turn off global locks for one statement of a
// locks-only transaction.
func (c *Conn) scope(ctx context.Context) (Scope, error) {
	if c.tx == nil {
		return c.source.scope(ctx), nil
	}
	// Only the error is needed. Global returns wrap.ErrMismatch if ctx carries an
	// XID other than that of the local transaction.
	if _, err := wrap.Global(ctx, true /* inLocalTx */, c.tx.state.Scope().XID); err != nil && c.tx.guestOf(ctx) == nil {
		return Scope{}, err
	}
	switch respect, set := sqlctx.GlobalLocks(ctx); {
	case c.tx.state.Scope().LocksOnly && set && !respect:
		return Scope{}, nil
	case !c.tx.state.Scope().Protected() && respect:
		return Scope{}, fmt.Errorf("%w: it was begun without WithGlobalLocks; pass the context to BeginTx too", wrap.ErrMismatch)
	}
	return c.tx.state.Scope(), nil
}

// scopeForText returns the scope for one SQL text. It differs from scope in three ways.
//
// First, a local transaction that has run nothing yet may still join the scope of ctx.
//
// Second, DDL is left unprotected in a locks-only scope, because a migration outside
// of a global transaction needs no protection. The exception is DDL that would
// implicitly commit an open local transaction, as on MySQL. It stays protected,
// because that commit would skip the check of the transaction's global locks.
//
// Third, a tolerant scope is returned as it is, for Enter to narrow down.
func (c *Conn) scopeForText(ctx context.Context, query string) (Scope, error) {
	respect, _ := sqlctx.GlobalLocks(ctx)
	if c.tx != nil && c.tx.joinable && (wrap.XID(ctx) != "" || respect || c.source.scope(ctx).Callback()) {
		if err := c.tx.join(ctx); err != nil {
			return Scope{}, err
		}
	}

	scope, err := c.scope(ctx)
	// After an error, scope is the zero value, so this block is skipped. IsPlain
	// cheaply recognizes a single SELECT, INSERT, UPDATE or DELETE, which spares
	// most texts the slower IsDDL.
	if scope.LocksOnly && !scope.Tolerant && !IsPlain(c.dialect.ID(), query) {
		ddlWouldCommit := c.tx != nil && !c.caps.TransactionalDDL
		if !ddlWouldCommit && c.session.IsDDL(query) {
			return Scope{}, nil
		}
	}
	return scope, err
}
