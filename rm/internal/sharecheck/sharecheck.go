// Package sharecheck lets package fence validate a new argument that a TCC try
// passes to action.Share, which replaces the argument of the confirm and the cancel.
//
// A fence records each try in a table, where the confirm or cancel looks for it. In
// a sharded database, the argument determines the shard of that record. So the fence
// must refuse an argument with a different shard key, which would send phase two to
// the wrong shard. The fence attaches its check to the context with [With], and
// action.Share runs it with [Check].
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
