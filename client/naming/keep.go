package naming

import (
	"context"
	"math/rand/v2"
	"time"

	"github.com/qiao-tx/qiao/internal/backoff"
	"github.com/qiao-tx/qiao/internal/sleep"
)

// RequestWait bounds one request to a registry or a configuration centre, with the connection if there is none.
const RequestWait = 3 * time.Second

const (
	firstPause = 100 * time.Millisecond
	lastPause  = 5 * time.Second
)

// Keep is the retry loop of an Announcer. It calls list until ctx ends, and backs off after failures. list registers
// the node, calls listed, and returns the reason when the registration is lost. state is called for each change, as
// Announce specifies.
func Keep(ctx context.Context, state func(error), list func(ctx context.Context, listed func()) error) {
	told := "never" // what state heard last
	tell := func(err error) {
		text := ""
		if err != nil {
			text = err.Error()
		}
		if text != told {
			told = text
			state(err)
		}
	}
	for attempt := 0; ctx.Err() == nil; attempt++ {
		err := list(ctx, func() {
			attempt = 0
			tell(nil)
		})
		if ctx.Err() == nil {
			tell(err)
			Pause(ctx, attempt)
		}
	}
}

// Pause backs off before attempt n (from 0) to reach a registry, or waits until ctx ends. The delay doubles, with
// jitter so that nodes and clients do not retry in step.
func Pause(ctx context.Context, n int) {
	d := backoff.Delay(n, firstPause, lastPause)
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
