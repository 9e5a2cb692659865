package dubbo

import (
	"context"
	"fmt"
	"maps"
	"strconv"
	"sync/atomic"

	"dubbo.apache.org/dubbo-go/v3/common"
	"dubbo.apache.org/dubbo-go/v3/common/constant"
	"dubbo.apache.org/dubbo-go/v3/protocol/base"
	"dubbo.apache.org/dubbo-go/v3/protocol/invocation"
	"dubbo.apache.org/dubbo-go/v3/protocol/result"
	"dubbo.apache.org/dubbo-go/v3/remoting"

	"github.com/qiao-tx/qiao/internal/inflight"
	"github.com/qiao-tx/qiao/tm"
)

// This file waits for the asynchronous and one-way calls whose work Qiao relies on. Such a call returns before its work
// is done, so a commit could overtake it. A one-way call is sent as an asynchronous call, so that it has a reply.

// isAsync reports whether dubbo-go would return from inv without waiting for a reply. Only the protocol dubbo does that.
func isAsync(next base.Invoker, inv base.Invocation) bool {
	async, _ := strconv.ParseBool(inv.GetAttachmentWithDefaultValue(constant.AsyncKey, ""))
	return async && next.GetURL().Protocol == constant.DubboProtocol
}

// asyncReply is the reply of an asynchronous call.
type asyncReply struct {
	arrived chan common.CallbackResponse
	// settled is set by the reply or by the end of the wait for it, whichever comes first.
	settled atomic.Bool
	// callback is the application's, and does nothing for a one-way call.
	callback func(common.CallbackResponse)
}

// interceptReply makes dubbo-go deliver the reply of inv to the result, and not to the application. A reply that comes
// after await has given up goes straight to the application, which may be waiting for its callback.
func interceptReply(inv *invocation.RPCInvocation) *asyncReply {
	r := &asyncReply{arrived: make(chan common.CallbackResponse, 1), callback: func(common.CallbackResponse) {}}
	if callback, ok := inv.CallBack().(func(common.CallbackResponse)); ok {
		r.callback = callback
	}
	inv.SetCallBack(func(response common.CallbackResponse) {
		if r.settled.Swap(true) {
			r.callback(response)
			return
		}
		r.arrived <- response
	})
	if inv.Reply() == nil {
		inv.SetReply(new(any))
	}
	return r
}

// await waits for the reply, and returns its result. The application's callback is still to be called with delivered,
// unless that is nil. dubbo-go has no timeout for such a reply, so await waits as long as a transaction may last.
func (r *asyncReply) await(ctx context.Context) (answer result.Result, delivered common.CallbackResponse) {
	if _, limited := ctx.Deadline(); !limited {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, tm.DefaultTimeout)
		defer cancel()
	}
	select {
	case <-ctx.Done():
		if !r.settled.Swap(true) {
			return &result.RPCResult{Err: fmt.Errorf("no reply to an asynchronous call: %w", context.Cause(ctx))}, nil
		}
		delivered = <-r.arrived
	case delivered = <-r.arrived:
	}
	return resultOf(delivered), delivered
}

// resultOf returns the result inside the argument of an asynchronous call's callback.
func resultOf(delivered common.CallbackResponse) result.Result {
	outcome, _ := delivered.(remoting.AsyncCallbackResponse)
	response, _ := outcome.Reply.(*remoting.Response)
	if response == nil {
		return &result.RPCResult{Err: fmt.Errorf("unexpected reply of type %T", outcome.Reply)}
	}
	answer, ok := response.Result.(*result.RPCResult)
	if !ok {
		answer = new(result.RPCResult)
	}
	if answer.Err == nil {
		answer.Err = response.Error
	}
	return answer
}

// invokeAsTask sends an asynchronous call in the transaction of scope, and returns at once. The commit, or the handler's
// reply, waits for the call and its callback as for a function of tm.Go. It fails if the call does.
func invokeAsTask(ctx context.Context, scope *inflight.Scope, next base.Invoker, inv *invocation.RPCInvocation) result.Result {
	ctx, call := attachTransaction(ctx, next, inv)
	record := expectReceipt(ctx, call, next, inv)
	reply := interceptReply(inv)
	sent := make(chan bool, 1)
	err := scope.Go(ctx, func(ctx context.Context) error {
		if !<-sent {
			return nil
		}
		answer, delivered := reply.await(ctx)
		record(answer)
		if err := answer.Error(); err != nil && !(isHandlerError(err) && inflight.AcceptsErrors(ctx)) {
			scope.Fail(fmt.Errorf("the asynchronous call %s failed: %w", inv.MethodName(), err))
		}
		if delivered != nil {
			reply.callback(delivered)
		}
		return nil
	})
	if err != nil {
		call.NotRun()
		return &result.RPCResult{Err: fmt.Errorf("asynchronous call of %s: %w", inv.MethodName(), err)}
	}

	defer close(sent)
	answer := next.Invoke(ctx, inv)
	if answer.Error() != nil { // The caller gets this error itself.
		record(answer)
		return answer
	}
	sent <- true
	return answer
}

// awaitingInvoker makes an asynchronous call, and waits for its reply. It serves code whose end nothing else could delay,
// such as a confirm or the delivery of a message.
type awaitingInvoker struct{ base.Invoker }

func (a awaitingInvoker) Invoke(ctx context.Context, inv base.Invocation) result.Result {
	own := copyInvocation(inv)
	reply := interceptReply(own)
	if sending := a.Invoker.Invoke(ctx, own); sending.Error() != nil {
		return sending
	}
	answer, delivered := reply.await(ctx)
	forCaller := &result.RPCResult{Err: answer.Error(), Rest: answer.Result(), Attrs: maps.Clone(answer.Attachments())}
	if delivered != nil {
		go reply.callback(delivered) // The callback may wait for the caller, and may change answer.
	}
	return forCaller
}
