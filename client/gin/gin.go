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

// Middleware is client/http's for gin: a request without a transaction is handled
// as it is; one whose transaction cannot be joined is answered with status 400 and
// the reason as text, and later handlers do not run, or it is handled outside of
// any transaction, as p says.
func Middleware(p carry.Policy) gogin.HandlerFunc {
	return func(c *gogin.Context) {
		ctx, in, err := p.Serve(c.Request.Context(), carry.Headers(c.Request.Header))
		if err != nil {
			c.Abort()
			c.String(nethttp.StatusBadRequest, "%s", err.Error())
			return
		}
		if reflect.ValueOf(ctx).Comparable() && ctx != c.Request.Context() { // the request's own context may be of a type on which != panics
			c.Request = c.Request.WithContext(ctx)
			c.Set(xid.ContextKey, ctx.Value(xid.ContextKey)) // for handlers that pass c on as their context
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
		w := &writer{ResponseWriter: c.Writer, scope: inflight.ScopeOf(ctx), size: c.Writer.Size()}
		defer func() { c.Writer = w.ResponseWriter }()
		httpreply.Serve(sink{c.Writer, w}, c.Request, in, func(held nethttp.ResponseWriter, r *nethttp.Request) {
			w.held, c.Writer, c.Request = held, w, r
			c.Next()
			if !w.Written() && w.Status() != nethttp.StatusOK {
				held.WriteHeader(w.Status())
			}
		})
	}
}
