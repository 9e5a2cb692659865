package servertest_test

import (
	"context"
	"errors"
	"log/slog"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/client"
	"github.com/qiao-tx/qiao/rm/tcc"
	"github.com/qiao-tx/qiao/server/servertest"
	"github.com/qiao-tx/qiao/tm"
)

func TestAHealthyReplicaConfirmsForOneThatFails(t *testing.T) {
	address := servertest.Start(t)
	replica := func(outcome error) (*client.Client, *tcc.Handle[int], *atomic.Int64) {
		c, err := client.Open(t.Context(), client.Config{Addresses: []string{address}, ApplicationID: "shop", Logger: slog.New(slog.DiscardHandler)})
		require.NoError(t, err)
		t.Cleanup(func() { require.NoError(t, c.Close(context.Background())) })
		confirms := new(atomic.Int64)
		nothing := func(context.Context, int) error { return nil }
		action, err := tcc.Register(t.Context(), c.RM(), tcc.Action[int]{Name: "reserve", Try: nothing, Cancel: nothing,
			Confirm: func(context.Context, int) error {
				confirms.Add(1)
				return outcome
			}})
		require.NoError(t, err)
		return c, action, confirms
	}
	broken, reserve, failed := replica(errors.New("this replica has lost its database"))
	_, _, confirmed := replica(nil)
	for range 7 {
		require.NoError(t, broken.TM().Run(t.Context(), tm.Options{Name: "order"}, func(ctx context.Context) error { return reserve.Try(ctx, 1) }))
	}
	require.Eventually(t, func() bool { return confirmed.Load() == 7 }, time.Minute, time.Millisecond)
	require.EqualValues(t, 2, failed.Load())
}
