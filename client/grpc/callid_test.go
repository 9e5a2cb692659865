package grpc_test

import (
	"context"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	gogrpc "google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/qiao-tx/qiao/client"
	"github.com/qiao-tx/qiao/client/carry"
	qiaogrpc "github.com/qiao-tx/qiao/client/grpc"
	"github.com/qiao-tx/qiao/rm/tcc"
	"github.com/qiao-tx/qiao/server/servertest"
	"github.com/qiao-tx/qiao/tm"
)

func TestARetryOfGRPCCommitsNoSecondTransaction(t *testing.T) {
	c, err := client.Open(t.Context(), client.Config{Addresses: []string{servertest.Start(t)}, ApplicationID: "orders"})
	require.NoError(t, err)
	defer func() { assert.NoError(t, c.Close(context.Background())) }()
	var orders atomic.Int32
	nothing := func(context.Context, int) error { return nil }
	order, err := tcc.Register(t.Context(), c.RM(), tcc.Action[int]{Name: "order", Try: nothing, Cancel: nothing,
		Confirm: func(context.Context, int) error {
			orders.Add(1)
			return nil
		}})
	require.NoError(t, err)

	target := serve(t, &handlers{ask: func(ctx context.Context, _ string) (string, error) {
		if err := c.TM().Run(ctx, tm.Options{}, func(ctx context.Context) error { return order.Try(ctx, 1) }); err != nil {
			return "", err
		}
		return "", status.Error(codes.Unavailable, "the reply was lost")
	}}, carry.Policy{})
	conn := dial(t, target, append(qiaogrpc.DialOptions(), gogrpc.WithDefaultServiceConfig(`{"methodConfig": [{"name": [{}], "retryPolicy": {
		"maxAttempts": 3, "initialBackoff": "0.001s", "maxBackoff": "0.001s", "backoffMultiplier": 1, "retryableStatusCodes": ["UNAVAILABLE"]}}]}`))...)
	for calls := range int32(2) {
		assert.ErrorContains(t, asking(conn)(t.Context()), tm.ErrRepeatedCall.Error())
		assert.Equal(t, calls+1, orders.Load())
	}
}
