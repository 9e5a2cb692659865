// Package connect passes a global transaction from one service to another over Connect, so that the called service's
// changes commit or roll back with the caller's. It supports unary calls and streams, in all three protocols: Connect,
// gRPC and gRPC-Web.
//
// Add [Interceptor] to both clients and handlers:
//
//	interceptors := connect.WithInterceptors(qiaoconnect.Interceptor(carry.Policy{}))
//	path, handler := stockconnect.NewStockHandler(service, interceptors)
//	client := stockconnect.NewStockClient(http.DefaultClient, url, interceptors)
//
// A stream belongs to the transaction that its context carried when it was opened. Read it to its end before the
// transaction's function returns. The other rules for streams in [github.com/qiao-tx/qiao/client/grpc] apply here too.
package connect

import (
	"context"
	"errors"
	nethttp "net/http"
	"sync"
	"sync/atomic"
	"time"

	goconnect "connectrpc.com/connect"

	"github.com/qiao-tx/qiao/client/carry"
	"github.com/qiao-tx/qiao/client/internal/httpreply"
	"github.com/qiao-tx/qiao/internal/callfault"
	"github.com/qiao-tx/qiao/internal/inflight"
	"github.com/qiao-tx/qiao/protocol/xid"
)

// This file's interceptor also handles receipts. A receipt is a reply header or
// trailer that lists the work done for a call. The commit compares the receipts with
// the transaction's branches, and so notices the work of a failed or repeated call.
// A stream sends a provisional receipt in its headers, and the final receipt in its
// trailers.

// Interceptor returns an interceptor for both clients and handlers.
//
// In a client, it adds the transaction of the call's context to the request. Other headers are kept, and a call outside
// of a transaction is sent unchanged. Clients ignore p.
//
// In a handler, it puts the received transaction into the context. If the call cannot join its transaction, it fails
// with CodeInvalidArgument and the reason, unless p says to handle it outside of any transaction.
func Interceptor(p carry.Policy) goconnect.Interceptor { return interceptor{p} }

type interceptor struct{ policy carry.Policy }

func (i interceptor) WrapUnary(next goconnect.UnaryFunc) goconnect.UnaryFunc {
	return func(ctx context.Context, request goconnect.AnyRequest) (goconnect.AnyResponse, error) {
		if request.Spec().IsClient {
			return sendUnary(ctx, next, request)
		}
		ctx, in, err := i.serve(ctx, request.Header())
		if err != nil {
			return nil, err
		}
		var response goconnect.AnyResponse
		receipt, err := in.Run(ctx, func() (err error) {
			response, err = next(ctx, request)
			return err
		})
		// Put the receipt into the call's metadata, not into the response or the error, because a handler may reuse
		// those in other calls.
		if info, ok := goconnect.CallInfoForHandlerContext(ctx); ok && receipt != "" {
			target := info.ResponseHeader()
			if err != nil && request.Peer().Protocol != goconnect.ProtocolConnect { // A gRPC error has only trailers.
				target = info.ResponseTrailer()
			}
			var handlerHeader nethttp.Header
			if err == nil && response != nil {
				handlerHeader = response.Header()
			}
			target.Set(carry.KeyReceipt, httpreply.Fit(receipt, target, handlerHeader)) // Fit shortens the receipt if the headers would be too large.
		}
		return response, err
	}
}

// sendUnary makes a unary call in the transaction of ctx.
func sendUnary(ctx context.Context, next goconnect.UnaryFunc, request goconnect.AnyRequest) (_ goconnect.AnyResponse, err error) {
	restoreLate(request.Header()) // Remove any transaction headers that an earlier use of this request has left.
	if xid.Owner(ctx) == "" {
		return next(ctx, request)
	}
	spec := request.Spec()
	readOnly := spec.IdempotencyLevel == goconnect.IdempotencyNoSideEffects
	if !readOnly { // Count the call as running, so that the transaction can notice if it ends before the call does.
		op := inflight.StartCall(ctx, spec.Procedure)
		defer func() { op.Done(err) }()
	}
	ctx, call := carry.Send(ctx, spec.Procedure, nil)
	call.SetTarget(request.Peer().Addr)
	if readOnly {
		call.MayBeCached()
	}

	// The calls of callfault apply the faults that a test has planned with server/txtest, if any.
	sendAndDiscard := func() { _, _ = callWithHeaders(ctx, call, next, request) }
	if err := callfault.Inject(ctx, callfault.RPC, spec.Procedure, sendAndDiscard); err != nil {
		return nil, call.Done(goconnect.NewError(goconnect.CodeUnavailable, err))
	}
	response, err := callWithHeaders(ctx, call, next, request)
	if err := callfault.AwaitReply(ctx, spec.Procedure); err != nil {
		return nil, call.Done(goconnect.NewError(goconnect.CodeDeadlineExceeded, err))
	}
	if err != nil {
		return response, call.Done(err, errorMetadata(err))
	}
	if err := call.Done(nil, response.Header(), response.Trailer()); err != nil {
		return nil, err
	}
	return response, nil
}

