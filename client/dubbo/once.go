package dubbo

import (
	"context"
	"errors"
	"strings"

	"dubbo.apache.org/dubbo-go/v3/common/constant"
	"dubbo.apache.org/dubbo-go/v3/protocol/base"
	"dubbo.apache.org/dubbo-go/v3/protocol/result"

	"github.com/qiao-tx/qiao/client/dubbo/internal/dubboerr"
)

// keyAttempt is the key of the invocation attribute that holds a call's first attempt.
//
// After an error, the attempt is also stored in an attachment with this key. That is needed for generic calls, for
// which dubbo-go creates a new invocation for each attempt, and shares only the attachments. The attachment is never
// sent.
const keyAttempt = "qiao.attempt"

// attempt records the first attempt of a call. dubbo-go's clusters retry by sending the same invocation again, with the
// same attributes, so a retry can find this record.
type attempt struct {
	// result is nil while the attempt is running.
	result result.Result
}

// attemptKey is the context key of the *attempt that is being sent.
type attemptKey struct{}

// invokeOnce sends a call at most once, because a retry could do the work twice in one transaction. If dubbo-go's
// cluster retries the call, invokeOnce returns the result of the first attempt without sending anything. A call that
// was certainly not sent, or was rejected before its handler ran, may go to another provider.
func invokeOnce(ctx context.Context, next base.Invoker, inv base.Invocation) result.Result {
	earlier, hasEarlier := inv.GetAttribute(keyAttempt)
	if !hasEarlier {
		earlier, hasEarlier = inv.GetAttachmentInterface(keyAttempt).(*attempt)
	}
	// If ctx already has the earlier attempt, this is not a retry: the filter is listed twice in the chain.
	if hasEarlier && ctx.Value(attemptKey{}) != earlier {
		return earlier.(*attempt).resultForRetry()
	}

	timeout, hasTimeout := inv.GetAttachment(constant.TimeoutKey)
	a := &attempt{}
	inv.SetAttribute(keyAttempt, a)
	a.result = invoke(context.WithValue(ctx, attemptKey{}, a), next, inv)
	switch err := a.result.Error(); {
	case didNoWork(err, next, inv):
		delete(inv.Attributes(), keyAttempt)
		// The protocol dubbo has rewritten the timeout in a form that it cannot read at the next attempt.
		delete(inv.Attachments(), constant.TimeoutKey)
		if hasTimeout {
			inv.SetAttachment(constant.TimeoutKey, timeout)
		}
	case err != nil:
		inv.SetAttachment(keyAttempt, a)
	}
	return a.result
}

var errSeveralProviders = errors.New("a call in a global transaction goes to one provider; " +
	"use the cluster failover or failfast, or set Config.AllowRetries if the call is idempotent")

// resultForRetry returns the result to give to a repeated attempt.
func (a *attempt) resultForRetry() result.Result {
	if a.result == nil || a.result.Error() == nil { // This is no retry: the application's own strategy calls several providers.
		return &result.RPCResult{Err: errSeveralProviders}
	}
	return a.result
}

// didNoWork reports whether err proves that the handler of inv has not run. dubbo-go adds prefixes to an error's text.
func didNoWork(err error, next base.Invoker, inv base.Invocation) bool {
	return err != nil && (dubboerr.NotSent(err) || strings.HasSuffix(err.Error(), rejectionOf(next, inv)))
}
