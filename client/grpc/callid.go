package grpc

import (
	"context"

	"google.golang.org/grpc/metadata"

	"github.com/qiao-tx/qiao/client/carry"
)

// A unary call outside of a transaction carries an ID. gRPC's retry policy and proxies repeat the call with the same
// metadata, so the transactions that its handlers begin commit only once.

// identify returns a context whose outgoing metadata has the ID of a new call of method.
func identify(ctx context.Context, method string) context.Context {
	md, _ := metadata.FromOutgoingContext(ctx) // a copy
	if md == nil {
		md = make(metadata.MD, 1)
	}
	md.Set(carry.KeyCallID, carry.NewCallID(method, "" /* via */).String())
	return metadata.NewOutgoingContext(ctx, md)
}

// takeCallID returns the context for a handler of method. It moves the call's ID out of the incoming metadata, which the
// handler may forward.
func takeCallID(ctx context.Context, method string) context.Context {
	ids := metadata.ValueFromIncomingContext(ctx, carry.KeyCallID)
	if len(ids) == 0 {
		return ctx
	}
	md, _ := metadata.FromIncomingContext(ctx) // a copy
	md.Delete(carry.KeyCallID)
	repeat := len(md.Get("grpc-previous-rpc-attempts")) > 0
	deadline, _ := ctx.Deadline()
	return carry.WithCallID(metadata.NewIncomingContext(ctx, md), ids[0], method, "" /* via */, repeat, deadline)
}
