package dubbo

import (
	"context"
	"fmt"
	"maps"
	"net/url"
	"slices"
	"sync/atomic"
	"time"

	"dubbo.apache.org/dubbo-go/v3/common/constant"
	"dubbo.apache.org/dubbo-go/v3/protocol/base"
	"dubbo.apache.org/dubbo-go/v3/protocol/result"
	"dubbo.apache.org/dubbo-go/v3/protocol/triple/triple_protocol"
	"github.com/apache/dubbo-go-hessian2/java_exception"

	"github.com/qiao-tx/qiao/client/carry"
	"github.com/qiao-tx/qiao/client/dubbo/internal/dubboerr"
	"github.com/qiao-tx/qiao/internal/errdoc"
	"github.com/qiao-tx/qiao/internal/inflight"
)

// providerFilter joins incoming calls to their caller's global transaction. It must hold no state of a call, because
// dubbo-go shares it between calls.
type providerFilter struct{ policy carry.Policy }

// runningHandlers counts the unary calls that the process is serving.
var runningHandlers atomic.Int64

// Invoke calls the handler with a context that carries the received transaction. It
// adds a receipt to the reply: the list of the handler's work, which the commit
// verifies. The transaction is stored only in that context, so it cannot leak into
// later calls on the same goroutine.
func (f providerFilter) Invoke(ctx context.Context, next base.Invoker, inv base.Invocation) result.Result {
	if !isStream(inv) { // A stream, such as a health watch, may stay open for ever.
		runningHandlers.Add(1)
		defer runningHandlers.Add(-1)
	}
	var received carry.Received
	for key, value := range inv.Attachments() {
		if value == "" && next.GetURL().Protocol == constant.DubboProtocol {
			continue // dubbo-go decodes Java's null as an empty string.
		}
		if !isForwardedCallKey(key, next, inv) {
			received.Add(key, value)
		}
	}
	asynchronous := isAsynchronous(inv)
	// Remove the transaction from the attachments, because dubbo-go forwards this map to the handler's own calls, and
	// sends it back with the reply.
	removeTransaction(inv.Attachments())
	delete(inv.Attachments(), keyHeaderConvert)
	if repeated, ok := inv.GetAttachment(keyRepeated); ok {
		delete(inv.Attachments(), keyRepeated)
		if target := targetOf(next, inv); repeated == url.PathEscape(target) {
			ctx = inflight.WithRepeatedCall(ctx, target)
		}
	}

	ctx, in, err := f.policy.Serve(ctx, &received)
	if err != nil {
		return &result.RPCResult{Err: refusalError(next, inv, err)}
	}
	deadline := consumerDeadline(ctx, next, inv)
	watchConsumer(ctx, in, deadline, next, inv)
	if !asynchronous {
		var end func()
		ctx, end = limitLockWaits(ctx, deadline)
		defer end()
	}

	requestKeys := slices.Collect(maps.Keys(inv.Attachments()))
	var answer result.Result
	receipt, err := in.Run(ctx, func() error {
		answer = next.Invoke(ctx, inv)
		return answer.Error()
	})
	if err != nil {
		answer.SetError(err)
		adaptErrorForJava(next, answer, requestKeys)
	}
	if receipt != "" {
		attachReceipt(answer, inv, receipt)
	}
	return answer
}

// watchConsumer arranges for the coordinator to be notified if the consumer gives up on the call (see carry.Incoming.Watch).
//
// Over the protocol dubbo, a consumer sends nothing when it gives up, so its timeout is the only evidence. Streams are
// not watched, because a filter cannot see when their reply begins, and their consumer is allowed to stop reading.
func watchConsumer(ctx context.Context, in *carry.Incoming, deadline time.Time, next base.Invoker, inv base.Invocation) {
	cancellable := next.GetURL().Protocol == constant.TriProtocol && !isStream(inv)
	if cancellable || !deadline.IsZero() {
		in.Watch(ctx, deadline)
	}
}

func isStream(inv base.Invocation) bool {
	return slices.ContainsFunc(inv.Arguments(), func(argument any) bool {
		_, ok := argument.(interface {
			Conn() triple_protocol.StreamingHandlerConn
		})
		return ok
	})
}

// adaptErrorForJava rewrites a failed result so that a Dubbo Java consumer receives the handler's error. requestKeys
// lists the keys of the request's attachments. Java cannot read errors in the form in which dubbo-go sends them:
//   - Over dubbo, the error is sent as a java.lang.Throwable, a class that Dubbo Java 3.3 refuses to deserialize.
//     adaptErrorForJava converts it to a RuntimeException.
//   - Over triple, the request's headers are sent back as trailers, which makes Java abort the stream.
//     adaptErrorForJava removes them.
func adaptErrorForJava(next base.Invoker, answer result.Result, requestKeys []string) {
	if next.GetURL().Protocol == constant.TriProtocol {
		own := maps.Clone(answer.Attachments()) // The map may be the request's, which other code may be reading.
		for _, key := range requestKeys {
			delete(own, key)
		}
		answer.SetAttachments(own)
		return
	}
	answer.SetError(javaException(answer.Error()))
}

// javaException converts err to a java.lang.RuntimeException, unless it already is a Java exception.
func javaException(err error) error {
	if _, _, ok := dubboerr.Exception(err); ok {
		return err
	}
	return java_exception.NewRuntimeException(errdoc.Strip(err.Error()))
}

// OnResponse implements filter.Filter.
func (providerFilter) OnResponse(_ context.Context, r result.Result, _ base.Invoker, _ base.Invocation) result.Result {
	return r
}

// refusalError returns the error for a call that cannot join its transaction, in the form that suits the call's protocol.
func refusalError(next base.Invoker, inv base.Invocation, err error) error {
	err = fmt.Errorf("call of %s refused: %w", inv.MethodName(), err)
	if next.GetURL().Protocol == constant.TriProtocol {
		return triple_protocol.NewError(triple_protocol.CodeInvalidArgument, err)
	}
	return javaException(err)
}
