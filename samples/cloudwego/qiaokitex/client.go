// Package qiaokitex propagates a global transaction over Kitex, with receipts. Copy it into your project.
//
//	stock.NewClient("stock", client.WithSuite(qiaokitex.ClientSuite{}), client.WithTransportProtocol(transport.TTHeader))
//	stock.NewServer(handler, server.WithSuite(qiaokitex.ServerSuite{}))
//
// It supports unary calls over TTHeader and gRPC. In a transaction, any other call
// fails with [ErrUnsupported].
//
// A receipt is a header in a reply that identifies the work that the server has done
// in the transaction. The caller accepts the receipts of successful calls. At the
// commit, the coordinator compares them with the registered branches, and so detects
// work that the caller does not know of, such as that of a call that timed out.
package qiaokitex

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"reflect"

	"github.com/cloudwego/kitex/client"
	"github.com/cloudwego/kitex/pkg/endpoint"
	"github.com/cloudwego/kitex/pkg/remote"
	"github.com/cloudwego/kitex/pkg/remote/trans/nphttp2"
	"github.com/cloudwego/kitex/pkg/remote/trans/nphttp2/metadata"
	"github.com/cloudwego/kitex/pkg/rpcinfo"
	"github.com/cloudwego/kitex/pkg/transmeta"
	"github.com/cloudwego/kitex/transport"

	"github.com/qiao-tx/qiao/client/carry"
	"github.com/qiao-tx/qiao/protocol/xid"
)

// ErrUnsupported means that a call was refused, because its transport or interaction mode cannot carry the XID or the
// receipt.
var ErrUnsupported = errors.New("the call cannot take part in a global transaction")

// ClientSuite propagates the transaction in a call's context to the server. The server needs a [ServerSuite], which
// adds a receipt for its work to each reply. A successful reply without a receipt fails with [carry.ErrNoReceipt].
type ClientSuite struct{}

// Options implements client.Suite.
func (ClientSuite) Options() []client.Option {
	return []client.Option{
		client.WithTracer(attemptTracer{}),
		client.WithMiddleware(clientMiddleware),
		client.WithMetaHandler(remote.NewCustomMetaHandler(remote.WithWriteMeta(writeRequest), remote.WithReadMeta(readReply))),
		client.WithMetaHandler(transmeta.ClientTTHeaderHandler), // without it, a business error arrives as a success
	}
}

// clientMiddleware runs once for each attempt of a call.
func clientMiddleware(next endpoint.Endpoint) endpoint.Endpoint {
	return func(ctx context.Context, args, result any) error {
		if xid.Owner(ctx) == "" { // ctx works for no global transaction
			return next(ctx, args, result)
		}
		info := rpcinfo.GetRPCInfo(ctx)
		name := info.Invocation().ServiceName() + "/" + info.Invocation().MethodName()
		// During phase two, ctx has an owner but carries no XID. Such a call does
		// not join the transaction, so any kind of call is allowed.
		if err := checkSupported(info.Config()); err != nil && xid.FromContext(ctx) != "" {
			return fmt.Errorf("%s: %w", name, err)
		}

		send := sendTTHeader
		if info.Config().TransportProtocol()&transport.GRPC != 0 {
			send = sendGRPC
		}
		ctx, call := carry.Send(carry.RequireReceipt(ctx), name, nil)
		markRunning(ctx, name)
		var header map[string][]string
		invoke := func(ctx context.Context) error { return next(ctx, args, result) }
		err := call.Transmit(func(discard bool) error {
			received, err := send(ctx, call, invoke)
			if !discard {
				header = received
			}
			return err
		})

		// A business error or a Thrift exception is a failure too, although Kitex does not return it as err here.
		failure := err
		if err == nil {
			failure = cmp.Or[error](info.Invocation().BizStatusErr(), thriftException(result))
		}
		// Record the outcome, and accept the reply's receipt if the attempt has succeeded.
		receiptErr := recordAttempt(ctx, attempt{call: call, info: info, err: err}, failure, header)
		if failure != nil {
			return err // nil for a business error, which Kitex itself passes to the caller
		}
		return receiptErr
	}
}

