// Package sleep provides a time.Sleep that a context can cancel.
package sleep

import (
	"context"
	"time"
)

// For waits for the duration d. If ctx ends first, For returns the context's error.
func For(ctx context.Context, d time.Duration) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	if d <= 0 {
		return nil
	}
	select {
	case <-time.After(d):
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}
