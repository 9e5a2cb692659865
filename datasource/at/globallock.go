package at

import (
	"context"

	"github.com/qiao-tx/qiao/internal/sqlctx"
)

// WithGlobalLocks returns a context whose work outside of a global transaction respects the global locks, as Java's
// @GlobalLock does.
func WithGlobalLocks(ctx context.Context) context.Context { return sqlctx.WithGlobalLocks(ctx, true) }

// WithoutGlobalLocks returns a context whose work outside of a global transaction ignores the global locks, whatever
// Config.GlobalLocks says.
func WithoutGlobalLocks(ctx context.Context) context.Context {
	return sqlctx.WithGlobalLocks(ctx, false)
}
