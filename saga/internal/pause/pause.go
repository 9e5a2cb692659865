// Package pause lets the simulator hold an engine's polls, so that months can pass without millions of rounds.
package pause

import (
	"context"
	"time"
)

type key struct{}

// With returns a context in which Point calls hold.
func With(ctx context.Context, hold func(interval time.Duration)) context.Context {
	return context.WithValue(ctx, key{}, hold)
}

// Point comes before each round of a poll. It does nothing unless the context is from With.
func Point(ctx context.Context, interval time.Duration) {
	if hold, ok := ctx.Value(key{}).(func(time.Duration)); ok {
		hold(interval)
	}
}
