// Package sharecheck lets a fence validate the argument that phase one passes to action.Share. A sharded fence uses it
// to refuse an argument with a different shard key, which would send phase two to the wrong shard. The fence attaches
// its check to the context with [With], and action.Share runs it with [Check].
package sharecheck

import "context"

type key struct{ branchID int64 }

// With returns a context that carries check as the validator of the arguments that are shared for the given branch.
func With(ctx context.Context, branchID int64, check func(arg any) error) context.Context {
	return context.WithValue(ctx, key{branchID}, check)
}

// Check runs the branch's validator on arg and returns its error. It returns nil if ctx has no validator for the
// branch.
func Check(ctx context.Context, branchID int64, arg any) error {
	if check, ok := ctx.Value(key{branchID}).(func(any) error); ok {
		return check(arg)
	}
	return nil
}
