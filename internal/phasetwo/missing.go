package phasetwo

import (
	"context"
	"sync/atomic"
)

type missingKey struct{}

// WatchMissing returns a context for a resource's Commit, and the flag that MarkMissing sets. An error would not do,
// because the commit must count as done.
func WatchMissing(ctx context.Context) (context.Context, *atomic.Bool) {
	watched := &missingContext{Context: ctx}
	return watched, &watched.missing
}

type missingContext struct {
	context.Context
	missing atomic.Bool
}

func (c *missingContext) Value(key any) any {
	if key == (missingKey{}) {
		return &c.missing
	}
	return c.Context.Value(key)
}

// MarkMissing says that the database lacks the branch, although this process saw its phase one succeed and has not
// tried to finish it before.
func MarkMissing(ctx context.Context) {
	if missing, ok := ctx.Value(missingKey{}).(*atomic.Bool); ok {
		missing.Store(true)
	}
}
