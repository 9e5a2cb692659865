package http

import (
	"context"
	nethttp "net/http"
	"time"

	"github.com/qiao-tx/qiao/internal/inflight"
	"github.com/qiao-tx/qiao/protocol/ext"
	"github.com/qiao-tx/qiao/protocol/xid"
)

// withTimeout appends the call's timeout, if it is known, to a value of Qiao-Call,
// the request header that describes a call in a global transaction. HTTP has no
// standard header for a timeout. A Java service with Qiao's Spring Boot starter uses
// the value to stop waiting for row locks before its caller gives up.
func (t *Transport) withTimeout(ctx context.Context, callHeader string) string {
	if xid.FromContext(ctx) == "" {
		return callHeader
	}
	timeout := ext.MaxCallTimeout
	// Without a deadline, the initiator (the code that began the transaction) is
	// known to wait indefinitely, which MaxCallTimeout expresses. A handler is not,
	// because its own caller may cancel it at any time.
	known := inflight.ScopeOf(ctx).IsInitiator()
	if deadline, ok := ctx.Deadline(); ok {
		timeout = min(timeout, time.Until(deadline))
		known = true
	}
	if base, ok := t.base().(*nethttp.Transport); ok && base.ResponseHeaderTimeout > 0 {
		timeout = min(timeout, base.ResponseHeaderTimeout)
		known = true
	}
	if !known {
		return callHeader
	}
	return ext.WithCallTimeout(callHeader, timeout)
}
