// Package phasetwo passes information between a client and a resource through the context of a phase-two request, the
// coordinator's request to commit or roll back a branch. The client marks the context with [NewContext], and the
// resource reports back with [MarkMissing] and [Park].
package phasetwo

import "context"

type requestKey struct{}

// NewContext returns the context for handling a phase-two request.
func NewContext(ctx context.Context) context.Context {
	return context.WithValue(ctx, requestKey{}, true)
}

// In reports whether ctx belongs to a phase-two request.
func In(ctx context.Context) bool { return ctx.Value(requestKey{}) != nil }
