package dubbo

import (
	"context"
	"encoding/json"
	"fmt"
	"net/url"
	"strings"
	"sync"

	"dubbo.apache.org/dubbo-go/v3/common/constant"
	"dubbo.apache.org/dubbo-go/v3/protocol/base"
	"dubbo.apache.org/dubbo-go/v3/protocol/invocation"
	"dubbo.apache.org/dubbo-go/v3/protocol/result"
	"dubbo.apache.org/dubbo-go/v3/protocol/triple/triple_protocol"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"
	"google.golang.org/protobuf/types/descriptorpb"

	"github.com/qiao-tx/qiao/client/carry"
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
	// prepared guards the call of keepJavaErrors, which precedes the first call.
	prepared sync.Once
}

// Invoke sends one attempt of a call, with the transaction of ctx. It first removes any existing attachments of Qiao's,
// because dubbo-go forwards the attachments that a handler received to all the handler's calls, even to calls in another
// transaction.
func (f *consumerFilter) Invoke(ctx context.Context, next base.Invoker, shared base.Invocation) result.Result {
	if _, listedTwice := shared.GetAttribute(keyCopy); listedTwice {
		return next.Invoke(ctx, shared)
	}
	f.prepared.Do(func() { keepJavaErrors(next) })
	attempts, inv := newAttempt(shared)
	answer := f.attempt(ctx, attempts, next, inv)
	if answer.Error() != nil {
		attempts.attachTo(shared)
	}
	return answer
}

// attempt implements Invoke. inv is this attempt's own copy of the invocation.
func (f *consumerFilter) attempt(ctx context.Context, attempts *attempts, next base.Invoker, inv *invocation.RPCInvocation) result.Result {
	if final := attempts.setFinal(nil); final != nil {
		return final
	}
	ctx = withoutTransactionHeaders(ctx)
	removeTransaction(inv.Attachments())
	next = exceptionDecoder{checkedInvoker{next, &f.replies}, attempts}
	if xid.FromContext(ctx) == "" {
		return invokeOutside(ctx, attempts, next, inv)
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
	return attempts.sendOnce(ctx, next, inv)
}

// invokeOutside sends an attempt of a call that is in no transaction.
func invokeOutside(ctx context.Context, attempts *attempts, next base.Invoker, inv *invocation.RPCInvocation) result.Result {
	if xid.Owner(ctx) != "" { // A confirm, a cancel or a compensation is calling on behalf of its transaction.
		ctx, _ = attachTransaction(ctx, next, inv)
	} else if mustRun(ctx) {
		inv.SetAttachment(keyMustRun, "true")
	}
	if isAsync(next, inv) && mustRun(ctx) {
		next = awaitingInvoker{next}
	}
	// Each provider of a broadcast is meant to do the work.
	if !isUnary(inv) || strategyOf(next) == constant.ClusterKeyBroadcast {
		return next.Invoke(ctx, inv)
	}
	return attempts.sendIdentified(ctx, next, inv)
}

// invoke sends a call in a transaction, and records its outcome and its receipt: the
// list of the provider's work, which the commit verifies.
func invoke(ctx context.Context, next base.Invoker, inv *invocation.RPCInvocation) result.Result {
	if isAsync(next, inv) {
		if scope := inflight.ScopeOf(ctx); scope != nil {
			return invokeAsTask(ctx, scope, next, inv)
		}
		next = awaitingInvoker{next}
	}
	if !isUnary(inv) {
		return openStream(ctx, next, inv)
	}

	op := inflight.StartCall(ctx, inv.MethodName())
	defer op.Done(nil) // This takes effect only after a panic.
	ctx, call := attachTransaction(ctx, next, inv)
	// A test with server/txtest may inject a fault here, and may delay the reply.
	if err := callfault.Inject(ctx, callfault.RPC, inv.MethodName(), func() { next.Invoke(ctx, copyInvocation(inv)) }); err != nil {
		op.Done(err)
		return &result.RPCResult{Err: call.Done(err)}
	}
	record := expectReceipt(ctx, call, next, inv)
	answer := next.Invoke(ctx, inv)
	if err := callfault.AwaitReply(ctx, inv.MethodName()); err != nil {
		answer.SetError(err)
	}
	record(answer)
	op.Done(answer.Error())
	return answer
}

// isUnary reports whether a consumer's call has one request and one reply.
func isUnary(inv base.Invocation) bool {
	return inv.GetAttributeWithDefaultValue(constant.CallTypeKey, constant.CallUnary) == constant.CallUnary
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
	if hasNoSideEffects(next, inv) {
		call.MayBeCached()
	}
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

// hasNoSideEffects reports whether the called method is declared in Protobuf with idempotency_level = NO_SIDE_EFFECTS. Its
// reply then needs no receipt.
func hasNoSideEffects(next base.Invoker, inv base.Invocation) bool {
	descriptor, err := protoregistry.GlobalFiles.FindDescriptorByName(protoreflect.FullName(next.GetURL().Service() + "." + inv.MethodName()))
	if err != nil {
		return false
	}
	options, _ := descriptor.Options().(*descriptorpb.MethodOptions)
	return options.GetIdempotencyLevel() == descriptorpb.MethodOptions_NO_SIDE_EFFECTS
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

// isOwnKey reports whether key carries a transaction or the ID of a call.
func isOwnKey(key string) bool { return carry.IsKey(key) || strings.EqualFold(key, carry.KeyCallID) }

// removeTransaction deletes the keys for which isOwnKey is true from a map of attachments or headers.
func removeTransaction[V any, M ~map[string]V](attachments M) {
	for key := range attachments {
		if isOwnKey(key) {
			delete(attachments, key)
		}
	}
}

// withoutTransactionHeaders returns a context whose outgoing triple headers carry no transaction.
func withoutTransactionHeaders(ctx context.Context) context.Context {
	headers := triple_protocol.ExtractFromOutgoingContext(ctx)
	for key := range headers {
		if isOwnKey(key) {
			headers = headers.Clone() // Other goroutines may be reading the original.
			removeTransaction(headers)
			return triple_protocol.NewOutgoingContext(ctx, headers)
		}
	}
	return ctx
}
