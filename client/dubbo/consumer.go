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
	"github.com/qiao-tx/qiao/client/dubbo/internal/dubboerr"
	"github.com/qiao-tx/qiao/internal/callfault"
	"github.com/qiao-tx/qiao/internal/inflight"
	"github.com/qiao-tx/qiao/protocol/xid"
)

// keyHeaderConvert is the header in which Dubbo Java records the original letter case of attachment keys. It is needed
// because triple sends attachments as HTTP/2 headers, which are in lower case.
const keyHeaderConvert = "tri-header-convert"

// consumerFilter adds the global transaction to the outgoing calls to one provider. It must hold no state of a call,
// because dubbo-go shares it between calls.
type consumerFilter struct {
	cfg     Config
	replies replyChecker
}

// Invoke sends the call with the transaction of ctx. It first removes any existing transaction attachments, because
// dubbo-go forwards the attachments that a handler received to all the handler's calls, even to calls in another
// transaction.
func (f *consumerFilter) Invoke(ctx context.Context, next base.Invoker, inv base.Invocation) result.Result {
	ctx = withoutTransactionHeaders(ctx)
	removeTransaction(inv.Attachments())
	next = checkedInvoker{next, &f.replies}
	if xid.Owner(ctx) == "" {
		return invokeOutside(ctx, next, inv)
	}
	if xid.FromContext(ctx) == "" { // A confirm, a cancel or a compensation is calling on behalf of its transaction.
		ctx, _ = attachTransaction(ctx, next, inv)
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
	return invokeOnce(ctx, next, inv)
}

// keyRepeated is the attachment of a call outside of a transaction that may already have run. Its value is the call's
// target, so that it means nothing to other services to which it is forwarded.
const keyRepeated = "qiao-repeated"

// invokeOutside sends a call that has no transaction. If its outcome is unknown, dubbo-go's retry will carry keyRepeated.
func invokeOutside(ctx context.Context, next base.Invoker, inv base.Invocation) result.Result {
	if mustRun(ctx) {
		inv.SetAttachment(keyMustRun, "true")
	}
	answer := next.Invoke(ctx, inv)
	err := answer.Error()
	mayHaveRun := err != nil && !dubboerr.IsException(err) && !didNoWork(err, next, inv)
	// The other attempts of such a strategy are no retries, and may be reading the attachments right now.
	if mayHaveRun && !callsSeveral(next.GetURL().GetParam(constant.ClusterKey, "")) {
		inv.SetAttachment(keyRepeated, url.PathEscape(targetOf(next, inv)))
	}
	return answer
}

// invoke sends a call in a transaction, and records its outcome and its receipt: the
// list of the provider's work, which the commit verifies.
//
// In a generic call over triple, a Java exception arrives as the result. invoke converts it to an error, because the
// transaction would otherwise commit although the provider has failed.
func invoke(ctx context.Context, next base.Invoker, inv base.Invocation) result.Result {
	op := inflight.StartCall(ctx, inv.MethodName()) // For a stream, this tracks only the opening.
	defer op.Done(nil)                              // This takes effect only after a panic.
	ctx, call := attachTransaction(ctx, next, inv)
	if err := injectFault(ctx, next, inv); err != nil {
		op.Done(err)
		return &result.RPCResult{Err: call.Done(err)}
	}

	if !isSyncUnary(inv) {
		call.MayOutlast()
	}
	recordResult := expectReceipt(ctx, call, next, inv)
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
	if didNoWork(answer.Error(), next, inv) {
		call.NotRun()
	} else {
		answer.SetError(recordResult(answer))
	}
	op.Done(answer.Error())
	return answer
}

// injectFault applies the fault that a test has planned with server/txtest, if any. Faults apply only to synchronous
// unary calls.
func injectFault(ctx context.Context, next base.Invoker, inv base.Invocation) error {
	if !isSyncUnary(inv) {
		return nil
	}
	return callfault.Inject(ctx, callfault.RPC, inv.MethodName(), func() { next.Invoke(ctx, inv) })
}

// awaitReply lets server/txtest delay the reply of a synchronous unary call.
func awaitReply(ctx context.Context, inv base.Invocation) error {
	if !isSyncUnary(inv) {
		return nil
	}
	return callfault.AwaitReply(ctx, inv.MethodName())
}

// isSyncUnary reports whether inv is a synchronous unary call.
func isSyncUnary(inv base.Invocation) bool {
	return inv.GetAttributeWithDefaultValue(constant.CallTypeKey, constant.CallUnary) == constant.CallUnary &&
		inv.GetAttachmentWithDefaultValue(constant.AsyncKey, "") != "true"
}

// OnResponse implements filter.Filter.
func (*consumerFilter) OnResponse(_ context.Context, r result.Result, _ base.Invoker, _ base.Invocation) result.Result {
	return r
}

// attachTransaction begins tracking a call, and adds the transaction to its attachments. The values are plain strings, because Java
// casts them to String.
func attachTransaction(ctx context.Context, next base.Invoker, inv base.Invocation) (context.Context, *carry.Outgoing) {
	targetName := targetOf(next, inv)
	ctx, call := carry.Send(ctx, targetName, nil)
	call.SetTarget(next.GetURL().Location)
	for _, pair := range call.Replace(nil) {
		// KeyCall asks the provider for a receipt. Add the names of the sender and
		// of the called method, so that a provider can recognize the value if
		// another service forwards it.
		if pair[0] == carry.KeyCall {
			pair[1] += carry.Via(inv.Attachments()) + targetParameter + url.PathEscape(targetName)
		}
		inv.SetAttachment(pair[0], pair[1])
	}
	return ctx, call
}

// headerConvert returns the value of keyHeaderConvert for inv. It adds the upper-case spelling of the transaction's
// keys to any entries that the application has set. The keys would otherwise reach Java in lower case, and the filters
// of older Seata versions read only upper case.
func headerConvert(inv base.Invocation) (string, error) {
	var convert map[string]string
	if raw, ok := inv.GetAttachment(keyHeaderConvert); ok && raw != "" {
		var err error
		convert, err = parseHeaderConvert(raw)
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

// parseHeaderConvert decodes a value of keyHeaderConvert, which is a URL-escaped JSON object.
func parseHeaderConvert(raw string) (map[string]string, error) {
	text, err := url.QueryUnescape(raw)
	if err != nil {
		return nil, err
	}
	var convert map[string]string
	err = json.Unmarshal([]byte(text), &convert)
	return convert, err
}

// removeTransaction deletes the keys that carry a transaction from a map of attachments or headers.
func removeTransaction[V any, M ~map[string]V](attachments M) {
	for key := range attachments {
		if carry.IsKey(key) {
			delete(attachments, key)
		}
	}
}

// withoutTransactionHeaders returns a context whose outgoing triple headers carry no transaction.
func withoutTransactionHeaders(ctx context.Context) context.Context {
	headers := triple_protocol.ExtractFromOutgoingContext(ctx)
	for key := range headers {
		if carry.IsKey(key) {
			headers = headers.Clone() // Other goroutines may be reading the original.
			removeTransaction(headers)
			return triple_protocol.NewOutgoingContext(ctx, headers)
		}
	}
	return ctx
}
