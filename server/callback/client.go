package callback

import (
	"bytes"
	"context"
	"crypto/tls"
	"fmt"
	"io"
	"net"
	"net/http"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/qiao-tx/qiao/internal/callsign"
	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/server/internal/allowlist"
)

const (
	// maxResponseBytes limits how many bytes of a response's header, and of its body, are read. maxReasonBytes limits how many
	// bytes of an error response are shown to operators.
	maxResponseBytes = 64 << 10
	maxReasonBytes   = 400
	// connectTimeout limits a connection attempt. It is needed because net/http keeps dialing after the request has
	// timed out.
	connectTimeout = 10 * time.Second
)

// Client sends phase-two requests to participants, the services that have registered branches over HTTP. It is safe for
// concurrent use.
type Client struct {
	allow   allowlist.List
	secrets []string
	// transport is used directly, without an http.Client, so that redirects are not followed. It uses no proxy.
	transport *http.Transport

	// Calls counts all finished calls, and Failures counts the failed calls.
	Calls, Failures atomic.Uint64
}

// New returns a Client that calls only URLs that the allow-list permits, and signs each call with all of the secrets.
// tlsConfig is the TLS configuration for https URLs, and may be nil.
func New(allow allowlist.List, secrets []string, tlsConfig *tls.Config) *Client {
	return &Client{allow: allow, secrets: secrets, transport: &http.Transport{
		DialContext: (&net.Dialer{Timeout: connectTimeout}).DialContext, TLSHandshakeTimeout: connectTimeout,
		TLSClientConfig: tlsConfig, DisableCompression: true, MaxResponseHeaderBytes: maxResponseBytes,
		MaxConnsPerHost: 2048, MaxIdleConnsPerHost: 256, IdleConnTimeout: time.Minute,
	}}
}

// Close closes the idle connections. Calls in flight continue until they finish or time out.
func (c *Client) Close() { c.transport.CloseIdleConnections() }

// Send delivers a BranchCommit or BranchRollback to a branch that was created by Registration. Like
// coordinator.Dispatcher's Send, it does not block, and calls done once with the result.
func (c *Client) Send(request protocol.Message, timeout time.Duration, done func(protocol.Message, error)) {
	go func() {
		ctx, cancel := context.WithTimeout(context.Background(), timeout)
		defer cancel()
		switch m := request.(type) {
		case *protocol.BranchCommit:
			done(&protocol.BranchCommitResult{BranchOutcome: c.finishBranch(ctx, &m.BranchOrder, confirmOp)}, nil)
		case *protocol.BranchRollback:
			done(&protocol.BranchRollbackResult{BranchOutcome: c.finishBranch(ctx, &m.BranchOrder, cancelOp)}, nil)
		default:
			done(nil, fmt.Errorf("%T is no phase-two request", request))
		}
	}()
}

// operation describes a confirm or a cancel call. name is the value of the Qiao-Op header. The other fields are the
// branch statuses to report after a success, a retryable failure and a permanent refusal.
type operation struct {
	name                                      string
	successStatus, retryStatus, refusedStatus protocol.BranchStatus
}

var (
	confirmOp = operation{
		name:          "confirm",
		successStatus: protocol.BranchPhaseTwoCommitted,
		retryStatus:   protocol.BranchPhaseTwoCommitFailedRetryable,
		refusedStatus: protocol.BranchPhaseTwoCommitFailedUnretryable,
	}
	cancelOp = operation{
		name:          "cancel",
		successStatus: protocol.BranchPhaseTwoRollbacked,
		retryStatus:   protocol.BranchPhaseTwoRollbackFailedRetryable,
		refusedStatus: protocol.BranchPhaseTwoRollbackFailedUnretryable,
	}
)

// finishBranch calls the participant, and converts the result into the reply that a resource manager would send.
func (c *Client) finishBranch(ctx context.Context, b *protocol.BranchOrder, op operation) protocol.BranchOutcome {
	outcome := protocol.BranchOutcome{TxResult: protocol.OK(), XID: b.XID, BranchID: b.BranchID}
	var err error
	outcome.Status, err = c.call(ctx, b, op)
	if err != nil {
		outcome.TxResult = protocol.Failure(protocol.ExceptionUnknown, op.name+": "+err.Error())
		c.Failures.Add(1)
	}
	c.Calls.Add(1)
	return outcome
}

// call makes the HTTP request and maps the response to a branch status. A status 2xx
// is a success, and 409 is a permanent refusal. If there is no response, or a status
// of 502 or above, the participant may still be working on the request, and the
// result is BranchUnknown. Any other failure is retryable.
func (c *Client) call(ctx context.Context, b *protocol.BranchOrder, op operation) (protocol.BranchStatus, error) {
	data, err := decodeBranchData(b.ApplicationData)
	if err != nil {
		return op.retryStatus, err
	}
	r, err := c.newRequest(ctx, b, data, op)
	if err != nil {
		return op.retryStatus, err
	}
	response, err := c.transport.RoundTrip(r)
	if err != nil {
		// Mask the error too, because it may quote a malformed response.
		return protocol.BranchUnknown, fmt.Errorf("no answer from %s%s: %s", r.URL.Host, r.URL.Path, maskHeaderValues(err.Error(), data.Headers))
	}
	defer response.Body.Close()

	// Ignore read errors, because only the status code decides the outcome.
	body, _ := io.ReadAll(io.LimitReader(response.Body, maxResponseBytes))
	status := op.retryStatus
	switch code := response.StatusCode; {
	case code/100 == 2:
		return op.successStatus, nil
	case code/100 == 3:
		body = []byte("redirects are not followed: serve the URL as it was enlisted")
	case code == http.StatusConflict:
		status = op.refusedStatus
	case code > http.StatusNotImplemented: // 502 and above: a proxy has given up waiting
		status = protocol.BranchUnknown
	}
	return status, fmt.Errorf("%s%s answered %d: %q", r.URL.Host, r.URL.Path, response.StatusCode, maskHeaderValues(string(body), data.Headers))
}

// newRequest builds the signed HTTP request for an operation on a branch.
func (c *Client) newRequest(ctx context.Context, b *protocol.BranchOrder, data *branchData, op operation) (*http.Request, error) {
	target := data.Cancel
	if op == confirmOp {
		target = data.Confirm
	}
	if err := c.allow.Check(target); err != nil {
		// The URL was allowed at registration, but the list has changed since, or differs between nodes.
		return nil, fmt.Errorf("%w: add it to http.allow on every node", err)
	}
	if data.Body == nil {
		data.Body = []byte("{}") // many frameworks reject an empty JSON body
	}
	r, err := http.NewRequestWithContext(ctx, http.MethodPost, target, bytes.NewReader(data.Body))
	if err != nil {
		return nil, err
	}
	_, action, _ := strings.Cut(b.ResourceID, "#")
	r.Header = http.Header{
		"Content-Type": {"application/json"}, "User-Agent": {"qiao"},
		"Qiao-Xid": {b.XID}, "Qiao-Branch": {strconv.FormatInt(b.BranchID, 10)}, "Qiao-Op": {op.name}, "Qiao-Action": {action},
		// A nil Idempotency-Key is not sent. It makes net/http retry immediately if the participant has closed an idle
		// connection.
		"Idempotency-Key": nil,
	}
	for name, value := range data.Headers {
		r.Header.Set(name, value)
	}
	callsign.Sign(r, data.Body, time.Now(), c.secrets...)
	return r, nil
}
