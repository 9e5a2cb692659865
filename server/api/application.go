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

// Applications is what serves transactions over HTTP.
type Applications struct {
	Gateway   Gateway
	Callbacks *callback.Client
	// Supported returns an error until every node of the coordinator can end such transactions.
	Supported func() error
	// KeyRetention is how long after its transaction's time-out the idempotency key of a begin is remembered.
	KeyRetention time.Duration
}

// Gateway applies the credentials and limits of all clients.
type Gateway interface {
	Authenticate(r *http.Request, application string) (coordinator.Caller, error)
	Request(from coordinator.Caller, m protocol.Message, head map[string]string, reply coordinator.Replier) bool
}

// application is what the routes of applications need in place of a person's role.
const application operator.Role = "application"

const (
	headerApplication = "Qiao-Application"
	headerKey         = "Idempotency-Key"
	maxKey            = 255
	// requestTimeout leaves time to answer within the server's write time-out.
	requestTimeout = 28 * time.Second
)

// serveApplication answers one request of an application.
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
	if _, _, err := xid.Parse(q.xid); q.xid != "" && (err != nil || !isVisibleASCII(q.xid)) {
		return nil, bad("use the xid that the begin has returned", fmt.Sprintf("%.80q is not of the form host:port:number", q.xid))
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

func (s *Server) authenticateApplication(h *http.Request) (from coordinator.Caller, err error) {
	name := h.Header.Get(headerApplication)
	switch {
	case s.cfg.Applications == nil:
		return from, failed(operator.CodeForbidden, "set http.allow and http.secret-file: see docs/http.md",
			"transactions over HTTP are turned off on this server")
	case h.Header.Get("Origin") != "" || h.Header.Get("Sec-Fetch-Site") != "":
		// Even the same origin, which a page can have by DNS rebinding.
		return from, failed(operator.CodeForbidden, "send the request from a service, without Origin and Sec-Fetch-Site",
			"web pages cannot take part in transactions")
	case !isName(name):
		return from, bad(nameRule, "the header "+headerApplication+" must have the id of the calling application")
	}
	if from, err = s.cfg.Applications.Gateway.Authenticate(h, name); err != nil {
		return from, failed(operator.CodeLogin,
			"send Authorization: Bearer with the application's token in the server's credentials-file, or its certificate", err.Error())
	}
	return from, nil
}

const nameRule = "use 1 to 64 letters, digits and - . _"

func isName(text string) bool {
	const allowed = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789-._"
	return text != "" && len(text) <= 64 && strings.TrimLeft(text, allowed) == ""
}

func isVisibleASCII(text string) bool {
	return !strings.ContainsFunc(text, func(r rune) bool { return r <= ' ' || r > '~' })
}

const repeatUnchanged = "repeat the request unchanged, at any node"

// submit has the coordinator carry out a request of an application, and returns a successful answer with its head map.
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

// errorOf translates the coordinator's answer. Whatever is not known to be final may be repeated.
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
