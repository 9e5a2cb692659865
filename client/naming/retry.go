package naming

import (
	"context"
	"math/rand/v2"
	"time"

	"github.com/qiao-tx/qiao/internal/backoff"
	"github.com/qiao-tx/qiao/internal/sleep"
)

// RequestWait is the timeout of one request to a registry or a configuration centre. It includes the time to connect.
const RequestWait = 3 * time.Second

// The initial and the maximum backoff of Pause, before jitter.
const (
	minBackoff = 100 * time.Millisecond
	maxBackoff = 5 * time.Second
)

// Keep is the retry loop with which an Announcer keeps a node registered. It calls list repeatedly until ctx ends, with
// backoff after each failure.
//
// list must register the node, call listed, and then maintain the registration. It returns an error when the
// registration fails or is lost. Keep calls state whenever the result changes, as [Announcer] specifies.
func Keep(ctx context.Context, state func(error), list func(ctx context.Context, listed func()) error) {
	// lastReported is the text of the last error passed to state, or "" after nil. The initial value ensures that the
	// first result is reported.
	lastReported := "never"
	report := func(err error) {
		text := ""
		if err != nil {
			text = err.Error()
		}
		if text != lastReported {
			lastReported = text
			state(err)
		}
	}
	for attempt := 0; ctx.Err() == nil; attempt++ {
		err := list(ctx, func() {
			attempt = 0
			report(nil)
		})
		if ctx.Err() == nil {
			report(err)
			Pause(ctx, attempt)
		}
	}
}

// Pause sleeps before the next attempt to reach a registry, and returns early if ctx ends. n counts the attempts from
// 0. The delay doubles with each attempt, from about 100 ms to about 5 s. It has jitter so that nodes and clients do
// not all retry at the same moment.
func Pause(ctx context.Context, n int) {
	d := backoff.Delay(n, minBackoff, maxBackoff)
	_ = sleep.For(ctx, d/2+rand.N(d))
}

// Renew calls renew after each interval, until it fails or ctx ends.
func Renew(ctx context.Context, interval time.Duration, renew func(context.Context) error) error {
	tick := time.NewTicker(interval)
	defer tick.Stop()
	for {
		select {
		case <-tick.C:
			if err := renew(ctx); err != nil {
				return err
			}
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}
