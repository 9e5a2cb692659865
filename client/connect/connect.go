// Package connect propagates a global transaction over Connect's three protocols (Connect, gRPC and gRPC-Web), in
// unary calls and streams.
//
// Add [Interceptor] to both clients and handlers:
//
//	interceptors := connect.WithInterceptors(qiaoconnect.Interceptor(carry.Policy{}))
//	path, handler := stockconnect.NewStockHandler(service, interceptors)
//	client := stockconnect.NewStockClient(http.DefaultClient, url, interceptors)
//
// A stream belongs to the transaction that its context carried when it was opened;
// what client/grpc says of streams holds here.
package connect

import (
	"context"
	nethttp "net/http"
	"sync"

	goconnect "connectrpc.com/connect"

	"github.com/qiao-tx/qiao/client/carry"
	"github.com/qiao-tx/qiao/internal/inflight"
	"github.com/qiao-tx/qiao/protocol/xid"
)

// Interceptor works on both sides. A caller's other headers stay, and a call
// outside of a transaction is sent as it is. A handler's call that cannot be joined
// fails with CodeInvalidArgument and the reason, or is handled outside of any
// transaction, as p says; p is of no matter to a client.
func Interceptor(p carry.Policy) goconnect.Interceptor { return interceptor{p} }

type interceptor struct{ policy carry.Policy }

func (i interceptor) WrapUnary(next goconnect.UnaryFunc) goconnect.UnaryFunc {
	return func(ctx context.Context, request goconnect.AnyRequest) (goconnect.AnyResponse, error) {
		if request.Spec().IsClient {
			return send(ctx, next, request)
		}
		ctx, err := i.join(ctx, request.Header())
		if err != nil {
			return nil, err
		}
		return next(ctx, request)
	}
}

// send makes a unary call in the transaction of ctx.
func send(ctx context.Context, next goconnect.UnaryFunc, request goconnect.AnyRequest) (_ goconnect.AnyResponse, err error) {
	restoreLate(request.Header())
	if xid.Owner(ctx) == "" {
		return next(ctx, request)
	}
	if spec := request.Spec(); spec.IdempotencyLevel != goconnect.IdempotencyNoSideEffects {
		call := inflight.StartCall(xid.FromContext(ctx), spec.Procedure)
		defer func() { call.Done(err) }()
	}
	return callWithHeaders(ctx, next, request)
}

func (interceptor) WrapStreamingClient(next goconnect.StreamingClientFunc) goconnect.StreamingClientFunc {
	return func(ctx context.Context, spec goconnect.Spec) goconnect.StreamingClientConn {
		conn := next(ctx, spec)
		again := func() { write(ctx, conn.RequestHeader()) }
		again() // for later interceptors
		return &stream{conn, sync.OnceFunc(again)}
	}
}

// stream writes the transaction again before its headers leave with the first message: the caller's are added after the interceptors have run.
type stream struct {
	goconnect.StreamingClientConn
	write func()
}

func (s *stream) Send(message any) error {
	s.write()
	return s.StreamingClientConn.Send(message)
}

func (s *stream) CloseRequest() error {
	s.write()
	return s.StreamingClientConn.CloseRequest()
}

func (i interceptor) WrapStreamingHandler(next goconnect.StreamingHandlerFunc) goconnect.StreamingHandlerFunc {
	return func(ctx context.Context, conn goconnect.StreamingHandlerConn) error {
		ctx, err := i.join(ctx, conn.RequestHeader())
		if err != nil {
			return err
		}
		return next(ctx, conn)
	}
}

func write(ctx context.Context, header nethttp.Header) {
	for _, pair := range carry.Replace(ctx, header) {
		header[pair[0]] = []string{pair[1]} // in the case that Seata writes
	}
}

func (i interceptor) join(ctx context.Context, header nethttp.Header) (context.Context, error) {
	var received carry.Received
	for name, values := range header {
		if carry.IsKey(name) { // Add would have each call copy all others to the heap
			received.Add(name, values)
		}
	}
	ctx, err := i.policy.Join(ctx, &received)
	if err != nil {
		return nil, goconnect.NewError(goconnect.CodeInvalidArgument, err)
	}
	return ctx, nil
}
