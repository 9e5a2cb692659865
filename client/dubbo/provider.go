package dubbo

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"dubbo.apache.org/dubbo-go/v3/common/constant"
	"dubbo.apache.org/dubbo-go/v3/protocol/base"
	"dubbo.apache.org/dubbo-go/v3/protocol/dubbo/hessian2"
	"dubbo.apache.org/dubbo-go/v3/protocol/result"
	"dubbo.apache.org/dubbo-go/v3/protocol/triple/triple_protocol"
	"github.com/apache/dubbo-go-hessian2/java_exception"

	"github.com/qiao-tx/qiao/client/carry"
	"github.com/qiao-tx/qiao/internal/errdoc"
)

// providerFilter has no state of its own: dubbo-go shares it between calls.
type providerFilter struct{ policy carry.Policy }

// Invoke binds the transaction to the context, and only to it, so nothing is left
// behind on the goroutine.
func (f providerFilter) Invoke(ctx context.Context, next base.Invoker, inv base.Invocation) result.Result {
	var received carry.Received
	for key, value := range inv.Attachments() {
		if value == "" && next.GetURL().Protocol == constant.DubboProtocol {
			continue // dubbo-go makes it of Java's null
		}
		if !forwarded(key, next, inv) {
			received.Add(key, value)
		}
	}
	asynchronous := isAsynchronous(inv)
	// The map is also the one that the handler's own calls forward, and that
	// dubbo-go sends back with the answer.
	removeTransaction(inv.Attachments())
	delete(inv.Attachments(), keyHeaderConvert)
	ctx, in, err := f.policy.Serve(ctx, &received)
	if err != nil {
		return &result.RPCResult{Err: refusal(next, inv, err)}
	}
	deadline := consumerDeadline(ctx, next, inv)
	watch(ctx, in, deadline, next, inv)
	if !asynchronous {
		var end func()
		ctx, end = limitLockWaits(ctx, deadline)
		defer end()
	}
	sent := slices.Collect(maps.Keys(inv.Attachments()))
	var answer result.Result
	receipt, err := in.Run(ctx, func() error {
		answer = next.Invoke(ctx, inv)
		return answer.Error()
	})
	if err != nil {
		answer.SetError(err)
		tellJava(next, answer, sent)
	}
	if receipt != "" {
		attachReceipt(answer, inv, receipt)
	}
	return answer
}

// watch notices a consumer that gives up. Over dubbo it sends nothing then, so only its time-out tells. The reply of a
// stream begins unseen, and its consumer may stop reading it.
func watch(ctx context.Context, in *carry.Incoming, deadline time.Time, next base.Invoker, inv base.Invocation) {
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

// tellJava keeps a handler's error from being lost on its way to Dubbo Java, which
// does not take it as dubbo-go sends it: over dubbo as a java.lang.Throwable, a
// class that Java 3.3 refuses to read; over triple with the request's own headers
// as trailers, at which Java breaks the stream off.
func tellJava(next base.Invoker, answer result.Result, sent []string) {
	if next.GetURL().Protocol == constant.TriProtocol {
		own := maps.Clone(answer.Attachments()) // others may read the request's
		for _, key := range sent {
			delete(own, key)
		}
		answer.SetAttachments(own)
		return
	}
	answer.SetError(javaException(answer.Error()))
}

func javaException(err error) error {
	switch err.(type) {
	case java_exception.Throwabler, *hessian2.GenericException, hessian2.GenericException:
		return err
	}
	return java_exception.NewRuntimeException(errdoc.Strip(err.Error()))
}

// OnResponse implements filter.Filter.
func (providerFilter) OnResponse(_ context.Context, r result.Result, _ base.Invoker, _ base.Invocation) result.Result {
	return r
}

// refusal is the error that the caller sees.
func refusal(next base.Invoker, inv base.Invocation, err error) error {
	err = fmt.Errorf("call of %s refused: %w", inv.MethodName(), err)
	if next.GetURL().Protocol == constant.TriProtocol {
		return triple_protocol.NewError(triple_protocol.CodeInvalidArgument, err)
	}
	return javaException(err)
}
