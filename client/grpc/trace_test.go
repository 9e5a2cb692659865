package grpc_test

import (
	"context"
	"io"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"go.opentelemetry.io/otel"
	"go.opentelemetry.io/otel/propagation"
	gogrpc "google.golang.org/grpc"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/stats"

	"github.com/qiao-tx/qiao/client/carry"
	qiaogrpc "github.com/qiao-tx/qiao/client/grpc"
	"github.com/qiao-tx/qiao/internal/testing/onetrace"
)

// traced is a stats handler that replaces the context of each call, as otelgrpc's stats handlers do.
type traced func(ctx context.Context) context.Context

func (f traced) TagRPC(ctx context.Context, _ *stats.RPCTagInfo) context.Context { return f(ctx) }
func (traced) HandleRPC(context.Context, stats.RPCStats)                         {}
func (traced) TagConn(ctx context.Context, _ *stats.ConnTagInfo) context.Context { return ctx }
func (traced) HandleConn(context.Context, stats.ConnStats)                       {}

func send(ctx context.Context) context.Context {
	carrier := propagation.MapCarrier{}
	otel.GetTextMapPropagator().Inject(ctx, carrier)
	for key, value := range carrier {
		ctx = metadata.AppendToOutgoingContext(ctx, key, value)
	}
	return ctx
}

func receive(ctx context.Context) context.Context {
	carrier := propagation.MapCarrier{}
	md, _ := metadata.FromIncomingContext(ctx)
	for key, values := range md {
		carrier[key] = strings.Join(values, ",")
	}
	return otel.GetTextMapPropagator().Extract(ctx, carrier)
}

func TestOneTrace(t *testing.T) {
	for name, call := range map[string]func(context.Context, *gogrpc.ClientConn) error{
		"unary": func(ctx context.Context, conn *gogrpc.ClientConn) error {
			_, err := ask(ctx, conn, "")
			return err
		},
		"stream": func(ctx context.Context, conn *gogrpc.ClientConn) error {
			s, err := talk(ctx, conn)
			require.NoError(t, err)
			require.NoError(t, s.CloseSend())
			_, err = s.hear()
			require.ErrorIs(t, err, io.EOF)
			return nil
		},
	} {
		t.Run(name, func(t *testing.T) {
			onetrace.Test(t, func(handle func(context.Context) error) func(context.Context) error {
				target := serve(t, &handlers{
					ask: func(ctx context.Context, _ string) (string, error) { return "", handle(ctx) },
					talk: func(ctx context.Context, _ func() (string, error), _ func(string) error) error {
						return handle(ctx)
					},
				}, carry.Policy{}, gogrpc.StatsHandler(traced(receive)))
				conn := dial(t, target, append(qiaogrpc.DialOptions(), gogrpc.WithStatsHandler(traced(send)))...)
				return func(ctx context.Context) error { return call(ctx, conn) }
			})
		})
	}
}
