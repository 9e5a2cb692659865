package dubbo

import (
	"context"
	"errors"
	"maps"
	"strings"
	"sync"

	"dubbo.apache.org/dubbo-go/v3/common/constant"
	"dubbo.apache.org/dubbo-go/v3/protocol/base"
	"dubbo.apache.org/dubbo-go/v3/protocol/invocation"
	"dubbo.apache.org/dubbo-go/v3/protocol/result"
	"dubbo.apache.org/dubbo-go/v3/protocol/triple/triple_protocol"

	"github.com/qiao-tx/qiao/client/carry"
	"github.com/qiao-tx/qiao/client/dubbo/internal/dubboerr"
	"github.com/qiao-tx/qiao/protocol/ext"
	"github.com/qiao-tx/qiao/tm"
)

// This file keeps the attempts of one call from doing its work twice. dubbo-go's clusters make an attempt by passing the
// same invocation through the filters again. In a transaction, only one attempt is sent. Outside, all attempts carry the
// same ID, with which the providers let only one of them commit.

const (
	// keyAttempts is the attribute of an invocation that holds its *attempts. It can also be an attachment, because the
	// filter for generic calls creates a new invocation for each attempt, and shares only the attachments. It is never sent.
	keyAttempts = "qiao.attempts"
	// keyCopy is the attribute that marks the result of copyInvocation.
	keyCopy = "qiao.copy"
)

// attempts holds the state that the attempts of one call share.
type attempts struct {
	mu sync.Mutex
	// id is empty until an attempt outside of a transaction is sent.
	id ext.CallID
	// running holds a channel for each attempt that was sent, which is closed when it has ended. Only the strategy
	// forking runs several at once.
	running []chan struct{}
	// answer is the latest result of a handler itself: a success or an exception.
	answer result.Result
	// final is the result for all further attempts, which are not sent.
	final result.Result
}

// invocationsMu guards the maps of the invocations that the cluster passes in. The attempts of forking share them.
var invocationsMu sync.Mutex

// newAttempt returns the state of the call inv, and a copy of inv for one attempt.
func newAttempt(inv base.Invocation) (*attempts, *invocation.RPCInvocation) {
	invocationsMu.Lock()
	defer invocationsMu.Unlock()
	a, found := inv.GetAttributeWithDefaultValue(keyAttempts, nil).(*attempts)
	if !found {
		a, found = inv.GetAttachmentInterface(keyAttempts).(*attempts)
	}
	if !found {
		a = new(attempts)
		inv.SetAttribute(keyAttempts, a)
		if inv.IsGenericInvocation() {
			inv.SetAttachment(keyAttempts, a)
		}
	}
	return a, copyInvocation(inv)
}

// attachTo lets a retry find a through the attachments of inv, in case an outer filter replaces the invocation.
func (a *attempts) attachTo(inv base.Invocation) {
	invocationsMu.Lock()
	defer invocationsMu.Unlock()
	inv.SetAttachment(keyAttempts, a)
}

// copyInvocation returns a copy of inv that the filter may change. The protocol dubbo changes it too: it rewrites the
// timeout in a form that it would read as 0 at the next attempt.
func copyInvocation(inv base.Invocation) *invocation.RPCInvocation {
	own := invocation.NewRPCInvocationWithOptions(
		invocation.WithMethodName(inv.MethodName()),
		invocation.WithArguments(inv.Arguments()),
		invocation.WithParameterTypes(inv.ParameterTypes()),
		invocation.WithParameterTypeNames(inv.ParameterTypeNames()),
		invocation.WithParameterValues(inv.ParameterValues()),
		invocation.WithParameterRawValues(inv.ParameterRawValues()),
		invocation.WithReply(inv.Reply()),
		invocation.WithInvoker(inv.Invoker()),
		invocation.WithAttachments(maps.Clone(inv.Attachments())),
	)
	if rpc, ok := inv.(*invocation.RPCInvocation); ok {
		own.SetCallBack(rpc.CallBack())
	}
	maps.Copy(own.Attributes(), inv.Attributes())
	delete(own.Attachments(), keyAttempts)
	own.SetAttribute(keyCopy, true)
	return own
}

