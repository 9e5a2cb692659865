// Package gin lets the handlers of a gin router join their caller's global transaction, so that their changes commit or
// roll back with the caller's.
//
// Add [Middleware] to the router, before the handlers. To call further services, use the Transport of package
// client/http.
//
//	router := gin.New()
//	router.Use(qiaogin.Middleware(carry.Policy{}))
//	router.POST("/take", func(c *gin.Context) {
//		_, err := db.ExecContext(c.Request.Context(), "UPDATE stock …")
//		…
//	})
//
// Pass c.Request.Context() to statements and calls, not c. The *gin.Context carries the transaction too, but gin reuses
// it for other requests, and it is not cancelled when the caller disconnects.
package gin

import (
	nethttp "net/http"
	"reflect"

	gogin "github.com/gin-gonic/gin"

	"github.com/qiao-tx/qiao/client/carry"
	"github.com/qiao-tx/qiao/client/internal/httpreply"
	"github.com/qiao-tx/qiao/internal/inflight"
	"github.com/qiao-tx/qiao/protocol/xid"
)

// Middleware returns a gin middleware that puts the caller's global transaction into the request's context. It works
// like the Middleware of client/http. A request without a transaction is handled unchanged.
//
// If a request cannot join its transaction, the response has status 400 and the reason as text, and later handlers do
// not run. With p.IgnoreMalformed, a request with a bad XID is handled outside of any transaction instead.
func Middleware(p carry.Policy) gogin.HandlerFunc {
	return func(c *gogin.Context) {
		ctx, in, err := p.Serve(c.Request.Context(), carry.Headers(c.Request.Header))
		if err != nil {
			c.Abort()
			c.String(nethttp.StatusBadRequest, "%s", err.Error())
			return
		}
		// Check Comparable first, because the request's context may have a type on which != panics.
		contextChanged := reflect.ValueOf(ctx).Comparable() && ctx != c.Request.Context()
		if contextChanged {
			c.Request = c.Request.WithContext(ctx)
			c.Set(xid.ContextKey, ctx.Value(xid.ContextKey)) // This serves handlers that pass c itself as their context.
		}
		if in == nil {
			c.Next()
			return
		}

		c.Set(inflight.ContextKey, ctx.Value(inflight.ContextKey))
		if !httpreply.MayWrap(ctx, c.Writer) {
			httpreply.ServeUnwrapped(ctx, c.Writer, in, c.Next)
			return
		}

		// Buffer the reply, so that the receipt can be added to its headers after
		// the handlers have returned. The receipt lists the handlers' work, which
		// the caller's commit verifies.
		w := &writer{ResponseWriter: c.Writer, scope: inflight.ScopeOf(ctx), size: c.Writer.Size()}
		defer func() { c.Writer = w.ResponseWriter }()
		httpreply.Serve(sink{c.Writer, w}, c.Request, in, func(buffered nethttp.ResponseWriter, r *nethttp.Request) {
			w.buffered = buffered
			c.Writer = w
			c.Request = r
			c.Next()
			if !w.Written() && w.Status() != nethttp.StatusOK {
				// The handler has set a status without writing anything, so only gin's writer knows that status.
				buffered.WriteHeader(w.Status())
			}
		})
	}
}
