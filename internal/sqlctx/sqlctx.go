// Package sqlctx has the context values that tell a data source how to treat a statement. Packages that only run
// statements can set them without linking the data source.
package sqlctx

import "context"

type (
	globalLocksKey struct{}
	bookkeepingKey struct{}
	dirtyKey       struct{}
)

// WithGlobalLocks overrides datasource.Config.GlobalLocks.
func WithGlobalLocks(ctx context.Context, respect bool) context.Context {
	return context.WithValue(ctx, globalLocksKey{}, respect)
}

// GlobalLocks returns the value of WithGlobalLocks, and whether there is one.
func GlobalLocks(ctx context.Context) (respect, set bool) {
	respect, set = ctx.Value(globalLocksKey{}).(bool)
	return respect, set
}

// AllowDirty exempts queries from datasource.LockReads.
func AllowDirty(ctx context.Context) context.Context { return context.WithValue(ctx, dirtyKey{}, true) }

// AllowsDirty reports whether ctx has the mark of AllowDirty.
func AllowsDirty(ctx context.Context) bool { return ctx.Value(dirtyKey{}) != nil }

// Bookkeeping marks statements on Qiao's own tables, which strict mode and LockReads let pass. Never pass the result to
// the application's code. Unlike datasource.AllowLocal, it does not extend from BeginTx to the transaction's statements.
func Bookkeeping(ctx context.Context) context.Context {
	return context.WithValue(ctx, bookkeepingKey{}, true)
}

// IsBookkeeping reports whether ctx has the mark of Bookkeeping.
func IsBookkeeping(ctx context.Context) bool { return ctx.Value(bookkeepingKey{}) != nil }
