package dubbo

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"sync"

	"dubbo.apache.org/dubbo-go/v3/protocol/base"
	"dubbo.apache.org/dubbo-go/v3/protocol/result"
	tri "dubbo.apache.org/dubbo-go/v3/protocol/triple/triple_protocol"

	"github.com/qiao-tx/qiao/client/carry"
)

// This file passes receipts over triple's streams. The reply's headers carry a provisional receipt, which counts if the
// consumer stops reading after a message. The final receipt follows in the trailers.

// handlerConn returns the connection of a provider's stream, or nil if inv is a unary call.
func handlerConn(inv base.Invocation) tri.StreamingHandlerConn {
	for _, argument := range inv.Arguments() {
		if stream, ok := argument.(interface {
			Conn() tri.StreamingHandlerConn
		}); ok {
			return stream.Conn()
		}
	}
	return nil
}

// addProvisionalReceipt adds the provisional receipt to the headers of a reply that may have several messages. It does so
// before the handler runs, because a filter cannot see when the handler sends its first message.
func addProvisionalReceipt(conn tri.StreamingHandlerConn, in *carry.Incoming) {
	if conn.Spec().StreamType&tri.StreamTypeServer == 0 {
		return
	}
	if receipt := in.Provisional(); receipt != "" {
		conn.ResponseHeader().Set(carry.KeyReceipt, receipt)
	}
}

// openStream opens a consumer's stream in a transaction.
func openStream(ctx context.Context, next base.Invoker, inv base.Invocation) result.Result {
	ctx, call := attachTransaction(ctx, next, inv)
	call.MayOutlast()
	answer := next.Invoke(ctx, inv)
	err := answer.Error()
	if err == nil {
		var stream any
		stream, err = withReceipts(ctx, call, answer.Result())
		answer.SetResult(stream)
	}
	if didNoWork(err, next, inv) {
		call.NotRun()
	} else if err != nil {
		answer.SetError(call.Done(err))
	}
	return answer
}

// receiptConn wraps the connection of a consumer's stream, and passes the receipts of its reply to call.
type receiptConn struct {
	tri.StreamingClientConn
	call *carry.Outgoing
	// callerErr is the Err method of the caller's context.
	callerErr func() error
	// opened is false while withReceipts rebuilds the stream, whose request may already have been sent.
	opened bool
	// begun is true once Receive has been called. ended is true once the call's result is final.
	begun, ended bool
}

func (c *receiptConn) Send(message any) error {
	if !c.opened {
		return nil
	}
	return c.StreamingClientConn.Send(message)
}

func (c *receiptConn) CloseRequest() error {
	if !c.opened {
		return nil
	}
	return c.StreamingClientConn.CloseRequest()
}

func (c *receiptConn) Receive(message any) error {
	err := c.StreamingClientConn.Receive(message)
	// The receipt of a single reply is in the trailers, which dubbo-go reads with a second Receive.
	singleReply := c.Spec().StreamType&tri.StreamTypeServer == 0
	if c.ended || (err == nil && (c.begun || singleReply)) {
		return err
	}

	// This is the first message, or the end of the stream.
	receivedBefore := c.begun
	c.begun = true
	c.ended = err != nil
	var trailer http.Header
	if c.ended {
		trailer = c.ResponseTrailer()
	}
	if err != nil && !errors.Is(err, io.EOF) {
		if receivedBefore && errors.Is(c.callerErr(), context.Canceled) {
			return err // The caller needs no more messages, which does not fail the call.
		}
		return c.call.Done(err, trailer)
	}
	if refused := c.call.Done(nil, c.ResponseHeader(), trailer); refused != nil {
		c.ended = true
		return refused
	}
	return err
}

// withReceipts returns a stream of the same type as stream, whose receipts go to call.
//
// Generated code needs dubbo-go's own stream types, whose connection only an interceptor can replace. A reference
// accepts no interceptor, so withReceipts opens the new stream on streamBuilder.
func withReceipts(ctx context.Context, call *carry.Outgoing, stream any) (any, error) {
	original, ok := stream.(interface {
		Conn() (tri.StreamingClientConn, error)
	})
	if !ok {
		return nil, fmt.Errorf("a stream of type %T cannot take part in a global transaction; use the protocol triple", stream)
	}
	inner, err := original.Conn()
	if err != nil {
		return nil, err
	}
	conn := &receiptConn{StreamingClientConn: inner, call: call, callerErr: ctx.Err}
	defer func() { conn.opened = true }()

	const anyMethod = "stream"
	ctx = context.WithValue(ctx, connKey{}, conn)
	switch inner.Spec().StreamType {
	case tri.StreamTypeClient:
		return streamBuilder().CallClientStream(ctx, anyMethod)
	case tri.StreamTypeServer:
		return streamBuilder().CallServerStream(ctx, tri.NewRequest(nil), anyMethod)
	default:
		return streamBuilder().CallBidiStream(ctx, anyMethod)
	}
}

// streamBuilder is a client that never connects. Its streams use the connection that their context holds under connKey.
var streamBuilder = sync.OnceValue(func() *tri.Client {
	return tri.NewClient(nil, "http://unused.invalid/unused", tri.WithInterceptors(connFromContext{}))
})

type connKey struct{}

// connFromContext is the interceptor of streamBuilder.
type connFromContext struct{}

func (connFromContext) WrapStreamingClient(tri.StreamingClientFunc) tri.StreamingClientFunc {
	return func(ctx context.Context, _ tri.Spec) tri.StreamingClientConn {
		return ctx.Value(connKey{}).(tri.StreamingClientConn)
	}
}

func (connFromContext) WrapUnary(f tri.UnaryFunc) tri.UnaryFunc { return f }

func (connFromContext) WrapUnaryHandler(f tri.UnaryHandlerFunc) tri.UnaryHandlerFunc { return f }

func (connFromContext) WrapStreamingHandler(f tri.StreamingHandlerFunc) tri.StreamingHandlerFunc {
	return f
}
