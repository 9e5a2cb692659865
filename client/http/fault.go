package http

import (
	"bytes"
	"errors"
	"io"
	nethttp "net/http"
	"strings"

	"github.com/qiao-tx/qiao/internal/callfault"
)

// send passes a request to Base, and applies the fault that a test has planned with server/txtest, if any. It may
// replace r's body.
func (t *Transport) send(r *nethttp.Request, name string) (*nethttp.Response, error) {
	if isStream(r) {
		return t.base().RoundTrip(r)
	}

	var bodyErr error
	injectedErr := callfault.Inject(r.Context(), callfault.RPC, name, func() { bodyErr = t.sendAndDiscard(r) })
	if bodyErr != nil {
		return nil, bodyErr
	}
	if injectedErr != nil {
		return nil, injectedErr
	}

	response, err := t.base().RoundTrip(r)
	if err != nil {
		return response, err
	}
	if response == nil {
		return nil, nil // Base has broken the RoundTripper contract. Pass its result on unchanged.
	}
	if err := callfault.AwaitReply(r.Context(), name); err != nil {
		if response.Body != nil {
			_ = response.Body.Close()
		}
		return nil, err
	}
	return response, nil
}

// sendAndDiscard sends a copy of r and discards the response, which simulates a duplicate request or a lost reply. It
// returns an error only if r's body cannot be read or closed.
func (t *Transport) sendAndDiscard(r *nethttp.Request) error {
	duplicate := r.Clone(r.Context())
	if r.Body != nil && r.Body != nethttp.NoBody {
		body, err := io.ReadAll(r.Body)
		err = errors.Join(err, r.Body.Close())
		if err != nil {
			return err
		}
		duplicate.Body = io.NopCloser(bytes.NewReader(body))
		r.Body = io.NopCloser(bytes.NewReader(body))
	}

	response, _ := t.base().RoundTrip(duplicate)
	if response == nil || response.Body == nil {
		return nil
	}
	if commitWaitsFor(r) && !strings.HasPrefix(response.Header.Get("Content-Type"), "text/event-stream") {
		_, _ = io.Copy(io.Discard, response.Body) // Drain the body, so that the handler can finish.
	}
	_ = response.Body.Close()
	return nil
}
