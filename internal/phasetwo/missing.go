package phasetwo

import (
	"context"
	"sync/atomic"
)

type missingKey struct{}

// Missing is a context that records whether [MarkMissing] was called on it. The
// client passes it to a resource's Commit in phase two. Through it, the resource can
// report that its database has lost the branch's work, and the client passes that on
// to the coordinator. The resource cannot return an error instead, because the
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

// MarkMissing reports to the client that the database does not have the branch, although this process saw its phase one
// succeed and has not tried to finish it before.
func MarkMissing(ctx context.Context) {
	if m, ok := ctx.Value(missingKey{}).(*Missing); ok {
		m.marked.Store(true)
	}
}
