package http

import (
	"context"
	nethttp "net/http"
	"time"

	"github.com/qiao-tx/qiao/internal/inflight"
	"github.com/qiao-tx/qiao/protocol/ext"
	"github.com/qiao-tx/qiao/protocol/xid"
)

// withTimeout adds the call's time-out to a value of Qiao-Call, if it is known. HTTP has no header for it, and a Java
// service with the starter needs it to stop waiting for rows before its caller gives up.
func (t *Transport) withTimeout(ctx context.Context, call string) string {
	if xid.FromContext(ctx) == "" {
		return call
	}
	timeout := ext.MaxCallTimeout
	// A handler without a time-out of its own may still be cancelled by its caller at any time.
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
		return call
	}
	return ext.WithCallTimeout(call, timeout)
}
