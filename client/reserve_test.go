package client_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/client"
	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/rpc"
	"github.com/qiao-tx/qiao/rm"
)

var reservation = rm.Reservation{XID: "h:1:2", ResourceID: "db", LockKey: "stock:7", Holder: "k", Wait: time.Second}

func TestSeatasCoordinatorGetsNoReservations(t *testing.T) {
	tc := startJavaTC(t)
	c := open(t, client.Config{}, tc).RM()
	require.ErrorIs(t, c.(rm.LockReserver).ReserveLocks(t.Context(), reservation), errors.ErrUnsupported)
	c.(rm.LockReserver).ReleaseLocks(t.Context(), reservation)
	require.NoError(t, c.CheckLocks(t.Context(), "h:1:2", protocol.TypeAT, "db", "stock:7"))
	require.Len(t, requests[*protocol.GlobalLockQuery](tc), 1)
}

func TestAWaitThatEndsWithItsContextNamesTheLock(t *testing.T) {
	for name, wait := range map[string]func(context.Context, rm.Coordinator) error{
		"reservation": func(ctx context.Context, c rm.Coordinator) error {
			return c.(rm.LockReserver).ReserveLocks(ctx, reservation)
		},
		"query": func(ctx context.Context, c rm.Coordinator) error {
			return c.(rm.LockAwaiter).AwaitLocks(ctx, "h:1:2", protocol.TypeAT, "db", "stock:7", time.Second)
		},
		"registration": func(ctx context.Context, c rm.Coordinator) error {
			_, err := c.RegisterBranch(ctx, rm.Registration{XID: "h:1:2", ResourceID: "db", LockKey: "stock:7", Wait: time.Second})
			return err
		},
	} {
		t.Run(name, func(t *testing.T) {
			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()
			tc := startTC(t)
			tc.on(func(r rpc.Request) (answer, bool) {
				waits := r.Head[protocol.HeadWait] != ""
				if waits {
					cancel()
				}
				return answer{}, waits
			})
			err := wait(ctx, open(t, client.Config{}, tc).RM())
			require.ErrorIs(t, err, context.Canceled)
			require.ErrorIs(t, err, rm.ErrLockConflict)
			require.ErrorContains(t, err, "stock:7 of db")
			require.NotContains(t, err.Error(), rm.ErrUnavailable.Error())
			require.Equal(t, name == "registration", errors.Is(err, rm.ErrUnavailable), "only a registration leaves doubt")
		})
	}
}
