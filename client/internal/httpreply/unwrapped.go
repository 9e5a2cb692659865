package httpreply

import (
	"context"
	"net/http"
	"reflect"
	"time"

	"github.com/qiao-tx/qiao/client/carry"
	"github.com/qiao-tx/qiao/internal/inflight"
)

// This file serves a handler whose ResponseWriter must not be wrapped. In a global
// transaction, the reply carries a receipt: a header that lists the handler's work,
// which the caller's commit verifies. Normally Serve wraps the writer and buffers
// the reply until the list is complete. Without a wrapper, the header gets a
// provisional receipt before the handler runs.

// MayWrap reports whether the handler may be given a wrapper in place of w, as Serve does.
//
// A handler may use a type assertion to reach the ResponseWriter of its own
// middleware, and a wrapper would break that assertion. So only well-known writer
// types are wrapped. The exception is a caller that uses receipts, because only the
// wrapper can give it an exact one.
func MayWrap(ctx context.Context, w http.ResponseWriter) bool {
	t := reflect.TypeOf(w)
	if t.Kind() == reflect.Pointer {
		t = t.Elem()
	}
	switch t.PkgPath() {
	case "", "net/http", "net/http/httptest", "net/http/internal/http2", "golang.org/x/net/http2", "github.com/gin-gonic/gin",
		reflect.TypeFor[writer]().PkgPath():
		return true
	}
	return inflight.ScopeOf(ctx).UsesReceipts()
}

// ServeUnwrapped is like Serve, but lets the handler write to w directly. The reply may then start at any time, so a
// provisional receipt is set before the handler runs. The final receipt replaces it only if the handler writes nothing.
// If the call fails, the reply is aborted.
func ServeUnwrapped(ctx context.Context, w http.ResponseWriter, in *carry.Incoming, next func()) {
	setReceipt(w.Header(), carry.KeyReceipt, in.Provisional())
	receipt, err := in.Run(ctx, func() error { next(); return nil })
	setReceipt(w.Header(), carry.KeyReceipt, receipt)
	if err != nil {
		abort(w)
	}
}

// abort breaks off a reply whose status may already have been sent, so that the caller sees an error. It always panics.
func abort(w http.ResponseWriter) {
	// The expired deadline makes further writes fail even if some middleware recovers from the panic.
	_ = http.NewResponseController(w).SetWriteDeadline(time.Unix(1, 0))
	panic(http.ErrAbortHandler)
}
