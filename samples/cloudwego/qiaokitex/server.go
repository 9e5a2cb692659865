package qiaokitex

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"github.com/bytedance/gopkg/cloud/metainfo"
	"github.com/cloudwego/kitex/pkg/endpoint"
	"github.com/cloudwego/kitex/pkg/remote"
	"github.com/cloudwego/kitex/pkg/remote/trans/nphttp2"
	"github.com/cloudwego/kitex/pkg/remote/trans/nphttp2/metadata"
	"github.com/cloudwego/kitex/pkg/rpcinfo"
	"github.com/cloudwego/kitex/pkg/streaming"
	"github.com/cloudwego/kitex/pkg/transmeta"
	"github.com/cloudwego/kitex/server"

	"github.com/qiao-tx/qiao/client/carry"
)

// ServerSuite runs a server's handlers in the global transaction of their caller, and adds a receipt to each reply. The
// receipt identifies the handler's work, so that the commit can verify that the caller knows about that work.
//
// ServerSuite trusts the XID that it receives, so do not expose the server to untrusted callers.
type ServerSuite struct {
	// Policy selects the transactions to join. The zero value joins all.
	Policy carry.Policy
}

// Options implements server.Suite.
func (s ServerSuite) Options() []server.Option {
	return []server.Option{
		server.WithMiddleware(s.middleware),
		server.WithMetaHandler(remote.NewCustomMetaHandler(remote.WithReadMeta(readRequest))),
		server.WithMetaHandler(transmeta.ServerTTHeaderHandler), // without it, a business error is sent as a success
		server.WithCompatibleMiddlewareForUnary(),               // without it, a gRPC reply is sent before its receipt exists
	}
}

// receivedKey is the context key of the headers that readRequest has collected.
type receivedKey struct{}

// readRequest passes the headers of a TTHeader request to the middleware. Kitex does not call it for gRPC.
func readRequest(ctx context.Context, request remote.Message) (context.Context, error) {
	received := new(carry.Received)
	for key, value := range request.TransInfo().TransStrInfo() {
		received.Add(key, value)
	}
	return context.WithValue(ctx, receivedKey{}, received), nil
}

// middleware runs a handler in its caller's transaction, and adds the receipt to the reply.
func (s ServerSuite) middleware(next endpoint.Endpoint) endpoint.Endpoint {
	return func(ctx context.Context, args, result any) error {
		received, overTTHeader := ctx.Value(receivedKey{}).(*carry.Received)
		if !overTTHeader {
			header, _ := metadata.FromIncomingContext(ctx)
			received = carry.Headers(header)
		}
		ctx, in, err := s.Policy.Serve(ctx, received)
		if err != nil {
			return err
		}
		if in == nil { // The handler does not join a transaction.
			return next(ctx, args, result)
		}
		if _, isStream := args.(*streaming.Args); isStream {
			return fmt.Errorf("%w: it is a stream; if the method is unary, generate its code with a newer kitex", ErrUnsupported)
		}

		if !overTTHeader { // A Java caller reads no receipt, so the server must notice if it hangs up.
			in.Watch(ctx, time.Time{})
		}
		receipt, err := in.Run(ctx, func() error { return next(ctx, args, result) })
		// Send no receipt after a panic. Kitex turns the panic into an error, and with a receipt a caller that uses
		// tm.AcceptErrors would commit the handler's unfinished work.
		if panicked, _ := rpcinfo.GetRPCInfo(ctx).Stats().Panicked(); panicked || receipt == "" {
			return err
		}
		if overTTHeader {
			metainfo.SendBackwardValue(ctx, carry.KeyReceipt, receipt)
			return err
		}
		// Send the receipt as a header, because Kitex's client does not wait for the trailers of a unary call.
		return cmp.Or(err, nphttp2.SetHeader(ctx, metadata.Pairs(carry.KeyReceipt, receipt)))
	}
}
