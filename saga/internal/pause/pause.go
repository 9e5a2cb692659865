// Package pause lets the saga simulator suspend an engine's polling loops, so that months of virtual time can pass
// without millions of polls. The simulator installs a hook with [With], and each loop calls [Point].
package pause

import (
	"context"
	"time"
)

type hookKey struct{}

// With returns a context in which Point calls hook.
func With(ctx context.Context, hook func(interval time.Duration)) context.Context {
	return context.WithValue(ctx, hookKey{}, hook)
}

// Point calls the hook that With has put into ctx, and does nothing if there is none. A polling loop calls Point before
// each round, with the loop's interval.
func Point(ctx context.Context, interval time.Duration) {
	if hook, ok := ctx.Value(hookKey{}).(func(time.Duration)); ok {
		hook(interval)
	}
}
