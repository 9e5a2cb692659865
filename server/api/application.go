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
const application operator.Role = "application"

const (
	headerApplication = "Qiao-Application"
	headerKey         = "Idempotency-Key"
	maxKey            = 255
	// requestTimeout leaves enough time to send a response before the HTTP server's write timeout.
	requestTimeout = 28 * time.Second
)

// serveApplication handles one request from an application.
func (s *Server) serveApplication(w http.ResponseWriter, h *http.Request, r *route) {
	q, err := s.readApplication(w, h, r)
	if err != nil {
		s.fail(w, err)
		return
	}
	ctx, cancel := context.WithTimeout(h.Context(), requestTimeout)
	defer cancel()
	answer, err := r.answer(s, ctx, q)
	if err != nil {
		s.fail(w, err)
		return
	}
	s.write(w, http.StatusOK, answer)
}

// readApplication authenticates and validates an application's request.
func (s *Server) readApplication(w http.ResponseWriter, h *http.Request, r *route) (*request, error) {
	from, err := s.authenticateApplication(h)
	if err != nil {
		return nil, err
	}
	q, err := r.read(w, h)
	if err != nil {
		return nil, err
	}
	q.caller = from
	if q.xid != "" {
		if _, _, err := xid.Parse(q.xid); err != nil || !isVisibleASCII(q.xid) {
			return nil, bad("use the xid that the begin has returned", fmt.Sprintf("%.80q is not of the form host:port:number", q.xid))
		}
	}
	if !r.keyed {
		return q, nil
	}

	keys := h.Header.Values(headerKey)
	if len(keys) != 1 || keys[0] == "" || len(keys[0]) > maxKey {
		return nil, bad("choose a new text for each request, such as a UUID, and the same when you repeat it",
			fmt.Sprintf("the request needs one header %s of 1 to %d bytes", headerKey, maxKey))
	}
	sum := sha256.Sum256([]byte(from.ApplicationID + ":" + keys[0]))
	q.key = [16]byte(sum[:])
	if err := s.cfg.Applications.Supported(); err != nil {
		return nil, failed(operator.CodeUnavailable, "upgrade and start every node, each with http.allow", err.Error())
	}
	return q, nil
}

// authenticateApplication identifies the application that sent a request. It refuses all requests from web pages.
func (s *Server) authenticateApplication(h *http.Request) (from coordinator.Caller, err error) {
	name := h.Header.Get(headerApplication)
	switch {
	case s.cfg.Applications == nil:
		return from, failed(operator.CodeForbidden, "set http.allow and http.secret-file: see docs/http.md",
			"transactions over HTTP are turned off on this server")
	case h.Header.Get("Origin") != "" || h.Header.Get("Sec-Fetch-Site") != "":
		// Reject even same-origin requests, because a web page can obtain the same origin by DNS rebinding.
		return from, failed(operator.CodeForbidden, "send the request from a service, without Origin and Sec-Fetch-Site",
			"web pages cannot take part in transactions")
	case !isName(name):
		return from, bad(nameRule, "the header "+headerApplication+" must have the id of the calling application")
	}
	from, err = s.cfg.Applications.Gateway.Authenticate(h, name)
	if err != nil {
		return from, failed(operator.CodeLogin,
			"send Authorization: Bearer with the application's token in the server's credentials-file, or its certificate", err.Error())
	}
	return from, nil
}

const nameRule = "use 1 to 64 letters, digits and - . _"

// isValidName reports whether text is allowed as the id of an application or the name of an action.
func isName(text string) bool {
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
		return nil, nil, failed(operator.CodeUnavailable, repeatUnchanged, "the request has not ended in time, and may yet take effect")
	}
}

// errorOf converts the coordinator's response to an API error, or to nil on success. A failure that is not known to be
// permanent is reported as retryable.
func (q *request) errorOf(m protocol.Message, head map[string]string) error {
	result, _ := protocol.ResultOf(m)
	switch {
	case result.Code == protocol.ResultSuccess:
		return nil
	case result.Exception == protocol.ExceptionGlobalTransactionNotExist:
		return notFound("do not run the try", result.Message)
	case result.Exception == protocol.ExceptionGlobalTransactionNotActive:
		return failed(operator.CodeConflict, "do not run the try", result.Message)
	case ext.ParseFailure(head).Final:
		return failed(operator.CodeRefused, "", result.Message)
	}
	q.reply.Set("Retry-After", "1")
	if ext.ParseFailure(head).Busy.Valid {
		return failed(operator.CodeTooMany, repeatUnchanged, result.Message)
	}
	return failed(operator.CodeUnavailable, repeatUnchanged, result.Message)
}
