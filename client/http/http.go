// Package http passes a global transaction from one service to another over net/http, so that the called service's
// changes commit or roll back with the caller's. The root package's App.Transport and App.Middleware use this package.
//
// In the calling service, give the http.Client a [Transport], and create each request with the transaction's context.
// In the called service, wrap the handler with [Middleware], and pass the request's context to each statement. [Config]
// selects the transactions that the middleware joins.
//
//	web := &http.Client{Transport: &qiaohttp.Transport{}}
//	server := &http.Server{Handler: qiaohttp.Middleware(mux, qiaohttp.Config{})}
//
// The middleware trusts the transaction ID that it receives, so do not expose it to untrusted callers.
//
// The headers are Seata's TX_XID and TX_BRANCH_TYPE, so Java services join as well. Some proxies drop headers that
// contain an underscore. In nginx, set "underscores_in_headers on". In Envoy, set headers_with_underscores_action to
// ALLOW.
package http

import (
	"fmt"
	nethttp "net/http"
	"reflect"
	"strings"

	"github.com/qiao-tx/qiao/client/carry"
	"github.com/qiao-tx/qiao/client/internal/httpreply"
	"github.com/qiao-tx/qiao/internal/inflight"
	"github.com/qiao-tx/qiao/protocol/xid"
)

// Transport is an http.RoundTripper that passes the global transaction of a request's context to the called service. It
// leaves other headers unchanged, and does not change requests outside of a transaction. The zero value uses
// http.DefaultTransport.
//
// The called service's work is accepted as part of the transaction if the response's status is below 400, and reading
// its body does not fail. A request that may write fails with [carry.ErrNoReceipt] if nothing shows that it took part in
// the transaction. So call a third party with the context of tm.Suspend.
//
// When an http.Client follows a redirect, the transaction is sent to the new host too. Set CheckRedirect if a redirect
// could lead to a host that must not take part.
type Transport struct {
	// Base sends the requests. Nil means http.DefaultTransport.
	Base nethttp.RoundTripper
	// RequireReceipt applies [carry.RequireReceipt] to every request. Set it if all called services use Qiao's
	// middleware, while the coordinator also has Java clients.
	RequireReceipt bool
}

// RoundTrip implements http.RoundTripper.
func (t *Transport) RoundTrip(r *nethttp.Request) (response *nethttp.Response, err error) {
	ctx := r.Context()
	if xid.Owner(ctx) == "" {
		return t.base().RoundTrip(r)
	}
	if t.RequireReceipt {
		ctx = carry.RequireReceipt(ctx)
	}

	// Begin to track the call, and add the transaction's headers to a copy of the request.
	name := r.Method
	if r.URL != nil {
		name += " " + r.URL.Host + r.URL.Path
	}
	callCtx, call := carry.Send(ctx, name, r.Header)
	if httpreply.IsSafe(r.Method) && !continuesWrite(r) {
		call.MayBeCached()
	}
	r = r.Clone(callCtx) // A RoundTripper must not modify its request.
	if r.Header == nil {
		r.Header = make(nethttp.Header, 3)
	}
	for _, pair := range call.Replace(r.Header) {
		key, value := pair[0], pair[1]
		if key == carry.KeyCall {
			value = t.withTimeout(ctx, value)
		}
		r.Header[key] = []string{value} // Header.Set would change Seata's letter case.
	}

	if isStream(r) {
		call.MayOutlast()
	}
	if commitWaitsFor(r) {
		op := inflight.StartCall(ctx, name)
		defer func() { op.Done(responseError(response, err)) }()
	}

	response, err = t.send(r, name)
	if err != nil {
		return response, call.Done(err)
	}
	if response == nil { // Base has broken the RoundTripper contract.
		return nil, call.Done(nil)
	}
	recordRedirectReceipts(ctx, name, response)
	if err := recordResponse(r, call, response); err != nil {
		if response.Body != nil {
			_ = response.Body.Close()
		}
		return nil, err
	}
	return response, nil
}

