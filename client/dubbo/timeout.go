package dubbo

import (
	"context"
	"strconv"
	"strings"
	"time"

	"dubbo.apache.org/dubbo-go/v3/common/constant"
	"dubbo.apache.org/dubbo-go/v3/protocol/base"

	"github.com/qiao-tx/qiao/client/carry"
	"github.com/qiao-tx/qiao/internal/inflight"
	"github.com/qiao-tx/qiao/protocol/ext"
	"github.com/qiao-tx/qiao/protocol/xid"
)

// ErrCallerTimedOut is the error of a provider's first write in its consumer's transaction, if the consumer has already
// timed out. The consumer may have repeated the call by then, so the write would be a duplicate.
var ErrCallerTimedOut = inflight.ErrCallerTimedOut

// consumerDeadline returns when the consumer of a unary call times out, or the zero time if that is unknown.
func consumerDeadline(ctx context.Context, next base.Invoker, inv base.Invocation) (deadline time.Time) {
	switch protocol := next.GetURL().Protocol; {
	case protocol == constant.TriProtocol && !isStream(inv):
		deadline, _ = ctx.Deadline()
	case protocol == constant.DubboProtocol:
		millis, err := strconv.ParseInt(inv.GetAttachmentWithDefaultValue(constant.TimeoutKey, ""), 10, 32)
		if err == nil && millis > 0 {
			deadline = time.Now().Add(time.Duration(millis) * time.Millisecond)
		}
	}
	return deadline
}

// limitLockWaits returns a context in which the handler's waits for row locks end before the consumer's deadline. The
// call then fails in time, instead of timing out and being retried. Call end after the handler has returned.
//
// That includes a call without a transaction, whose handler may begin its own: a repetition would commit it twice. The
// waits of a confirm, a cancel or a compensation are never limited.
func limitLockWaits(ctx context.Context, deadline time.Time) (_ context.Context, end func()) {
	settling := xid.FromContext(ctx) == "" && xid.Owner(ctx) != "" // The call is on behalf of a transaction, but not in it.
	if deadline.IsZero() || settling {
		return ctx, func() {}
	}
	return inflight.WithCallerTimeout(ctx, deadline)
}

// isAsynchronous reports whether the consumer has declared that it does not wait for the reply. It relies on
// attachments, because dubbo-go does not show filters the protocol's flag for one-way calls.
func isAsynchronous(inv base.Invocation) bool {
	call := inv.GetAttachmentWithDefaultValue(carry.KeyCall, "")
	return inv.GetAttachmentWithDefaultValue(constant.AsyncKey, "") == "true" ||
		inv.GetAttachmentWithDefaultValue("return", "") == "false" ||
		strings.Contains(call, ext.WithCallTimeout("", ext.MaxCallTimeout)) // Qiao's Java starter sends the maximum timeout for such a call.
}
