package dubbo

import (
	"context"
	"errors"
	"fmt"
	"hash/crc32"
	"log/slog"
	"reflect"
	"strings"
	"sync"
	"sync/atomic"

	"dubbo.apache.org/dubbo-go/v3/common/constant"
	"dubbo.apache.org/dubbo-go/v3/filter"
	"dubbo.apache.org/dubbo-go/v3/protocol/base"
	"dubbo.apache.org/dubbo-go/v3/protocol/result"
	"dubbo.apache.org/dubbo-go/v3/protocol/triple/triple_protocol"

	"github.com/qiao-tx/qiao/client/carry"
	"github.com/qiao-tx/qiao/internal/inflight"
	"github.com/qiao-tx/qiao/internal/sqlctx"
	"github.com/qiao-tx/qiao/protocol/xid"
)

// This file turns rejected calls into errors. When a rate limit or a shutdown rejects a call, dubbo-go replies with an
// empty success. An order would then commit without its stock, and a saga would record a step that never ran.
//
// A provider with Qiao's filter watches its limiters, and replies with an error instead. A consumer also recognizes the
// empty reply itself, because the provider of a saga's step or of a message may not use Qiao at all.

// keyMustRun is the attachment of a call that must reach its handler although it carries no transaction.
const keyMustRun = "qiao-must-run"

// mustRun reports whether Qiao records the success of a call with ctx as work that has been done. That is so in a
// transaction, a TCC function, a saga and the delivery of a message.
func mustRun(ctx context.Context) bool {
	return xid.Owner(ctx) != "" || sqlctx.IsCallback(ctx) || inflight.IsDelivery(ctx)
}

// callerRequiresRun reports whether mustRun held for the sender of inv.
func callerRequiresRun(inv base.Invocation) bool {
	for key, value := range inv.Attachments() {
		if (key == keyMustRun || carry.IsKey(key)) && value != nil && value != "" {
			return true
		}
	}
	return false
}

// limiters lists the filters of dubbo-go that can reply with a success in place of the handler. The application's own
// filters are trusted, because they may reply from a cache or with a stored result.
var limiters = []string{
	constant.TpsLimitFilterKey, constant.ExecuteLimitFilterKey, constant.GracefulShutdownProviderFilterKey,
	constant.SentinelProviderFilterKey, constant.SentinelConsumerFilterKey, "hystrix_provider", "hystrix_consumer",
}

// watchedPrefix turns the name of a limiter into the name of its watchedLimiter.
const watchedPrefix = "qiao-"

// watchedLimiter wraps a limiter, and replaces its reply with an error if it has not passed the call on.
type watchedLimiter struct {
	filter.Filter
	// strict is true under Setup. Without it, only the empty reply to a call that must run is an error. With it, so are
	// that call's fallback value, and the empty replies to all other calls.
	strict bool
}

func (w watchedLimiter) Invoke(ctx context.Context, next base.Invoker, inv base.Invocation) result.Result {
	required := mustRun(ctx) || callerRequiresRun(inv)
	if !required && !w.strict {
		return w.Filter.Invoke(ctx, next, inv)
	}
	watched := &watchedInvoker{Invoker: next}
	answer := w.Filter.Invoke(ctx, watched, inv)
	acceptsFallback := !required || !w.strict
	if watched.called.Load() || answer.Error() != nil || (acceptsFallback && answer.Result() != nil) {
		return answer
	}
	err := errors.New(rejectionOf(next, inv))
	if next.GetURL().Protocol == constant.TriProtocol {
		return &result.RPCResult{Err: triple_protocol.NewError(triple_protocol.CodeUnavailable, err)}
	}
	return &result.RPCResult{Err: javaException(err)}
}

// rejectionOf returns the text of the error for a call that a limiter has kept from its handler. The consumer computes the
// same text to recognize the error, so it must not change.
//
// The text ends with a checksum of the call's ID and sender. A handler that passes on the rejection of its own call has
// done work, and its error then has another checksum.
func rejectionOf(next base.Invoker, inv base.Invocation) string {
	var id string
	for key := range inv.Attachments() {
		if strings.EqualFold(key, carry.KeyCall) {
			id, _ = inv.GetAttachment(key)
		}
	}
	return fmt.Sprintf("a limit or a shutdown has rejected the call of %s before its handler ran; try again later (call %08x)",
		targetOf(next, inv), crc32.ChecksumIEEE([]byte(id+carry.Via(inv.Attachments()))))
}

// watchedInvoker records whether it was called.
type watchedInvoker struct {
	base.Invoker
	called atomic.Bool
}

func (w *watchedInvoker) Invoke(ctx context.Context, inv base.Invocation) result.Result {
	w.called.Store(true)
	return w.Invoker.Invoke(ctx, inv)
}

// replyChecker recognizes the empty success with which one provider rejects a call over the protocol dubbo. Such a reply
// differs from that of a method without a result only in that it has no attachments. An application's filter can remove
// those too, so without Setup the reply only gets a warning.
type replyChecker struct {
	strict bool
	warn   sync.Once
	// sawAttachments is true once the provider has sent attachments. Dubbo Java up to 2.6.2 and Dubbox never do.
	sawAttachments atomic.Bool
}

// checkedInvoker passes the replies of its Invoker through a replyChecker.
type checkedInvoker struct {
	base.Invoker
	replies *replyChecker
}

func (c checkedInvoker) Invoke(ctx context.Context, inv base.Invocation) result.Result {
	answer := c.Invoker.Invoke(ctx, inv)
	switch err := c.replies.check(ctx, c.Invoker, inv, answer); {
	case err == nil:
	case c.replies.strict:
		answer.SetError(err)
	default:
		c.replies.warn.Do(func() {
			slog.WarnContext(ctx, "a Dubbo call counts as done, although it may have been rejected", "cause", err,
				"remedy", "add Qiao's filter to the provider, or call qiaodubbo.Setup here")
		})
	}
	return answer
}

// protocolVersion is the version of the protocol dubbo whose replies have attachments.
const protocolVersion = "2.0.2"

// check returns an error if answer is a rejection of a call that must run.
func (c *replyChecker) check(ctx context.Context, next base.Invoker, inv base.Invocation, answer result.Result) error {
	url := next.GetURL()
	if url.Protocol != constant.DubboProtocol || answer.Error() != nil || isAsync(next, inv) {
		return nil
	}
	if _, ok := answer.Attachments()[constant.Dubbo]; ok {
		c.sawAttachments.Store(true)
		return nil
	}
	// Only a registry tells the provider's version. dubbo-go's providers leave it out.
	fromRegistry := url.GetParam("peer", "") == ""
	sendsAttachments := c.sawAttachments.Load() || (fromRegistry && url.GetParam(constant.Dubbo, protocolVersion) == protocolVersion)
	if !sendsAttachments || !mustRun(ctx) || !isEmpty(inv.Reply()) {
		return nil
	}
	return fmt.Errorf("the reply of %s is empty, which is how dubbo-go rejects a call over a limit or during a shutdown; try again later", targetOf(next, inv))
}

// isEmpty reports whether the variable that reply points to has its zero value.
func isEmpty(reply any) bool {
	v := reflect.ValueOf(reply)
	for v.Kind() == reflect.Pointer && !v.IsNil() {
		v = v.Elem()
	}
	return !v.IsValid() || v.IsZero()
}
