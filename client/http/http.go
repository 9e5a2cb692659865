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
	"context"
	"fmt"
	nethttp "net/http"
	"reflect"
	"strings"

	"github.com/qiao-tx/qiao/client/carry"
	"github.com/qiao-tx/qiao/client/internal/httpreply"
	"github.com/qiao-tx/qiao/internal/inflight"
	"github.com/qiao-tx/qiao/protocol/xid"
)

// Transport is a RoundTripper that joins the services it calls to the global
// transaction of the request's context. A request without one is passed on as
// it is, and so is every other header. The work of a response counts if its status is below 400
// and its body does not break. A redirect that
// http.Client follows takes the transaction along, to whichever host it names: set
// CheckRedirect where that may be one that must not take part. The zero value uses
// http.DefaultTransport.
type Transport struct {
	// Base sends the requests. Nil means http.DefaultTransport.
	Base nethttp.RoundTripper
	// RequireReceipt applies [carry.RequireReceipt] to every request. Set it if all called services use Qiao's middleware.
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
	name := r.Method
	if r.URL != nil {
		name += " " + r.URL.Host + r.URL.Path
	}
	sending, call := carry.Send(ctx, name, r.Header)
	if httpreply.IsSafe(r.Method) {
		call.MayBeCached()
	}
	r = r.Clone(sending) // a RoundTripper must not change its request
	if r.Header == nil {
		r.Header = make(nethttp.Header, 3)
	}
	for _, pair := range call.Replace(r.Header) {
		if pair[0] == carry.KeyCall {
			pair[1] = t.withTimeout(ctx, pair[1])
		}
		r.Header[pair[0]] = []string{pair[1]} // in the case that Seata writes
	}
	if isStream(r) {
		call.MayOutlast()
	}
	if awaited(r) {
		op := inflight.StartCall(ctx, name)
		defer func() { op.Done(failure(response, err)) }()
	}
	if response, err = t.send(r, name); err != nil || response == nil {
		return response, call.Done(err)
	}
	acceptRedirects(ctx, name, response)
	if err := receive(r, call, response); err != nil {
		if response.Body != nil {
			_ = response.Body.Close()
		}
		return nil, err
	}
	return response, nil
}

// awaited reports whether a commit has to wait for the response to r. Reads and streams may stay open without end.
func awaited(r *nethttp.Request) bool {
	return !httpreply.IsSafe(r.Method) && r.Method != nethttp.MethodConnect && r.URL != nil && !isStream(r)
}

func isStream(r *nethttp.Request) bool {
	content := r.Header.Get("Content-Type")
	return r.Header.Get("Accept") == "text/event-stream" || strings.HasPrefix(content, "application/connect+") ||
		strings.HasPrefix(content, "application/grpc") && r.ContentLength <= 0
}

func failure(response *nethttp.Response, err error) error {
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

// Middleware returns a handler that calls next with a context in the transaction of the request's headers, which it
// reads in any letter case. A request without one reaches next as it is. One that cannot be joined is answered with
// status 400 and the reason, or reaches next outside of any transaction, as cfg says. The XID is trusted: let only
// callers reach next who may take part in transactions.
//
// In a transaction, the reply carries a receipt and waits for tm.Go. For that, next gets a wrapped ResponseWriter, which
// holds a small reply back until next returns or flushes. Another middleware's writer is wrapped only in a checked transaction.
func Middleware(next nethttp.Handler, cfg Config) nethttp.Handler {
	return nethttp.HandlerFunc(func(w nethttp.ResponseWriter, r *nethttp.Request) {
		ctx, in, err := cfg.Serve(r.Context(), carry.Headers(r.Header))
		if err != nil {
			nethttp.Error(w, err.Error(), nethttp.StatusBadRequest)
			return
		}
		if reflect.ValueOf(ctx).Comparable() && ctx != r.Context() { // the request's own context may be of a type on which != panics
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

// Join returns the context for the handler of a request, for routers that have a
// form of middleware of their own. The request must be refused on an error, which
// is one of Policy.Join's. The reply has no receipt: see [carry.Policy.Serve].
func Join(r *nethttp.Request, cfg Config) (ctx context.Context, err error) {
	return cfg.Join(r.Context(), carry.Headers(r.Header))
}
