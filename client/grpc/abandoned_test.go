package grpc_test

import (
	"context"
	"testing"

	"github.com/stretchr/testify/require"
	gogrpc "google.golang.org/grpc"

	"github.com/qiao-tx/qiao/client/carry"
	"github.com/qiao-tx/qiao/client/internal/carrytest"
	"github.com/qiao-tx/qiao/protocol/xid"
)

func TestACallerWithoutReceiptsGivesUp(t *testing.T) {
	carrytest.Abandoned(t, func(fn carrytest.Func) carrytest.Func {
		return asking(dial(t, serve(t, handlersFor(fn), carry.Policy{})))
	})
}

func TestTheDeadlineOfAnOuterInterceptorIsNotTheCallers(t *testing.T) {
	e := carrytest.Listen(t, nil)
	expired := gogrpc.UnaryInterceptor(func(ctx context.Context, request any, _ *gogrpc.UnaryServerInfo, handle gogrpc.UnaryHandler) (any, error) {
		ctx, cancel := context.WithTimeout(ctx, 0)
		defer cancel()
		return handle(ctx, request)
	})
	conn := dial(t, serve(t, handlersFor(func(context.Context) error { return nil }), carry.Policy{}, expired))
	require.NoError(t, asking(conn)(xid.NewContext(t.Context(), e.XID)))
	require.Empty(t, e.String())
}

func TestACallerMayStopReadingAStream(t *testing.T) {
	e := carrytest.Listen(t, nil)
	ended := make(chan struct{})
	outermost := gogrpc.StreamInterceptor(func(service any, s gogrpc.ServerStream, _ *gogrpc.StreamServerInfo, handle gogrpc.StreamHandler) error {
		defer close(ended)
		return handle(service, s)
	})
	endless := func(ctx context.Context) error {
		<-ctx.Done()
		return nil
	}
	ctx, cancel := context.WithCancel(xid.NewContext(t.Context(), e.XID))
	defer cancel()
	s, err := talk(ctx, dial(t, serve(t, handlersFor(endless), carry.Policy{}, outermost)))
	require.NoError(t, err)
	_, err = s.hear()
	require.NoError(t, err)
	cancel()
	<-ended
	require.Empty(t, e.String())
}
