package sidepool

import (
	"context"
	"fmt"
	"time"

	"github.com/qiao-tx/qiao/internal/backoff"
)

// Poller retries an operation with backoff until it succeeds or a timeout expires.
type Poller struct {
	// For describes the awaited thing in error messages.
	For string
	// Wait is the overall timeout.
	Wait time.Duration
	// Interval is the first delay between attempts. The delay grows to ten times that value.
	Interval time.Duration
	// Retry reports whether to try again after an error.
	Retry func(error) bool
}

// Do calls attempt until it succeeds, returns an error that Retry rejects, or the
// time is up. It makes at least one attempt. left is the remaining time, for which
// the attempt itself may block. If less than one delay remains, left is zero, and
// that attempt is the last.
func (p Poller) Do(ctx context.Context, attempt func(left time.Duration) error) error {
	end := time.Now().Add(p.Wait)
	for n := 0; ; n++ {
		interval := backoff.Delay(n, p.Interval, 10*p.Interval)
		left := time.Until(end)
		if left < interval {
			left = 0
		}
		err := attempt(left)
		if err == nil || !p.Retry(err) {
			return err
		}
		if time.Until(end) < interval {
			return fmt.Errorf("waited %v for %s: %w", p.Wait, p.For, err)
		}
		select {
		case <-time.After(interval):
		case <-ctx.Done():
			return fmt.Errorf("waiting for %s: %w (last: %w)", p.For, ctx.Err(), err)
		}
	}
}