// errorMetadata returns the headers and trailers of err if the called service sent that error, and otherwise nil.
func errorMetadata(err error) nethttp.Header {
	if e, ok := errors.AsType[*goconnect.Error](err); ok && goconnect.IsWireError(err) {
		return e.Meta()
	}
	return nil
}

func (interceptor) WrapStreamingClient(next goconnect.StreamingClientFunc) goconnect.StreamingClientFunc {
	return func(ctx context.Context, spec goconnect.Spec) goconnect.StreamingClientConn {
		if xid.Owner(ctx) == "" {
			return next(ctx, spec)
		}
		ctx, call := carry.Send(ctx, spec.Procedure, nil)
		call.MayOutlast()
		conn := next(ctx, spec)
		call.SetTarget(conn.Peer().Addr)
		setHeaders := func() { writeHeaders(call, conn.RequestHeader()) }
		setHeaders() // Write the headers now too, so that later interceptors see them.
		return &clientStream{StreamingClientConn: conn, writeHeaders: sync.OnceFunc(setHeaders), call: call, callerErr: ctx.Err}
	}
}

func (i interceptor) WrapStreamingHandler(next goconnect.StreamingHandlerFunc) goconnect.StreamingHandlerFunc {
	return func(ctx context.Context, conn goconnect.StreamingHandlerConn) error {
		ctx, in, err := i.serve(ctx, conn.RequestHeader())
		if err != nil {
			return err
		}
		if in == nil {
			return next(ctx, conn)
		}

		var begun atomic.Bool
		beginReply := sync.OnceFunc(func() {
			begun.Store(true)
			if receipt := in.Provisional(); receipt != "" {
				conn.ResponseHeader().Set(carry.KeyReceipt, httpreply.Fit(receipt, conn.ResponseHeader()))
			}
		})
		joined := handlerStream{conn, beginReply}
		receipt, err := in.Run(ctx, func() error { return next(ctx, joined) })

		if receipt == "" && begun.Load() && conn.Peer().Protocol != goconnect.ProtocolGRPC {
			// An outer middleware handles this call's receipt, and puts the final receipt into an HTTP trailer. Connect
			// and gRPC-Web ignore HTTP trailers, so repeat the receipt in the protocol's own trailers.
			scope := inflight.ScopeOf(ctx)
			receipt = scope.Reply(scope.Receipt())
		}
		if receipt != "" {
			conn.ResponseTrailer().Set(carry.KeyReceipt, receipt)
		}
		if err == nil {
			// Make sure that the headers have a receipt, because a caller that uses only client/http cannot see
			// trailers inside the body.
			joined.beginReply()
		}
		return err
	}
}

// writeHeaders adds the call's transaction headers to header, replacing any existing ones.
func writeHeaders(call *carry.Outgoing, header nethttp.Header) {
	for _, pair := range call.Replace(header) {
		header[pair[0]] = []string{pair[1]} // Set would change Seata's letter case.
	}
}

// serve joins the transaction in the headers of an incoming call, and watches whether the caller gives up.
func (i interceptor) serve(ctx context.Context, header nethttp.Header) (context.Context, *carry.Incoming, error) {
	ctx, in, err := i.policy.Serve(ctx, carry.Headers(header))
	if err != nil {
		return nil, nil, goconnect.NewError(goconnect.CodeInvalidArgument, err)
	}
	if in != nil {
		header.Del(carry.KeyCall) // A handler that forwards this header would not return the receipt.
		in.Watch(ctx, callersDeadline(ctx, header))
	}
	return ctx, in, nil
}

// callersDeadline returns the deadline of ctx if the request has a timeout header. Otherwise it returns the zero time,
// because any deadline was then set by the server.
func callersDeadline(ctx context.Context, header nethttp.Header) (deadline time.Time) {
	if header.Get("Connect-Timeout-Ms") != "" || header.Get("Grpc-Timeout") != "" {
		deadline, _ = ctx.Deadline()
	}
	return deadline
}
