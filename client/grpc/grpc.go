// Package grpc passes a global transaction from one service to another over gRPC, so that the called service's changes
// commit or roll back with the caller's. It supports unary calls and streams.
//
// Pass [DialOptions] to grpc.NewClient, and [ServerOptions] to grpc.NewServer. A handler's context then carries its
// caller's transaction. [UnaryClient] and [UnaryServer] are the single interceptors, if you build the chain yourself.
//
//	conn, err := grpc.NewClient(target, append(qiaogrpc.DialOptions(), grpc.WithTransportCredentials(creds))...)
//	server := grpc.NewServer(qiaogrpc.ServerOptions(carry.Policy{})...)
//
// The metadata keys are tx_xid and tx_branch_type, in lower case as HTTP/2 requires. Seata's Java interceptors use the
// same keys, so either end may be a Java service.
//
// # Streams
//
// A stream belongs to the transaction that its context carried when it was opened, from the first message to the last.
//
// Read a stream to its end (io.EOF, or the reply of CloseAndRecv) before the transaction's function returns nil. Any
// work that the handler attempts after the transaction has ended fails, because the coordinator accepts no more
// branches.
//
// If a stream breaks, gRPC cancels the handler's context and fails the caller's next Recv. Return that error from the
// transaction's function, and the handler's work is rolled back with the rest.
package grpc

import (
	"context"
	"slices"
	"strings"
	"sync"
	"time"

	gogrpc "google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"
	"google.golang.org/protobuf/types/descriptorpb"

	"github.com/qiao-tx/qiao/client/carry"
	"github.com/qiao-tx/qiao/internal/callfault"
	"github.com/qiao-tx/qiao/internal/inflight"
	"github.com/qiao-tx/qiao/protocol/xid"
)

// Besides the transaction, these interceptors pass receipts. A receipt is a trailer
// of the reply that lists the work done for the call. The commit compares the
// receipts with the transaction's branches, and so notices the work of a failed or
// repeated call. A stream also sends a provisional receipt in its headers.

// DialOptions returns the options that add UnaryClient and StreamClient to a client's interceptors.
func DialOptions() []gogrpc.DialOption {
	return []gogrpc.DialOption{
		gogrpc.WithChainUnaryInterceptor(UnaryClient),
		gogrpc.WithChainStreamInterceptor(StreamClient),
	}
}

// ServerOptions returns the options that add UnaryServer and StreamServer to a server's interceptors.
func ServerOptions(p carry.Policy) []gogrpc.ServerOption {
	return []gogrpc.ServerOption{
		gogrpc.ChainUnaryInterceptor(UnaryServer(p)),
		gogrpc.ChainStreamInterceptor(StreamServer(p)),
	}
}

// UnaryClient is a grpc.UnaryClientInterceptor that passes the global transaction of ctx to the called service. It
// leaves other metadata unchanged. A call outside of a transaction gets an ID instead: see carry.KeyCallID.
func UnaryClient(ctx context.Context, method string, request, reply any, conn *gogrpc.ClientConn, invoke gogrpc.UnaryInvoker, opts ...gogrpc.CallOption) (err error) {
	if xid.FromContext(ctx) == "" {
		ctx = identify(ctx, method)
	}
	if xid.Owner(ctx) == "" {
		return invoke(ctx, method, request, reply, conn, opts...)
	}
	op := inflight.StartCall(ctx, method)
	defer func() { op.Done(err) }()

	ctx, call := startOutgoingCall(ctx, conn, method)
	// A test may inject a fault here, such as a repeated call or a lost reply.
	callAndDiscard := func() { _ = invoke(ctx, method, request, reply, conn, opts...) }
	if err := callfault.Inject(ctx, callfault.RPC, method, callAndDiscard); err != nil {
		return call.Done(status.Error(codes.Unavailable, err.Error()))
	}

	var header, trailer metadata.MD
	// Clip keeps append from writing to the caller's slice.
	capturingOpts := append(slices.Clip(opts), gogrpc.Header(&header), gogrpc.Trailer(&trailer))
	err = invoke(ctx, method, request, reply, conn, capturingOpts...)
	if err := callfault.AwaitReply(ctx, method); err != nil {
		return call.Done(status.FromContextError(err).Err())
	}
	return call.Done(err, header, trailer)
}

// StreamClient is a grpc.StreamClientInterceptor that does the same as UnaryClient for streams.
func StreamClient(ctx context.Context, desc *gogrpc.StreamDesc, conn *gogrpc.ClientConn, method string, open gogrpc.Streamer, opts ...gogrpc.CallOption) (gogrpc.ClientStream, error) {
	if xid.Owner(ctx) == "" {
		return open(ctx, desc, conn, method, opts...)
	}
	ctx, call := startOutgoingCall(ctx, conn, method)
	call.MayOutlast()
	stream, err := open(ctx, desc, conn, method, opts...)
	if err != nil {
		return nil, call.Done(err)
	}
	return &clientStream{ClientStream: stream, call: call, callerErr: ctx.Err, singleReply: !desc.ServerStreams}, nil
}