// checkSupported returns [ErrUnsupported] unless the call is unary and its transport has headers.
func checkSupported(config rpcinfo.RPCConfig) error {
	if config.InteractionMode() != rpcinfo.PingPong {
		return fmt.Errorf("%w: it is a stream or one-way; use a unary method, or the context of tm.Suspend", ErrUnsupported)
	}
	if config.TransportProtocol()&(transport.TTHeader|transport.GRPC) == 0 {
		return fmt.Errorf("%w: the transport %s has no headers; add client.WithTransportProtocol(transport.TTHeader)",
			ErrUnsupported, config.TransportProtocol())
	}
	return nil
}

// thriftException returns the exception in a method's result, or nil. The generated result has one field for each
// exception that the method declares.
func thriftException(result any) error {
	value := reflect.Indirect(reflect.ValueOf(result))
	if value.Kind() != reflect.Struct {
		return nil
	}
	for field, content := range value.Fields() {
		isException := field.IsExported() && field.Name != "Success" &&
			field.Type.Kind() == reflect.Pointer && field.Type.Implements(reflect.TypeFor[error]())
		if isException && !content.IsNil() {
			return content.Interface().(error)
		}
	}
	return nil
}

// sendGRPC calls invoke with the transaction in the request's metadata, and returns the reply's headers.
func sendGRPC(ctx context.Context, call *carry.Outgoing, invoke func(context.Context) error) (map[string][]string, error) {
	request, _ := metadata.FromOutgoingContext(ctx)
	request = request.Copy()
	for _, pair := range call.Replace(request) {
		request.Set(pair[0], pair[1])
	}
	var reply metadata.MD
	err := invoke(nphttp2.GRPCHeader(metadata.NewOutgoingContext(ctx, request), &reply))
	if wanted := nphttp2.GetHeaderMetadataFromCtx(ctx); wanted != nil { // the application has called GRPCHeader too
		*wanted = reply.Copy()
	}
	return reply, err
}

// exchange passes the headers of one attempt between sendTTHeader and the meta handler. Package metainfo cannot be used
// for this: calls that share a context would also share their backward values, and would overwrite each other's
// receipts.
type exchange struct {
	request [][2]string
	receipt string
}

// exchangeKey is the context key of an exchange. It includes the attempt's RPCInfo, because an inner middleware may
// make other calls with the same context.
type exchangeKey struct{ info rpcinfo.RPCInfo }

// sendTTHeader calls invoke with the transaction in the request's TTHeader, and returns the reply's receipt as a
// header.
func sendTTHeader(ctx context.Context, call *carry.Outgoing, invoke func(context.Context) error) (map[string][]string, error) {
	e := &exchange{request: call.Replace(nil)}
	err := invoke(context.WithValue(ctx, exchangeKey{rpcinfo.GetRPCInfo(ctx)}, e))
	return map[string][]string{carry.KeyReceipt: {e.receipt}}, err
}

// writeRequest copies the headers of the attempt's exchange into the outgoing TTHeader request.
func writeRequest(ctx context.Context, request remote.Message) (context.Context, error) {
	if e, ok := ctx.Value(exchangeKey{request.RPCInfo()}).(*exchange); ok {
		for _, pair := range e.request {
			request.TransInfo().PutTransStrInfo(map[string]string{pair[0]: pair[1]})
		}
	}
	return ctx, nil
}

// readReply copies the receipt of a TTHeader reply into the attempt's exchange.
func readReply(ctx context.Context, reply remote.Message) (context.Context, error) {
	if e, ok := ctx.Value(exchangeKey{reply.RPCInfo()}).(*exchange); ok {
		e.receipt = reply.TransInfo().TransStrInfo()[carry.KeyReceipt]
	}
	return ctx, nil
}
