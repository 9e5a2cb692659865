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
	// maxAnswer bounds what is read of an answer's header and of its body, maxReason what operators see, in bytes.
	maxAnswer = 64 << 10
	maxReason = 400
	// connectTimeout ends an attempt to connect, which net/http continues after its call has timed out.
	connectTimeout = 10 * time.Second
)

// Client calls participants. It is safe for concurrent use.
type Client struct {
	allow   allowlist.List
	secrets []string
	// transport is used without an http.Client, so no redirect is followed. It uses no proxy.
	transport *http.Transport

	// Calls counts the calls that have ended, Failures those of them that did not succeed.
	Calls, Failures atomic.Uint64
}

// New returns a Client that calls the URLs of allow, and signs with each of the secrets. secure may be nil.
func New(allow allowlist.List, secrets []string, secure *tls.Config) *Client {
	return &Client{allow: allow, secrets: secrets, transport: &http.Transport{
		DialContext: (&net.Dialer{Timeout: connectTimeout}).DialContext, TLSHandshakeTimeout: connectTimeout,
		TLSClientConfig: secure, DisableCompression: true, MaxResponseHeaderBytes: maxAnswer,
		MaxConnsPerHost: 2048, MaxIdleConnsPerHost: 256, IdleConnTimeout: time.Minute,
	}}
}

// Close closes the idle connections. Calls in flight end by their time-out.
func (c *Client) Close() { c.transport.CloseIdleConnections() }

// Send is coordinator.Dispatcher's method for a branch that Registration has made.
func (c *Client) Send(request protocol.Message, timeout time.Duration, done func(protocol.Message, error)) {
	go func() {
		ctx, cancel := context.WithTimeout(context.Background(), timeout)
		defer cancel()
		switch m := request.(type) {
		case *protocol.BranchCommit:
			done(&protocol.BranchCommitResult{BranchOutcome: c.end(ctx, &m.BranchOrder, confirmOp)}, nil)
		case *protocol.BranchRollback:
			done(&protocol.BranchRollbackResult{BranchOutcome: c.end(ctx, &m.BranchOrder, cancelOp)}, nil)
		default:
			done(nil, fmt.Errorf("%T is no phase-two request", request))
		}
	}()
}

// operation is a value of the header Qiao-Op, with the statuses that its call can lead to.
type operation struct {
	name                 string
	done, retry, refused protocol.BranchStatus
}

var (
	confirmOp = operation{"confirm", protocol.BranchPhaseTwoCommitted,
		protocol.BranchPhaseTwoCommitFailedRetryable, protocol.BranchPhaseTwoCommitFailedUnretryable}
	cancelOp = operation{"cancel", protocol.BranchPhaseTwoRollbacked,
		protocol.BranchPhaseTwoRollbackFailedRetryable, protocol.BranchPhaseTwoRollbackFailedUnretryable}
)

func (c *Client) end(ctx context.Context, b *protocol.BranchOrder, op operation) protocol.BranchOutcome {
	outcome := protocol.BranchOutcome{TxResult: protocol.OK(), XID: b.XID, BranchID: b.BranchID}
	var err error
	if outcome.Status, err = c.call(ctx, b, op); err != nil {
		outcome.TxResult = protocol.Failure(protocol.ExceptionUnknown, op.name+": "+err.Error())
		c.Failures.Add(1)
	}
	c.Calls.Add(1)
	return outcome
}

// call returns BranchUnknown if the participant may still be working on the call.
func (c *Client) call(ctx context.Context, b *protocol.BranchOrder, op operation) (protocol.BranchStatus, error) {
	data, err := decode(b.ApplicationData)
	if err != nil {
		return op.retry, err
	}
	r, err := c.request(ctx, b, data, op)
	if err != nil {
		return op.retry, err
	}
	response, err := c.transport.RoundTrip(r)
	if err != nil {
		// The error may quote a malformed answer.
		return protocol.BranchUnknown, fmt.Errorf("no answer from %s%s: %s", r.URL.Host, r.URL.Path, mask(err.Error(), data.Headers))
	}
	defer response.Body.Close()
	body, _ := io.ReadAll(io.LimitReader(response.Body, maxAnswer)) // the status counts, wherever the text ends
	status := op.retry
	switch code := response.StatusCode; {
	case code/100 == 2:
		return op.done, nil
	case code/100 == 3:
		body = []byte("redirects are not followed: serve the URL as it was enlisted")
	case code == http.StatusConflict:
		status = op.refused
	case code > http.StatusNotImplemented: // from a proxy that has given up
		status = protocol.BranchUnknown
	}
	return status, fmt.Errorf("%s%s answered %d: %q", r.URL.Host, r.URL.Path, response.StatusCode, mask(string(body), data.Headers))
}

func (c *Client) request(ctx context.Context, b *protocol.BranchOrder, data *stored, op operation) (*http.Request, error) {
	target := data.Cancel
	if op == confirmOp {
		target = data.Confirm
	}
	if err := c.allow.Check(target); err != nil { // the list may have changed, or be another node's
		return nil, fmt.Errorf("%w: add it to http.allow on every node", err)
	}
	if data.Body == nil {
		data.Body = []byte("{}") // many frameworks refuse JSON that is empty
	}
	r, err := http.NewRequestWithContext(ctx, http.MethodPost, target, bytes.NewReader(data.Body))
	if err != nil {
		return nil, err
	}
	_, action, _ := strings.Cut(b.ResourceID, "#")
	r.Header = http.Header{
		"Content-Type": {"application/json"}, "User-Agent": {"qiao"},
		"Qiao-Xid": {b.XID}, "Qiao-Branch": {strconv.FormatInt(b.BranchID, 10)}, "Qiao-Op": {op.name}, "Qiao-Action": {action},
		"Idempotency-Key": nil, // is not sent, but lets net/http retry at once if the participant has closed an idle connection
	}
	for name, value := range data.Headers {
		r.Header.Set(name, value)
	}
	callsign.Sign(r, data.Body, time.Now(), c.secrets...)
	return r, nil
}
