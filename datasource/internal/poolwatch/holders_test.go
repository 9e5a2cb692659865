package poolwatch

import (
	"context"
	"crypto/rand"
	"database/sql"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/internal/connwait"
	"github.com/qiao-tx/qiao/protocol/xid"
)

func TestOnlyHoldersInLimitedPoolsAreObserved(t *testing.T) {
	for name, c := range map[string]struct {
		opened, holds, observed bool
		maxOpenConns, maxConns  int
	}{
		"no limit":           {opened: true, holds: true},
		"MaxConns":           {opened: true, holds: true, maxConns: 1},
		"no rows":            {opened: true, maxOpenConns: 1},
		"SetMaxOpenConns":    {opened: true, holds: true, maxOpenConns: 1, observed: true},
		"Wrap":               {holds: true, observed: true},
		"Wrap with MaxConns": {holds: true, maxConns: 1},
	} {
		w := New(t.Context())
		x := rand.Text()
		synctest.Test(t, func(t *testing.T) {
			ctx, cancel := context.WithCancel(t.Context())
			ctx = xid.NewContext(ctx, x)
			db := sql.OpenDB(stubConn{})
			defer db.Close()
			db.SetMaxOpenConns(c.maxOpenConns)
			w.MaxConns = c.maxConns
			if c.opened {
				w.DB.Store(db)
			}
			if c.holds {
				w.Hold(x, "stock:1")
			}

			db.SetMaxOpenConns(1)
			only, err := db.Conn(t.Context())
			require.NoError(t, err)
			defer only.Close()
			defer cancel()
			go func() { _, _ = db.Conn(ctx) }()
			synctest.Wait()
			require.Equal(t, c.observed, slices.Contains(connwait.Queued(0), x), name)
		})
	}
}

// HoldsContended runs for every write while any row of the data source is contended.
func TestHoldsContended(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := new(Watch)
		w.Hold("hot", "orders:7;stock:1,2")
		w.Hold("cold", "stock:3")
		waiter := &Waiter{Keys: "stock:2"}
		w.Enter(waiter)
		w.Leave(waiter, nil)
		require.True(t, w.HoldsContended("hot"))
		require.False(t, w.HoldsContended("cold"))
		require.Zero(t, testing.AllocsPerRun(100, func() { w.HoldsContended("cold") }))
		time.Sleep(busyMemory)
		require.False(t, w.HoldsContended("hot"))
	})
}
