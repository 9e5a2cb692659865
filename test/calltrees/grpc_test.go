package calltrees

import (
	"context"
	"errors"
	"io"
	"net"
	"testing"

	"github.com/stretchr/testify/require"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/qiao-tx/qiao/client/carry"
	qiaogrpc "github.com/qiao-tx/qiao/client/grpc"
)

type text = wrapperspb.StringValue

const retryPolicy = `{"methodConfig": [{"name": [{}], "retryPolicy": {"maxAttempts": 2, "initialBackoff": "0.001s",
	"maxBackoff": "0.001s", "backoffMultiplier": 1, "retryableStatusCodes": ["UNAVAILABLE"]}}]}`

func (s *system) addGRPC(t *testing.T) {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	server := grpc.NewServer(append(s.unreliableGRPC(), qiaogrpc.ServerOptions(carry.Policy{})...)...)
	server.RegisterService(s.grpcService(), nil)
	go func() { _ = server.Serve(listener) }()
	t.Cleanup(server.Stop)
	add := func(name string, opts ...grpc.DialOption) {
		opts = append(opts, grpc.WithTransportCredentials(insecure.NewCredentials()))
		conn, err := grpc.NewClient(listener.Addr().String(), append(opts, qiaogrpc.DialOptions()...)...)
		require.NoError(t, err)
		t.Cleanup(func() { _ = conn.Close() })
		s.routes = append(s.routes,
			&route{name: name, call: grpcClient{conn}.unary, hasHeaders: true},
			&route{name: name + ", stream", call: grpcClient{conn}.stream, hasHeaders: true, streams: true})
	}
	add("gRPC")
	add("gRPC with retries", grpc.WithDefaultServiceConfig(retryPolicy))
}

func nodeOf(ctx context.Context) string { return metadata.ValueFromIncomingContext(ctx, "node")[0] }

func (s *system) grpcService() *grpc.ServiceDesc {
	unary := func(_ any, ctx context.Context, _ func(any) error, intercept grpc.UnaryServerInterceptor) (any, error) {
		return intercept(ctx, nil, &grpc.UnaryServerInfo{}, func(ctx context.Context, _ any) (any, error) {
			reply, err := s.answer(ctx, nodeOf(ctx))
			return wrapperspb.String(reply), err
		})
	}
	stream := func(_ any, stream grpc.ServerStream) error {
		ctx := stream.Context()
		return s.handle(ctx, nodeOf(ctx), func(reply string) error { return stream.SendMsg(wrapperspb.String(reply)) })
	}
	return &grpc.ServiceDesc{
		ServiceName: "trees.Node",
		Methods:     []grpc.MethodDesc{{MethodName: "Unary", Handler: unary}},
		Streams:     []grpc.StreamDesc{{StreamName: "Stream", Handler: stream, ServerStreams: true}},
	}
}

func (s *system) unreliableGRPC() []grpc.ServerOption {
	deliver := func(ctx context.Context, serve func() error) error {
		if err := s.deliver(nodeOf(ctx), serve); err != nil {
			return status.Error(codes.Unavailable, err.Error())
		}
		return nil
	}
	return []grpc.ServerOption{
		grpc.ChainUnaryInterceptor(func(ctx context.Context, request any, _ *grpc.UnaryServerInfo, next grpc.UnaryHandler) (reply any, err error) {
			err = deliver(ctx, func() (err error) {
				reply, err = next(ctx, request)
				return err
			})
			return reply, err
		}),
		grpc.ChainStreamInterceptor(func(service any, stream grpc.ServerStream, _ *grpc.StreamServerInfo, next grpc.StreamHandler) error {
			return deliver(stream.Context(), func() error { return next(service, stream) })
		}),
	}
}

type grpcClient struct{ conn *grpc.ClientConn }

func withMetadata(ctx context.Context, n *node) context.Context {
	md := metadata.Pairs("node", n.id)
	if n.style == idempotent {
		md.Set("idempotency-key", n.id)
	}
	return metadata.NewOutgoingContext(ctx, md)
}

func (c grpcClient) unary(ctx context.Context, n *node) (string, error) {
	var reply text
	err := c.conn.Invoke(withMetadata(ctx, n), "/trees.Node/Unary", new(text), &reply)
	return reply.Value, err
}

func (c grpcClient) stream(ctx context.Context, n *node) (string, error) {
	stream, err := c.conn.NewStream(withMetadata(ctx, n), &grpc.StreamDesc{ServerStreams: true}, "/trees.Node/Stream")
	if err != nil {
		return "", err
	}
	var reply text
	if err := errors.Join(stream.CloseSend(), stream.RecvMsg(&reply)); err != nil {
		return "", err
	}
	if err := stream.RecvMsg(new(text)); err != io.EOF {
		return "", err
	}
	return reply.Value, nil
}
