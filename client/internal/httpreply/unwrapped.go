package httpreply

import (
	"context"
	"net/http"
	"reflect"
	"time"

	"github.com/qiao-tx/qiao/client/carry"
	"github.com/qiao-tx/qiao/internal/inflight"
)

// MayWrap reports whether the handler may get a wrapper in place of w. Handlers assert the types of their own middleware's
// writers, and only a checked transaction may change how a program behaves.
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
	return inflight.ScopeOf(ctx).Checked()
}

// ServeUnwrapped is Serve for a handler that writes to w directly. Its reply may begin at any time, so the receipt is
// provisional unless it writes nothing.
func ServeUnwrapped(ctx context.Context, w http.ResponseWriter, in *carry.Incoming, next func()) {
	setReceipt(w.Header(), carry.KeyReceipt, in.Provisional())
	receipt, err := in.Run(ctx, func() error { next(); return nil })
	setReceipt(w.Header(), carry.KeyReceipt, receipt)
	if err != nil {
		abort(w)
	}
}

// abort breaks a reply whose status may already have been sent.
func abort(w http.ResponseWriter) {
	_ = http.NewResponseController(w).SetWriteDeadline(time.Unix(1, 0)) // in case the panic is recovered
	panic(http.ErrAbortHandler)
}
