package remote

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strings"

	"github.com/qiao-tx/qiao/rm/tcc/barrier"
)

// maxResponseSize is the largest response body that is accepted from a participant. maxReasonSize is how much of a body
// is quoted in an error. Both are in bytes.
const (
	maxResponseSize = 4 << 20
	maxReasonSize   = 400
)

// invokeHTTP posts c.Body to a TCC participant, and returns the response body. The
// headers are set from b, and tell the participant which branch and operation the
// call is for. Any 2xx status is a success, and 409 is a permanent refusal.
func (p *Participants) invokeHTTP(ctx context.Context, u *url.URL, b barrier.Barrier, c Call) ([]byte, error) {
	r, err := http.NewRequestWithContext(ctx, http.MethodPost, u.String(), bytes.NewReader(c.Body))
	if err != nil {
		return nil, err
	}
	b.Set(r.Header)
	r.Header.Set("Content-Type", cmp.Or(c.ContentType, "application/json"))
	response, body, err := exchange(p.httpClient, r)
	switch {
	case err != nil:
		return nil, err
	case response.StatusCode/100 == 2:
		return body, nil
	case response.StatusCode == http.StatusConflict:
		return body, fmt.Errorf("%w: %s", ErrRefused, formatReason(body))
	}
	return body, fmt.Errorf("it answered %s: %s", response.Status, formatReason(body))
}

// exchange sends a request and reads the response body. For a 2xx status, the body must be complete and within
// maxResponseSize. For any other status, exchange returns as much of the body as it could read.
func exchange(client *http.Client, r *http.Request) (*http.Response, []byte, error) {
	response, err := client.Do(r)
	if err != nil {
		return nil, nil, err
	}
	defer response.Body.Close()
	body, err := io.ReadAll(io.LimitReader(response.Body, maxResponseSize+1))
	switch {
	case response.StatusCode/100 != 2: // An error status must be reported even if its body is too long or was cut off.
		return response, body, nil
	case err != nil:
		return nil, nil, fmt.Errorf("read the answer: %w", err)
	case len(body) > maxResponseSize:
		return nil, nil, fmt.Errorf("the answer has more than %d bytes", maxResponseSize)
	}
	return response, body, nil
}

// formatReason formats a participant's refusal for an error's text.
func formatReason(body []byte) string {
	start := body[:min(len(body), maxReasonSize)]
	return strings.ToValidUTF8(strings.TrimSpace(string(start)), "")
}
