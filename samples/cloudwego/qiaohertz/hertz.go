// Package qiaohertz propagates a global transaction over Hertz, with receipts. Copy it into your project.
//
//	h.Use(qiaohertz.ServerMiddleware(carry.Policy{}))
//	web.Use(qiaohertz.ClientMiddleware)
//
// The other side of a call may use Qiao's package client/http instead.
//
// A receipt is a header in a reply that identifies the work that the server has done
// in the transaction. The caller accepts the receipts of successful calls. At the
// commit, the coordinator compares them with the registered branches, and so detects
// work that the caller does not know of, such as that of a call that timed out.
package qiaohertz

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"time"

	"github.com/cloudwego/hertz/pkg/app"
	"github.com/cloudwego/hertz/pkg/app/client"
	"github.com/cloudwego/hertz/pkg/protocol"

	"github.com/qiao-tx/qiao/client/carry"
	"github.com/qiao-tx/qiao/protocol/xid"
)

// ServerMiddleware runs handlers in the global transaction of their caller, and adds a receipt to each reply. The
// receipt identifies the handler's work, so that the commit can verify that the caller knows about that work.
//
// Add it after the recovery middleware, so that it sees panics. It trusts the XID in the request, so do not use it on
// public routes.
func ServerMiddleware(policy carry.Policy) app.HandlerFunc {
	return func(ctx context.Context, c *app.RequestContext) {
		ctx, in, err := policy.Serve(ctx, carry.Headers(headerMap(c.Request.Header.VisitAll)))
		if err != nil {
			c.AbortWithMsg(err.Error(), http.StatusBadRequest)
			return
		}
		// If the handler flushes its response early, this provisional receipt is sent. If the handler fails afterwards,
		// Run revokes the receipt at the coordinator.
		c.Header(carry.KeyReceipt, in.Provisional())
		// A Java caller reads no receipt, so the server must notice if it gives up. Hertz cancels ctx only with
		// server.WithSenseClientDisconnection.
		in.Watch(ctx, time.Time{})
		var receipt string
		// After a panic the receipt is empty, which deletes the header.
		defer func() { c.Header(carry.KeyReceipt, receipt) }()
		receipt, err = in.Run(ctx, func() error {
			c.Next(ctx)
			if c.Response.StatusCode() == http.StatusAccepted && mayWrite(&c.Request) {
				in.Accepted(ctx, string(c.Method()), string(c.Path()))
			}
			return nil
		})
		// A hijacked writer may already have sent the response, so its status cannot
		// be changed.
		if err != nil && c.Response.GetHijackWriter() == nil {
			c.AbortWithMsg(err.Error(), http.StatusInternalServerError)
		}
	}
}

// ClientMiddleware propagates the transaction in a request's context to the server. If the reply's status is below 400,
// the server's work is accepted as part of the transaction. Add this middleware before any middleware that retries, so
// that only the last reply is accepted.
func ClientMiddleware(next client.Endpoint) client.Endpoint {
	return func(ctx context.Context, req *protocol.Request, resp *protocol.Response) (err error) {
		if xid.Owner(ctx) == "" { // ctx works for no global transaction
			return next(ctx, req, resp)
		}
		if resp == nil { // The caller ignores the reply, but the commit needs the receipt in it.
			resp = protocol.AcquireResponse()
			defer protocol.ReleaseResponse(resp)
		}

		header := headerMap(req.Header.VisitAll)
		name := fmt.Sprintf("%s %s%s", req.Method(), req.Host(), req.Path())
		ctx, call := carry.Send(ctx, name, header)
		if mayWrite(req) {
			done := carry.Running(ctx, name)
			defer func() { done(cmp.Or(err, statusError(resp))) }()
		} else {
			call.MayBeCached() // a cache may reply in place of the server, with another transaction's receipt
		}
		// Replace removes the transaction headers of an earlier call from the map, and returns this call's headers.
		// Apply both changes to the request.
		pairs := call.Replace(header)
		for key := range headerMap(req.Header.VisitAll) {
			if _, kept := header[key]; !kept {
				req.Header.Del(key)
			}
		}
		for _, pair := range pairs {
			req.Header.Set(pair[0], pair[1])
			defer req.Header.Del(pair[0]) // the caller may reuse the request outside of the transaction
		}

		if err := call.Transmit(func(bool) error { return next(ctx, req, resp) }); err != nil {
			return call.Done(err)
		}
		return takeReceipt(call, resp)
	}
}

// takeReceipt records the outcome of a call that got a reply. As usual in Hertz, a status alone is not an error.
func takeReceipt(call *carry.Outgoing, resp *protocol.Response) error {
	header := headerMap(resp.Header.VisitAll)
	resp.Header.Del(carry.KeyReceipt)
	switch status := resp.StatusCode(); {
	case status >= http.StatusBadRequest:
		// Record the call as failed, so that its work is not accepted. The
		// application checks the status itself.
		_ = call.Done(statusError(resp), header)
		return nil
	case status == http.StatusMovedPermanently, status == http.StatusTemporaryRedirect, status == http.StatusPermanentRedirect:
		call.Pending(header) // Routers redirect before any middleware runs, so this reply need not have a receipt.
		return nil
	}
	return call.Done(nil, header, headerMap(resp.Header.Trailer().VisitAll))
}

func mayWrite(req *protocol.Request) bool {
	return !req.Header.IsGet() && !req.Header.IsHead() && !req.Header.IsOptions() && !req.Header.IsTrace()
}

// statusError returns an error if the reply's status is 400 or above.
func statusError(resp *protocol.Response) error {
	if status := resp.StatusCode(); status >= http.StatusBadRequest {
		return fmt.Errorf("status %d", status)
	}
	return nil
}

// headerMap copies Hertz headers into a map. visitAll is the VisitAll method of the headers.
func headerMap(visitAll func(func(key, value []byte))) map[string][]string {
	header := make(map[string][]string)
	visitAll(func(key, value []byte) { header[string(key)] = append(header[string(key)], string(value)) })
	return header
}