// UnaryServer returns an interceptor that puts the caller's global transaction into the handler's context. It accepts
// the metadata keys in any letter case. A call without a transaction reaches the handler unchanged.
//
// If a call cannot join its transaction, it fails with INVALID_ARGUMENT and the reason, unless p says to handle it
// outside of any transaction.
func UnaryServer(p carry.Policy) gogrpc.UnaryServerInterceptor {
	return func(ctx context.Context, request any, info *gogrpc.UnaryServerInfo, handle gogrpc.UnaryHandler) (any, error) {
		if info != nil {
			ctx = takeCallID(ctx, info.FullMethod)
		}
		ctx, in, err := joinIncomingCall(ctx, p)
		if err != nil {
			return nil, err
		}
		var reply any
		receipt, err := in.Run(ctx, func() (err error) {
			reply, err = handle(ctx, request)
			return err
		})
		if receipt != "" {
			// This fails if the caller has disconnected.
			_ = gogrpc.SetTrailer(ctx, metadata.Pairs(carry.KeyReceipt, receipt))
		}
		return reply, err
	}
}

// StreamServer returns an interceptor that does the same as UnaryServer for streams.
func StreamServer(p carry.Policy) gogrpc.StreamServerInterceptor {
	return func(service any, stream gogrpc.ServerStream, _ *gogrpc.StreamServerInfo, handle gogrpc.StreamHandler) error {
		ctx, in, err := joinIncomingCall(stream.Context(), p)
		if err != nil {
			return err
		}
		addProvisionalReceipt := sync.OnceFunc(func() {
			if receipt := in.Provisional(); receipt != "" {
				// This fails if the headers were already sent.
				_ = stream.SetHeader(metadata.Pairs(carry.KeyReceipt, receipt))
			}
		})
		joined := serverStream{
			ServerStream: stream,
			context:      func() context.Context { return ctx },
			beforeSend:   addProvisionalReceipt,
		}
		receipt, err := in.Run(ctx, func() error { return handle(service, joined) })
		if receipt != "" {
			stream.SetTrailer(metadata.Pairs(carry.KeyReceipt, receipt))
		}
		return err
	}
}

// startOutgoingCall begins tracking a call, and returns a context whose outgoing metadata carries the transaction.
func startOutgoingCall(ctx context.Context, conn *gogrpc.ClientConn, method string) (context.Context, *carry.Outgoing) {
	ctx, call := carry.Send(ctx, method, nil)
	if conn != nil { // Some frameworks call interceptors without a connection.
		call.SetTarget(conn.Target())
	}
	if hasNoSideEffects(method) {
		call.MayBeCached()
	}
	md, _ := metadata.FromOutgoingContext(ctx) // a copy
	if md == nil {
		md = make(metadata.MD, 3)
	}
	for _, pair := range call.Replace(md) {
		md.Set(pair[0], pair[1])
	}
	return metadata.NewOutgoingContext(ctx, md), call
}

// hasNoSideEffects reports whether a method, such as "/shop.Stock/Count", is declared with the option
// idempotency_level = NO_SIDE_EFFECTS.
func hasNoSideEffects(method string) bool {
	name := strings.ReplaceAll(strings.TrimPrefix(method, "/"), "/", ".")
	descriptor, err := protoregistry.GlobalFiles.FindDescriptorByName(protoreflect.FullName(name))
	if err != nil {
		return false
	}
	options, _ := descriptor.Options().(*descriptorpb.MethodOptions)
	return options.GetIdempotencyLevel() == descriptorpb.MethodOptions_NO_SIDE_EFFECTS
}

// joinIncomingCall joins the transaction in the call's metadata, and returns the handler's context. Its error is a gRPC status.
func joinIncomingCall(ctx context.Context, p carry.Policy) (context.Context, *carry.Incoming, error) {
	md, _ := metadata.FromIncomingContext(ctx) // a copy
	ctx, in, err := p.Serve(ctx, carry.Headers(md))
	if err != nil {
		return nil, nil, status.Error(codes.InvalidArgument, err.Error())
	}
	if in != nil {
		md.Delete(carry.KeyCall) // A handler that forwards this key would not return the receipt.
		ctx = metadata.NewIncomingContext(ctx, md)
		watchCaller(ctx, in)
	}
	return ctx, in, nil
}

// watchCaller arranges for the coordinator to be notified if the caller gives up (see carry.Incoming.Watch). It uses the
// transport's context, because outer interceptors may have added a deadline that is not the caller's.
func watchCaller(ctx context.Context, in *carry.Incoming) {
	var deadline time.Time
	if stream, ok := gogrpc.ServerTransportStreamFromContext(ctx).(interface{ Context() context.Context }); ok {
		ctx = stream.Context()
		deadline, _ = ctx.Deadline()
	}
	in.Watch(ctx, deadline)
}
