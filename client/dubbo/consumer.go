package dubbo

import (
	"context"
	"encoding/json"
	"fmt"
	"net/url"
	"strings"

	"dubbo.apache.org/dubbo-go/v3/common/constant"
	"dubbo.apache.org/dubbo-go/v3/protocol/base"
	"dubbo.apache.org/dubbo-go/v3/protocol/result"
	"dubbo.apache.org/dubbo-go/v3/protocol/triple/triple_protocol"
	"github.com/apache/dubbo-go-hessian2/java_exception"

	"github.com/qiao-tx/qiao/client/carry"
	"github.com/qiao-tx/qiao/internal/callfault"
	"github.com/qiao-tx/qiao/internal/inflight"
	"github.com/qiao-tx/qiao/protocol/xid"
)

// keyHeaderConvert is the header in which Dubbo Java tells the letter case of
// attachments, which triple's HTTP/2 headers do not keep.
const keyHeaderConvert = "tri-header-convert"

// consumerFilter has no state of its own: dubbo-go shares it between calls.
type consumerFilter struct{ cfg Config }

// Invoke sends the transaction of ctx along, and no other one: dubbo-go forwards
// what a handler's context received, whatever transaction its calls are made in.
func (f consumerFilter) Invoke(ctx context.Context, next base.Invoker, inv base.Invocation) result.Result {
	removeTransaction(inv.Attachments())
	ctx = withoutHeaders(ctx)
	if xid.Owner(ctx) == "" {
		return next.Invoke(ctx, inv)
	}
	if xid.FromContext(ctx) == "" {
		ctx, _ = send(ctx, next, inv)
		return next.Invoke(ctx, inv)
	}
	if next.GetURL().Protocol == constant.TriProtocol {
		convert, err := headerConvert(inv)
		if err != nil {
			return &result.RPCResult{Err: fmt.Errorf("call of %s: %w", inv.MethodName(), err)}
		}
		inv.SetAttachment(keyHeaderConvert, convert)
	}
	if f.cfg.AllowRetries {
		return invoke(ctx, next, inv)
	}
	return once(ctx, next, inv)
}

// invoke sends a call. Java's exceptions come as results of generic calls over triple; without an error the transaction would
// commit what the provider did not do.
func invoke(ctx context.Context, next base.Invoker, inv base.Invocation) result.Result {
	op := inflight.StartCall(ctx, inv.MethodName()) // of a stream, only its opening
	defer op.Done(nil)                              // after a panic
	ctx, call := send(ctx, next, inv)
	if err := injectFault(ctx, next, inv); err != nil {
		op.Done(err)
		return &result.RPCResult{Err: call.Done(err)}
	}
	if !waitsForOneReply(inv) {
		call.MayOutlast()
	}
	done := expectReceipt(ctx, call, next, inv)
	answer := next.Invoke(ctx, inv)
	if err := awaitReply(ctx, inv); err != nil {
		answer.SetError(err)
	}
	if reply, ok := inv.Reply().(*any); ok && reply != nil && answer.Error() == nil {
		if thrown, ok := (*reply).(java_exception.Throwabler); ok {
			*reply = nil
			answer.SetError(thrown)
		}
	}
	answer.SetError(done(answer))
	op.Done(answer.Error())
	return answer
}

// injectFault applies what server/txtest has planned for a call that waits for one reply.
func injectFault(ctx context.Context, next base.Invoker, inv base.Invocation) error {
	if !waitsForOneReply(inv) {
		return nil
	}
	return callfault.Inject(ctx, callfault.RPC, inv.MethodName(), func() { next.Invoke(ctx, inv) })
}

// awaitReply lets server/txtest delay the reply of such a call.
func awaitReply(ctx context.Context, inv base.Invocation) error {
	if !waitsForOneReply(inv) {
		return nil
	}
	return callfault.AwaitReply(ctx, inv.MethodName())
}

func waitsForOneReply(inv base.Invocation) bool {
	return inv.GetAttributeWithDefaultValue(constant.CallTypeKey, constant.CallUnary) == constant.CallUnary &&
		inv.GetAttachmentWithDefaultValue(constant.AsyncKey, "") != "true"
}

// OnResponse implements filter.Filter.
func (consumerFilter) OnResponse(_ context.Context, r result.Result, _ base.Invoker, _ base.Invocation) result.Result {
	return r
}

// send begins a call, and sets its attachments as plain strings: Java casts them to String.
func send(ctx context.Context, next base.Invoker, inv base.Invocation) (context.Context, *carry.Outgoing) {
	to := target(next, inv)
	ctx, call := carry.Send(ctx, to, nil)
	for _, pair := range call.Replace(nil) {
		if pair[0] == carry.KeyCall {
			pair[1] += carry.Via(inv.Attachments()) + targetParameter + url.PathEscape(to)
		}
		inv.SetAttachment(pair[0], pair[1])
	}
	return ctx, call
}

// headerConvert tells Dubbo Java the case of our keys, which arrive in lower case,
// and keeps what the caller says there of others. The filters of older Seata
// versions read upper case only.
func headerConvert(inv base.Invocation) (string, error) {
	var convert map[string]string
	if raw, ok := inv.GetAttachment(keyHeaderConvert); ok && raw != "" {
		text, err := url.QueryUnescape(raw)
		if err == nil {
			err = json.Unmarshal([]byte(text), &convert)
		}
		if err != nil {
			return "", fmt.Errorf("attachment %s: want an escaped JSON object of strings: %w", keyHeaderConvert, err)
		}
	}
	if convert == nil {
		convert = make(map[string]string, 2)
	}
	for _, key := range []string{xid.Key, xid.KeyBranchType} {
		convert[strings.ToLower(key)] = key
	}
	text, err := json.Marshal(convert)
	return url.QueryEscape(string(text)), err
}

// removeTransaction takes what belongs to the transaction out of attachments or
// headers.
func removeTransaction[V any, M ~map[string]V](attachments M) {
	for key := range attachments {
		if carry.IsKey(key) {
			delete(attachments, key)
		}
	}
}

// withoutHeaders takes our keys out of the headers that triple would send.
func withoutHeaders(ctx context.Context) context.Context {
	headers := triple_protocol.ExtractFromOutgoingContext(ctx)
	for key := range headers {
		if carry.IsKey(key) {
			headers = headers.Clone() // the context's may be read at the same time
			removeTransaction(headers)
			return triple_protocol.NewOutgoingContext(ctx, headers)
		}
	}
	return ctx
}
