package http

import (
	"context"
	"errors"
	"fmt"
	"io"
	nethttp "net/http"
	"strings"
	"sync/atomic"

	"github.com/qiao-tx/qiao/client/carry"
)

// receive takes the receipt of a response, and watches its body.
func receive(r *nethttp.Request, call *carry.Outgoing, response *nethttp.Response) error {
	status, failed := response.StatusCode, failure(response, grpcFailure(response.Header))
	if goesOn(response) {
		call.MayOutlast()
	}
	switch {
	case failed != nil:
		_ = call.Done(failed, response.Header)
	case status == nethttp.StatusMovedPermanently, status == nethttp.StatusTemporaryRedirect,
		status == nethttp.StatusPermanentRedirect, status == nethttp.StatusSwitchingProtocols:
		// Routers redirect before any middleware runs, and a hijacked connection has no place for a receipt.
		call.Pending(response.Header)
		return nil
	case strings.HasPrefix(response.Header.Get("Content-Type"), "application/grpc"):
		call.Pending(response.Header)
	default:
		if err := call.Done(nil, response.Header); err != nil {
			return err
		}
	}
	if failed == nil && response.Body != nil && response.Body != nethttp.NoBody {
		response.Body = &body{ReadCloser: response.Body, request: r, response: response, call: call}
	}
	return nil
}

// goesOn reports whether a response says that the service has not finished.
func goesOn(response *nethttp.Response) bool {
	return response.StatusCode == nethttp.StatusAccepted || response.StatusCode == nethttp.StatusSwitchingProtocols ||
		strings.HasPrefix(response.Header.Get("Content-Type"), "text/event-stream")
}

// acceptRedirects takes the receipts of the redirects that Base has followed by itself, as one that wraps a client does.
func acceptRedirects(ctx context.Context, name string, response *nethttp.Response) {
	for r := response.Request; r != nil && r.Response != nil; r = r.Response.Request {
		if header := r.Response.Header; header[carry.KeyReceipt] != nil {
			_, call := carry.Send(ctx, name, r.Header)
			call.Pending(header)
		}
	}
}

func grpcFailure(header nethttp.Header) error {
	if code := header.Get("Grpc-Status"); code != "" && code != "0" {
		return fmt.Errorf("gRPC status %s", code)
	}
	return nil
}

// body takes the final receipt from the trailers, and withdraws the receipt of a response that breaks.
type body struct {
	io.ReadCloser
	request  *nethttp.Request
	response *nethttp.Response
	call     *carry.Outgoing
	ended    atomic.Bool
}

func (b *body) Read(p []byte) (int, error) {
	// A caller that has all it wants cancels an endless response at any time, and another one before it drains it.
	ctx := b.request.Context()
	mayCancel := b.response.ContentLength < 0 || ctx.Err() != nil
	n, err := b.ReadCloser.Read(p)
	switch {
	case err == nil || b.ended.Swap(true):
	case err == io.EOF:
		failed := grpcFailure(b.response.Trailer)
		if refused := b.call.Done(failed, b.response.Trailer); failed == nil && refused != nil {
			return 0, refused
		}
	case !mayCancel || !errors.Is(ctx.Err(), context.Canceled):
		_ = b.call.Done(err)
	}
	return n, err
}

func (b *body) Close() error {
	b.ended.Store(true)
	return b.ReadCloser.Close()
}