// commitWaitsFor reports whether a commit must wait for the response to r. It does not wait for read-only requests and
// streams, because they may stay open indefinitely.
func commitWaitsFor(r *nethttp.Request) bool {
	if httpreply.IsSafe(r.Method) || r.Method == nethttp.MethodConnect {
		return false
	}
	return r.URL != nil && !isStream(r)
}

// isStream reports whether r opens a stream: server-sent events, a Connect stream, or a gRPC call whose length is
// unknown.
func isStream(r *nethttp.Request) bool {
	contentType := r.Header.Get("Content-Type")
	isEventStream := r.Header.Get("Accept") == "text/event-stream"
	isConnectStream := strings.HasPrefix(contentType, "application/connect+")
	isGRPCStream := strings.HasPrefix(contentType, "application/grpc") && r.ContentLength <= 0
	return isEventStream || isConnectStream || isGRPCStream
}

// responseError returns err if it is not nil. Otherwise, it returns an error if the response's status is 400 or above.
func responseError(response *nethttp.Response, err error) error {
	if err == nil && response != nil && response.StatusCode >= nethttp.StatusBadRequest {
		return fmt.Errorf("status %d", response.StatusCode)
	}
	return err
}

// CloseIdleConnections lets http.Client.CloseIdleConnections reach Base.
func (t *Transport) CloseIdleConnections() {
	if c, ok := t.base().(interface{ CloseIdleConnections() }); ok {
		c.CloseIdleConnections()
	}
}

func (t *Transport) base() nethttp.RoundTripper {
	if t.Base == nil {
		return nethttp.DefaultTransport
	}
	return t.Base
}

// Config selects the transactions that a [Middleware] joins. The zero value joins the transactions of every
// coordinator, and refuses a request that cannot join its transaction. The fields are:
//
//   - Coordinators lists the coordinators whose transactions may be joined, each as the host:port that it advertises.
//     Default: any coordinator.
//   - IgnoreMalformed handles a request outside of any transaction if its XID is malformed, ambiguous or from another
//     coordinator. By default such a request is refused, because the caller believes that the work belongs to its
//     transaction.
//   - JoinWithoutXID joins by the header Qiao-Call if a proxy has dropped TX_XID. Set it only if every gateway removes
//     Qiao-Call from outside requests.
type Config = carry.Policy

// Middleware returns a handler that puts the caller's global transaction into the request's context, and then calls
// next. It accepts the headers in any letter case. A request without a transaction reaches next unchanged.
//
// If a request cannot join its transaction, the response has status 400 and the reason, unless cfg says to handle the
// request outside of any transaction. The XID is trusted, so admit only callers that are allowed to take part in
// transactions.
//
// In a transaction, the reply waits for the functions started with tm.Go, and
// carries a receipt that lists the handler's work. For that purpose, next gets a
// wrapped ResponseWriter, which buffers a small reply until next returns or flushes.
// If another middleware has already wrapped the writer, it is wrapped again unless the
// caller is Seata's client, which reads no receipts. The wrapper's method Unwrap
// returns the other middleware's writer.
func Middleware(next nethttp.Handler, cfg Config) nethttp.Handler {
	return nethttp.HandlerFunc(func(w nethttp.ResponseWriter, r *nethttp.Request) {
		ctx, in, err := cfg.Serve(r.Context(), carry.Headers(r.Header))
		if err != nil {
			nethttp.Error(w, err.Error(), nethttp.StatusBadRequest)
			return
		}
		// Check Comparable first, because the request's context may have a type on which != panics.
		contextChanged := reflect.ValueOf(ctx).Comparable() && ctx != r.Context()
		if contextChanged {
			r = r.WithContext(ctx)
		}
		switch {
		case in == nil:
			next.ServeHTTP(w, r)
		case httpreply.MayWrap(ctx, w):
			httpreply.Serve(w, r, in, next.ServeHTTP)
		default:
			httpreply.ServeUnwrapped(ctx, w, in, func() { next.ServeHTTP(w, r) })
		}
	})
}
