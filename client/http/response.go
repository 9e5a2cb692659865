package http

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	nethttp "net/http"
	"strings"
	"sync/atomic"

	"github.com/qiao-tx/qiao/client/carry"
	"github.com/qiao-tx/qiao/client/internal/httpreply"
	"github.com/qiao-tx/qiao/internal/inflight"
)

// This file records the outcome of an HTTP call that was made in a global
// transaction. The response carries a receipt: a list of the work that the called
// service has done, which the commit later verifies. The receipt is in a header. If
// the response is streamed, that receipt is provisional, and the final receipt
// follows in a trailer.
//
// call.Done records an outcome with its receipt, and may be called again at the end
// of the body. call.Pending does the same for a success whose receipt is allowed to
// be missing.

// recordResponse records a response's outcome and receipt in call. It wraps the body of a successful response, so that the
// final receipt or a read error is recorded too.
func recordResponse(r *nethttp.Request, call *carry.Outgoing, response *nethttp.Response) error {
	status := response.StatusCode
	callErr := responseError(response, grpcFailure(response.Header))
	if isStillWorking(response) {
		call.MayOutlast()
	}
	switch {
	case status/100 == 4 && status != nethttp.StatusRequestTimeout && status != nethttp.StatusTooManyRequests:
		_ = call.Done(inflight.Answer{Err: callErr}, response.Header)
	case callErr != nil:
		_ = call.Done(callErr, response.Header)
	case isRedirect(response), status == nethttp.StatusSwitchingProtocols:
		// Do not expect a receipt. Routers redirect before any middleware runs, and a hijacked connection has no place
		// for a receipt.
		if response.Header[carry.KeyReceipt] == nil && (!httpreply.IsSafe(r.Method) || continuesWrite(r)) {
			markUnservedWrite(response, r)
		}
		call.Pending(response.Header)
		return nil
	case strings.HasPrefix(response.Header.Get("Content-Type"), "application/grpc"):
		// A gRPC call's status arrives in the trailers, so its outcome is not known yet.
		call.Pending(response.Header)
	default:
		if err := call.Done(nil, response.Header); err != nil {
			return err
		}
	}
	if callErr == nil && response.Body != nil && response.Body != nethttp.NoBody {
		response.Body = &trackedBody{ReadCloser: response.Body, request: r, response: response, call: call}
	}
	return nil
}

// isRedirect reports whether an http.Client would follow the response.
func isRedirect(response *nethttp.Response) bool {
	switch response.StatusCode {
	case nethttp.StatusFound, nethttp.StatusSeeOther:
		return response.Header.Get("Location") != ""
	case nethttp.StatusMovedPermanently, nethttp.StatusTemporaryRedirect, nethttp.StatusPermanentRedirect:
		return true
	}
	return false
}

// unservedWriteKey is the context key that markUnservedWrite sets.
type unservedWriteKey struct{}

// markUnservedWrite records in a redirect without a receipt that its request r may write. An http.Client may follow it
// with a GET, for example to a maintenance page, and that GET must not pass as a read.
func markUnservedWrite(redirect *nethttp.Response, r *nethttp.Request) {
	r = cmp.Or(redirect.Request, r)
	redirect.Request = r.WithContext(context.WithValue(r.Context(), unservedWriteKey{}, true))
}

// continuesWrite reports whether r follows a redirect that markUnservedWrite has marked.
func continuesWrite(r *nethttp.Request) bool {
	return r.Response != nil && r.Response.Request != nil && r.Response.Request.Context().Value(unservedWriteKey{}) != nil
}

// isStillWorking reports whether the response indicates that the service is still working.
func isStillWorking(response *nethttp.Response) bool {
	return response.StatusCode == nethttp.StatusAccepted || response.StatusCode == nethttp.StatusSwitchingProtocols ||
		strings.HasPrefix(response.Header.Get("Content-Type"), "text/event-stream")
}

// recordRedirectReceipts records the receipts of redirect responses that Base has followed by itself. That happens if Base
// wraps an http.Client.
func recordRedirectReceipts(ctx context.Context, name string, response *nethttp.Response) {
	for r := response.Request; r != nil && r.Response != nil; r = r.Response.Request {
		if header := r.Response.Header; header[carry.KeyReceipt] != nil {
			_, call := carry.Send(ctx, name, r.Header)
			call.Pending(header)
		}
	}
}

// grpcFailure returns an error if the headers or trailers have a gRPC status other than OK.
func grpcFailure(header nethttp.Header) error {
	if code := header.Get("Grpc-Status"); code != "" && code != "0" {
		return fmt.Errorf("gRPC status %s", code)
	}
	return nil
}

// trackedBody wraps a response body. At the end of the body, it takes the final receipt from the trailers. If a read
// fails, it withdraws the response's receipt, so that the called service's work does not count as successful.
type trackedBody struct {
	io.ReadCloser
	request  *nethttp.Request
	response *nethttp.Response
	call     *carry.Outgoing
	ended    atomic.Bool // set at the end of the body, at the first read error, or by Close
}

func (b *trackedBody) Read(p []byte) (int, error) {
	// A caller may cancel once it has the data that it needs, and that does not fail the call. For a response of
	// unknown length, the cancellation may come at any time. For other responses, it must come before this read, as
	// when a caller cancels and then drains the body.
	ctx := b.request.Context()
	mayCancel := b.response.ContentLength < 0 || ctx.Err() != nil
	n, err := b.ReadCloser.Read(p)
	if err == nil {
		return n, nil
	}
	if alreadyEnded := b.ended.Swap(true); alreadyEnded {
		return n, err
	}

	if err == io.EOF {
		grpcErr := grpcFailure(b.response.Trailer)
		if receiptErr := b.call.Done(grpcErr, b.response.Trailer); grpcErr == nil && receiptErr != nil {
			return 0, receiptErr
		}
		return n, err
	}
	cancelledByCaller := mayCancel && errors.Is(ctx.Err(), context.Canceled)
	if !cancelledByCaller {
		_ = b.call.Done(err)
	}
	return n, err
}

func (b *trackedBody) Close() error {
	b.ended.Store(true)
	return b.ReadCloser.Close()
}
