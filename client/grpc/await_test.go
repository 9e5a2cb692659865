package grpc_test

import (
	"context"
	"io"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	gogrpc "google.golang.org/grpc"

	qiaogrpc "github.com/qiao-tx/qiao/client/grpc"
	"github.com/qiao-tx/qiao/internal/inflight"
	"github.com/qiao-tx/qiao/protocol/xid"
)

func TestACommitAwaitsAUnaryCall(t *testing.T) {
	const x = "awaited:8091:1"
	work := inflight.Open(x)
	defer work.Close()
	err := qiaogrpc.UnaryClient(xid.NewContext(t.Context(), x), "/Bank/Credit", nil, nil, nil,
		func(context.Context, string, any, any, *gogrpc.ClientConn, ...gogrpc.CallOption) error {
			work.Watch()
			return io.EOF
		})
	require.ErrorIs(t, err, io.EOF)
	failure, err := work.Seal(t.Context(), time.Now())
	require.NoError(t, err)
	require.ErrorIs(t, failure, io.EOF)
}
