package api

import (
	"context"
	"crypto/sha256"
	"fmt"
	"net/http"
	"strings"
	"time"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/ext"
	"github.com/qiao-tx/qiao/protocol/xid"
	"github.com/qiao-tx/qiao/server/callback"
	"github.com/qiao-tx/qiao/server/coordinator"
	"github.com/qiao-tx/qiao/server/operator"
)

// Applications holds the dependencies of the endpoints through which applications run transactions over HTTP. Each HTTP
// request is translated to a message of Seata's protocol, and takes the same path to the coordinator as a request from
// an SDK.
type Applications struct {
	Gateway   Gateway
	Callbacks *callback.Client
	// Supported returns an error until every node of the coordinator is able to finish transactions that were started
	// over HTTP.
	Supported func() error
	// KeyRetention is how long the idempotency key of a begin request is kept after its transaction's timeout.
	KeyRetention time.Duration
}

// Gateway authenticates applications and passes their requests to the coordinator. It applies the same credentials and
// limits as for all other clients.
type Gateway interface {
	Authenticate(r *http.Request, application string) (coordinator.Caller, error)
	Request(from coordinator.Caller, m protocol.Message, head map[string]string, reply coordinator.Replier) bool
}

// roleApplication is a pseudo-role for route.requiredRole. It marks the routes that are called by applications instead
// of users.
const roleApplication operator.Role = "application"

const (
	headerApplication      = "Qiao-Application"
	headerIdempotencyKey   = "Idempotency-Key"
	maxIdempotencyKeyBytes = 255
	// requestTimeout leaves enough time to send a response before the HTTP server's write timeout.
	requestTimeout = 28 * time.Second
)

// serveApplication handles one request from an application.
func (s *Server) serveApplication(w http.ResponseWriter, httpReq *http.Request, r *route) {
	q, err := s.readApplicationRequest(w, httpReq, r)
	if err != nil {
		s.writeError(w, err)
		return
	}
	ctx, cancel := context.WithTimeout(httpReq.Context(), requestTimeout)
	defer cancel()
	result, err := r.handler(s, ctx, q)
	if err != nil {
		s.writeError(w, err)
		return
	}
	s.writeJSON(w, http.StatusOK, result)
}

// readApplicationRequest authenticates and validates an application's request.
func (s *Server) readApplicationRequest(w http.ResponseWriter, httpReq *http.Request, r *route) (*request, error) {
	caller, err := s.authenticateApplication(httpReq)
	if err != nil {
		return nil, err
	}
	q, err := r.readRequest(w, httpReq)
	if err != nil {
		return nil, err
	}
	q.caller = caller
	if q.xid != "" {
		if _, _, err := xid.Parse(q.xid); err != nil || !isVisibleASCII(q.xid) {
			return nil, badRequest("use the xid that the begin has returned", fmt.Sprintf("%.80q is not of the form host:port:number", q.xid))
		}
	}
	if !r.needsIdempotencyKey {
		return q, nil
	}

	keys := httpReq.Header.Values(headerIdempotencyKey)
	if len(keys) != 1 || keys[0] == "" || len(keys[0]) > maxIdempotencyKeyBytes {
		return nil, badRequest("choose a new text for each request, such as a UUID, and the same when you repeat it",
			fmt.Sprintf("the request needs one header %s of 1 to %d bytes", headerIdempotencyKey, maxIdempotencyKeyBytes))
	}
	sum := sha256.Sum256([]byte(caller.ApplicationID + ":" + keys[0]))
	q.keyHash = [16]byte(sum[:])
	if err := s.cfg.Applications.Supported(); err != nil {
		return nil, apiError(operator.CodeUnavailable, "start every node, each with http.allow", err.Error())
	}
	return q, nil
}

// authenticateApplication identifies the application that sent a request. It refuses all requests from web pages.
func (s *Server) authenticateApplication(httpReq *http.Request) (caller coordinator.Caller, err error) {
	name := httpReq.Header.Get(headerApplication)
	switch {
	case s.cfg.Applications == nil:
		return caller, apiError(operator.CodeForbidden, "set http.allow and http.secret-file: see docs/http.md",
			"transactions over HTTP are turned off on this server")
	case httpReq.Header.Get("Origin") != "" || httpReq.Header.Get("Sec-Fetch-Site") != "":
		// Reject even same-origin requests, because a web page can obtain the same origin by DNS rebinding.
		return caller, apiError(operator.CodeForbidden, "send the request from a service, without Origin and Sec-Fetch-Site",
			"web pages cannot take part in transactions")
	case !isValidName(name):
		return caller, badRequest(nameRule, "the header "+headerApplication+" must have the id of the calling application")
	}
	caller, err = s.cfg.Applications.Gateway.Authenticate(httpReq, name)
	if err != nil {
		return caller, apiError(operator.CodeLogin,
			"send Authorization: Bearer with the application's token in the server's credentials-file, or its certificate", err.Error())
	}
	return caller, nil
}

const nameRule = "use 1 to 64 letters, digits and - . _"

// isValidName reports whether text is allowed as the id of an application or the name of an action.
func isValidName(text string) bool {
	const allowed = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789-._"
	return text != "" && len(text) <= 64 && strings.TrimLeft(text, allowed) == ""
}

func isVisibleASCII(text string) bool {
	return !strings.ContainsFunc(text, func(r rune) bool { return r <= ' ' || r > '~' })
}

const repeatUnchanged = "repeat the request unchanged, at any node"

// submit sends m to the coordinator on behalf of the application, and waits for the response. It returns the response
// with its head map (the protocol's key-value headers), and an error unless the response is a success.
func (s *Server) submit(ctx context.Context, q *request, m protocol.Message, head map[string]string,
) (protocol.Message, map[string]string, error) {
	type answer struct {
		m    protocol.Message
		head map[string]string
	}
	answered := make(chan answer, 1)
	s.cfg.Applications.Gateway.Request(q.caller, m, head, func(m protocol.Message, head map[string]string) {
		answered <- answer{m, head}
	})
	select {
	case a := <-answered:
		return a.m, a.head, q.errorOf(a.m, a.head)
	case <-ctx.Done():
		return nil, nil, apiError(operator.CodeUnavailable, repeatUnchanged, "the request has not ended in time, and may yet take effect")
	}
}

// errorOf converts the coordinator's response to an API error, or to nil on success.
// A failure that is not known to be permanent is reported as retryable. The advice
// "do not run the try" is for a caller that was enlisting a TCC branch: the
// transaction is unknown or decided, so nobody would confirm or cancel that try.
func (q *request) errorOf(m protocol.Message, head map[string]string) error {
	result, _ := protocol.ResultOf(m)
	switch {
	case result.Code == protocol.ResultSuccess:
		return nil
	case result.Exception == protocol.ExceptionGlobalTransactionNotExist:
		return notFound("do not run the try", result.Message)
	case result.Exception == protocol.ExceptionGlobalTransactionNotActive:
		return apiError(operator.CodeConflict, "do not run the try", result.Message)
	case ext.ParseFailure(head).Final:
		return apiError(operator.CodeRefused, "", result.Message)
	}
	q.responseHeader.Set("Retry-After", "1")
	if ext.ParseFailure(head).Busy.Valid {
		return apiError(operator.CodeTooMany, repeatUnchanged, result.Message)
	}
	return apiError(operator.CodeUnavailable, repeatUnchanged, result.Message)
}
