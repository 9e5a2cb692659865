package phasetwo

import (
	"context"
	"sync/atomic"
)

type missingKey struct{}

// Missing is the context for a resource's Commit that notes a call of MarkMissing. An error would not do, because the
// commit must count as done.
type Missing struct {
	context.Context
	marked atomic.Bool
}

// Marked reports whether MarkMissing has been called.
func (m *Missing) Marked() bool { return m.marked.Load() }

func (m *Missing) Value(key any) any {
	if key == (missingKey{}) {
		return m
	}
	return m.Context.Value(key)
}

// MarkMissing says that the database lacks the branch, although this process saw its phase one succeed and has not
// tried to finish it before.
func MarkMissing(ctx context.Context) {
	if m, ok := ctx.Value(missingKey{}).(*Missing); ok {
		m.marked.Store(true)
	}
}
