// Package sqlctx defines the context values that control how a data source treats a statement. It is separate from
// package datasource so that packages which only run statements can set these values without linking the data source.
package sqlctx

import "context"

type (
	globalLocksKey  struct{}
	bookkeepingKey  struct{}
	callbackKey     struct{}
	compensationKey struct{}
	dirtyKey        struct{}
	ownBranchKey    struct{}
)

// WithGlobalLocks returns a context that overrides datasource.Config.GlobalLocks for
// the statements that run with it. That setting makes statements outside of global
// transactions respect global row locks.
func WithGlobalLocks(ctx context.Context, respect bool) context.Context {
	return context.WithValue(ctx, globalLocksKey{}, respect)
}

// GlobalLocks returns the value that WithGlobalLocks stored in ctx, and whether a value was stored.
func GlobalLocks(ctx context.Context) (respect, set bool) {
	respect, set = ctx.Value(globalLocksKey{}).(bool)
	return respect, set
}

// Callback returns a context for application code whose local writes strict mode accepts, such as a saga's step or
// a TCC function. These writes must respect global locks. The mark is needed where the context has no XID. It
// replaces the mark of WithAction.
func Callback(ctx context.Context) context.Context {
	return context.WithValue(WithoutAction(ctx), callbackKey{}, true)
}

// IsCallback reports whether ctx was marked by Callback.
func IsCallback(ctx context.Context) bool { return ctx.Value(callbackKey{}) != nil }

// Compensation returns a context for a saga's compensation. Its writes wait longer for global locks, because its failure
// stops the saga.
func Compensation(ctx context.Context) context.Context {
	return context.WithValue(ctx, compensationKey{}, true)
}

// IsCompensation reports whether ctx was marked by Compensation.
func IsCompensation(ctx context.Context) bool { return ctx.Value(compensationKey{}) != nil }

// AllowDirty returns a context whose queries may see values that a global
// transaction can still roll back. They are exempt from datasource.LockReads, which
// makes queries lock their rows.
func AllowDirty(ctx context.Context) context.Context { return context.WithValue(ctx, dirtyKey{}, true) }

// AllowsDirty reports whether ctx was marked by AllowDirty.
func AllowsDirty(ctx context.Context) bool { return ctx.Value(dirtyKey{}) != nil }

// InOwnBranch returns a context whose statements do not join the XA branch that their function shares. Each one
// registers a new branch, which the coordinator commits after the earlier ones.
func InOwnBranch(ctx context.Context) context.Context {
	return context.WithValue(ctx, ownBranchKey{}, true)
}

// NeedsOwnBranch reports whether ctx was marked by InOwnBranch.
func NeedsOwnBranch(ctx context.Context) bool { return ctx.Value(ownBranchKey{}) != nil }

// Bookkeeping returns a context for statements on Qiao's own tables. These
// statements are exempt from LockReads, and from strict mode, which refuses writes
// outside of global transactions. So never pass the returned context to the
// application's code.
//
// Each statement needs the mark in its context. Unlike with datasource.AllowLocal, marking the context of BeginTx does
// not cover the transaction's statements.
func Bookkeeping(ctx context.Context) context.Context {
	return context.WithValue(ctx, bookkeepingKey{}, true)
}

// IsBookkeeping reports whether ctx was marked by Bookkeeping.
func IsBookkeeping(ctx context.Context) bool { return ctx.Value(bookkeepingKey{}) != nil }
