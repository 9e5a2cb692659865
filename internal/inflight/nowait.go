package inflight

import (
	"context"
	"time"
)

// WithoutLockWait returns a context whose statements fail at once if they meet a global row lock. Use it only outside of
// global transactions, because it replaces the caller's time-out.
func WithoutLockWait(ctx context.Context) context.Context {
	now := time.Now()
	return context.WithValue(ctx, callerTimeoutKey{}, &CallerTimeout{waitEnd: now, deadline: now.Add(24 * time.Hour)})
}
