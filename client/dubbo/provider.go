package dubbo

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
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
	deadline := consumerDeadline(ctx, next, inv)
	if id, ok := inv.GetAttachment(carry.KeyCallID); ok {
		ctx = carry.WithCallID(ctx, id, targetOf(next, inv), carry.Via(inv.Attachments()), false /* repeat */, deadline)
	}
	// Remove the transaction from the attachments, because dubbo-go forwards this map to the handler's own calls, and
	// sends it back with the reply.
	removeTransaction(inv.Attachments())
	delete(inv.Attachments(), keyHeaderConvert)

	ctx, in, err := f.policy.Serve(ctx, &received)
	if err != nil {
		return &result.RPCResult{Err: refusalError(next, inv, err)}
	}
	watchConsumer(ctx, in, deadline, next, inv)
	if conn := handlerConn(inv); conn != nil {
		addProvisionalReceipt(conn, in)
	}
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
		adaptErrorForJava(next, inv, answer, requestKeys)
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

func isStream(inv base.Invocation) bool { return handlerConn(inv) != nil }

// adaptErrorForJava rewrites a failed result so that a Dubbo Java consumer receives the handler's error. requestKeys
// lists the keys of the request's attachments. Java cannot read errors in the form in which dubbo-go sends them:
//   - Over dubbo, the error is sent as a java.lang.Throwable, a class that Dubbo Java 3.3 refuses to deserialize.
//     adaptErrorForJava converts it to a RuntimeException.
//   - Over triple, the request's headers are sent back as trailers, which makes Java abort the stream.
//     adaptErrorForJava removes them.
//   - Over triple, the error has the status 17, which only dubbo-go knows. adaptErrorForJava replaces it with UNKNOWN.
func adaptErrorForJava(next base.Invoker, inv base.Invocation, answer result.Result, requestKeys []string) {
	if next.GetURL().Protocol == constant.TriProtocol {
		own := maps.Clone(answer.Attachments()) // The map may be the request's, which other code may be reading.
		for _, key := range requestKeys {
			delete(own, key)
		}
		answer.SetAttachments(own)
		if status, ok := errors.AsType[*triple_protocol.Error](answer.Error()); ok && isFromJava(inv) {
			answer.SetError(withStandardCode(status))
		}
		return
	}
	answer.SetError(javaException(answer.Error()))
}

// isFromJava reports whether a call over triple comes from Dubbo Java. Java names its application. dubbo-go does not, but
// forwards the name that it has received, and then adds its user agent.
func isFromJava(inv base.Invocation) bool {
	_, named := inv.GetAttachment("tri-consumer-appname")
	return named && !strings.HasPrefix(inv.GetAttachmentWithDefaultValue("user-agent", ""), "grpc-go-triple")
}

// withStandardCode returns status with a code that gRPC defines. A dubbo-go consumer must get the original, because it
// retries after every other code.
func withStandardCode(status *triple_protocol.Error) error {
	if status.Code() != triple_protocol.CodeBizError {
		return status
	}
	standard := triple_protocol.NewError(triple_protocol.CodeUnknown, status.Unwrap())
	maps.Copy(standard.Meta(), status.Meta())
	for _, detail := range status.Details() {
		standard.AddDetail(detail)
	}
	return standard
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
