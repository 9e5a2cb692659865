package poolwatch

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// beginLocal passes the gate of a pool of two connections, and returns how long that has taken.
func beginLocal(ctx context.Context, w *Watch, xid string) (time.Duration, error) {
	began := time.Now()
	err := w.BeginLocal(ctx, xid, 2, func() bool { return true })
	return time.Since(began), err
}

func TestTheLastConnectionIsReservedForAnAwaitedHolder(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := new(Watch)
		w.Hold("awaited", "stock:1")
		w.Hold("bystander", "stock:2")
		_, err := beginLocal(t.Context(), w, "waiter")
		require.NoError(t, err)
		waiter := &Waiter{XID: "waiter", Keys: "stock:1"}
		w.Enter(waiter)
		defer w.Leave(waiter, nil)

		impatient, cancel := context.WithTimeout(t.Context(), calmAfter/2)
		defer cancel()
		_, err = beginLocal(impatient, w, "bystander")
		require.ErrorIs(t, err, context.DeadlineExceeded)

		waited, err := beginLocal(t.Context(), w, "awaited")
		require.NoError(t, err)
		assert.Zero(t, waited)
		w.EndLocal()

		waited, err = beginLocal(t.Context(), w, "holder in another process")
		require.NoError(t, err)
		assert.InDelta(t, calmAfter/2, waited, float64(slowPoll), "the reserve ends by itself")
	})
}

func TestAFullPoolWithoutWaitersUsesAllConnections(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := new(Watch)
		_, err := beginLocal(t.Context(), w, "slow")
		require.NoError(t, err)
		var total time.Duration
		for range 100 {
			waited, err := beginLocal(t.Context(), w, "order")
			require.NoError(t, err)
			total += waited
			time.Sleep(time.Second)
			w.EndLocal()
		}
		assert.InDelta(t, firstReserve, total, float64(slowPoll))
	})
}