var errSeveralProviders = errors.New("a call in a global transaction goes to one provider; " +
	"use the cluster failover or failfast, or set Config.AllowRetries if the call is idempotent")

// sendOnce sends a call in a transaction at most once, because a retry could do the work twice in that transaction. A
// retry gets the error of the first attempt. A call that was certainly not sent, or was rejected before its handler ran,
// may go to another provider.
func (a *attempts) sendOnce(ctx context.Context, next base.Invoker, inv *invocation.RPCInvocation) result.Result {
	// An attempt that follows no failure is no retry: the application's own strategy calls several providers.
	if final := a.setFinal(&result.RPCResult{Err: errSeveralProviders}); final != nil {
		return final
	}
	answer := invoke(ctx, next, inv)

	a.mu.Lock()
	defer a.mu.Unlock()
	switch err := answer.Error(); {
	case didNoWork(err, next, inv):
		a.final = nil
	case err != nil:
		a.final = answer
	}
	return answer
}

// setFinal sets the result for further attempts, unless it is set. It returns the earlier value. final may be nil.
func (a *attempts) setFinal(final result.Result) (earlier result.Result) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.final != nil {
		return a.final
	}
	a.final = final
	return nil
}

// sendIdentified sends an attempt of a unary call that is in no transaction, with the call's ID.
func (a *attempts) sendIdentified(ctx context.Context, next base.Invoker, inv base.Invocation) result.Result {
	ended := make(chan struct{})
	end := sync.OnceFunc(func() { close(ended) })
	defer end()

	a.mu.Lock()
	if a.id.ID == "" {
		a.id = carry.NewCallID(targetOf(next, inv), carry.Via(inv.Attachments()))
	}
	id := a.id
	a.id.Repeat = true
	a.running = append(a.running, ended)
	a.mu.Unlock()

	inv.SetAttachment(carry.KeyCallID, id.String())
	answer := next.Invoke(ctx, inv)
	err := answer.Error()
	refused := err != nil && strings.Contains(err.Error(), tm.ErrRepeatedCall.Error())

	a.mu.Lock()
	forks := strategyOf(next) == constant.ClusterKeyForking
	switch {
	case err == nil && !forks: // The call is over. If the invocation is used again, that is a new call.
		a.id, a.running, a.answer = ext.CallID{}, nil, nil
	case didNoWork(err, next, inv) && !forks:
		a.id.Repeat = id.Repeat
	case err == nil, !refused && isHandlerError(err):
		a.answer = answer
	}
	a.mu.Unlock()

	if !refused {
		return answer
	}
	end()
	return a.answerInsteadOf(answer)
}

// answerInsteadOf returns the result for an attempt that its provider has refused as a repetition. That is the answer of
// the attempt that has committed, if it arrives, and otherwise the refusal.
func (a *attempts) answerInsteadOf(refusal result.Result) result.Result {
	a.mu.Lock()
	running := a.running
	a.mu.Unlock()
	for _, ended := range running {
		<-ended
	}

	a.mu.Lock()
	defer a.mu.Unlock()
	a.final = refusal
	if a.answer != nil {
		a.final = a.answer
	}
	return a.final
}

// didNoWork reports whether err proves that the handler of inv has not run. dubbo-go adds prefixes to an error's text.
func didNoWork(err error, next base.Invoker, inv base.Invocation) bool {
	return err != nil && (dubboerr.NotSent(err) || strings.HasSuffix(err.Error(), rejectionOf(next, inv)))
}

// isHandlerError reports whether err is the error that a handler has returned, as opposed to a failure of the transport.
func isHandlerError(err error) bool {
	return dubboerr.IsException(err) || triple_protocol.CodeOf(err) == triple_protocol.CodeBizError
}

// strategyOf returns the name of the cluster strategy of the reference that next belongs to.
func strategyOf(next base.Invoker) string { return next.GetURL().GetParam(constant.ClusterKey, "") }
