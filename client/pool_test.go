package client

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

// The reconnect backoff grows to several seconds. It is shortened as soon as a request waits for a node, but never to
// zero.
func TestWhoWaitsForANodeHasItConnected(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const manyFailures = 20
		c := &Client{pool: newPool()}
		rest := func() time.Duration {
			began := time.Now()
			require.True(t, c.awaitReconnect(t.Context(), manyFailures))
			return time.Since(began)
		}
		require.GreaterOrEqual(t, rest(), maxBackoff/2)

		ctx, giveUp := context.WithCancel(t.Context())
		waits := func() {
			_, err := c.pool.pick(ctx, criteria{})
			require.ErrorIs(t, err, context.Canceled)
		}
		time.AfterFunc(initialBackoff, waits)
		pause := rest()
		require.Less(t, pause, maxBackoff/2)
		require.GreaterOrEqual(t, pause, 4*initialBackoff)
		pause = rest()
		require.Less(t, pause, maxBackoff/2, "the request still waits")
		require.GreaterOrEqual(t, pause, 4*initialBackoff)

		giveUp()
		synctest.Wait()
		require.GreaterOrEqual(t, rest(), maxBackoff/2)
	})
}
