package exec

import (
	"context"
	"fmt"
	"slices"

	"github.com/qiao-tx/qiao/datasource/sqlparse"
	"github.com/qiao-tx/qiao/datasource/wrap"
	"github.com/qiao-tx/qiao/internal/inflight"
	"github.com/qiao-tx/qiao/internal/sqlctx"
)

// Scope says how work is protected. The zero value stands for work that goes to the driver as it is.
type Scope struct {
	// XID is the global transaction whose rollback undoes the work.
	XID string
	// Caller is the function or handler whose receipt covers the work. It may be nil.
	Caller *inflight.Scope
	// LocksOnly marks work outside of global transactions that respects their locks. It takes images too, but makes no
	// branch: before it commits, it asks whether its rows are free. No branch can register them in between, because it
	// would have to change them first.
	LocksOnly bool
}

// Protected reports whether statements must go through Conn.Execute.
func (s Scope) Protected() bool { return s != Scope{} }

func (s *Source) scope(ctx context.Context) Scope {
	if x := wrap.XID(ctx); x != "" {
		return Scope{XID: x, Caller: inflight.ScopeOf(ctx)}
	}
	respect, set := sqlctx.GlobalLocks(ctx)
	return Scope{LocksOnly: respect || !set && s.GlobalLocks}
}

// Protects reports whether work that begins with ctx is protected.
func (s *Source) Protects(ctx context.Context) bool { return s.scope(ctx).Protected() }

// scope lets the open local transaction decide, unless ctx contradicts it.
func (c *Conn) scope(ctx context.Context) (Scope, error) {
	if c.tx == nil {
		return c.source.scope(ctx), nil
	}
	if _, err := wrap.Global(ctx, true, c.tx.scope.XID); err != nil {
		return Scope{}, err
	}
	switch respect, set := sqlctx.GlobalLocks(ctx); {
	case c.tx.scope.LocksOnly && set && !respect:
		return Scope{}, nil
	case !c.tx.scope.Protected() && respect:
		return Scope{}, fmt.Errorf("%w: it was begun without WithGlobalLocks; pass the context to BeginTx too", wrap.ErrMismatch)
	}
	return c.tx.scope, nil
}

// scopeOf is scope for one text. A migration outside of a global transaction needs no protection.
func (c *Conn) scopeOf(ctx context.Context, query string) (Scope, error) {
	if respect, _ := sqlctx.GlobalLocks(ctx); c.tx != nil && c.tx.joinable && (wrap.XID(ctx) != "" || respect) {
		if err := c.tx.join(ctx); err != nil {
			return Scope{}, err
		}
	}
	scope, err := c.scope(ctx)
	if scope.LocksOnly && !IsPlain(c.dialect.ID(), query) && (c.tx == nil || c.caps.TransactionalDDL) && c.isDDL(query) {
		return Scope{}, nil
	}
	return scope, err
}

var ddlVerbs = []string{"CREATE", "ALTER", "DROP", "RENAME", "COMMENT", "GRANT", "REVOKE", "ANALYZE", "VACUUM", "REINDEX", "OPTIMIZE"}

// isDDL reports whether all statements of a text change the schema, and none single rows.
func (c *Conn) isDDL(query string) bool {
	verbs, err := sqlparse.Verbs(c.dialect.ID(), query)
	return err == nil && len(verbs) > 0 && !slices.ContainsFunc(verbs, func(verb string) bool {
		return !slices.Contains(ddlVerbs, sqlparse.Verb(c.dialect.ID(), verb))
	})
}
