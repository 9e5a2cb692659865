package naming

import (
	"context"
	"math/rand/v2"
	"time"

	"github.com/qiao-tx/qiao/internal/backoff"
)

// RequestWait bounds one request to a registry or a configuration centre, with the connection if there is none.
const RequestWait = 3 * time.Second

const (
	firstPause = 100 * time.Millisecond
	lastPause  = 5 * time.Second
)

// Keep is the loop of an Announcer. It calls list again and again until ctx ends, with growing
// pauses while that does not succeed. list puts the node on the list, calls listed, and returns when
// the node is not listed any more, with the reason. state hears of each change, as Announce says.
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

// Pause waits before attempt number n (from 0) to reach a registry, each time about twice as long and
// random, so that nodes and clients do not come back in step; or until ctx ends.
func Pause(ctx context.Context, n int) {
	d := backoff.Delay(n, firstPause, lastPause)
	timer := time.NewTimer(d/2 + rand.N(d))
	defer timer.Stop()
	select {
	case <-timer.C:
	case <-ctx.Done():
	}
}
