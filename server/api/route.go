package api

import (
	"context"
	"fmt"
	"net/http"
	"net/url"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/qiao-tx/qiao/internal/duration"
	"github.com/qiao-tx/qiao/server/accounts"
	"github.com/qiao-tx/qiao/server/coordinator"
	"github.com/qiao-tx/qiao/server/operator"
)

// route describes one endpoint of the API. The same route tables drive request dispatch, validation and the generation
// of the OpenAPI document.
type route struct {
	method string
	// path is relative to Prefix. It may contain wildcards such as {xid}.
	path    string
	summary string
	// requiredRole is the role that the caller must have, or one of the pseudo-roles roleAnyone and roleApplication.
	requiredRole operator.Role
	// needsAccounts is true if the endpoint exists only on servers that support accounts.
	needsAccounts bool
	// leaderOnly is true if a follower in a cluster forwards the request to the leader.
	leaderOnly bool
	parameters []parameter
	// uncheckedParameters is true if a third party, such as an identity provider, chooses the query parameters. They are then not
	// validated.
	uncheckedParameters bool
	// needsIdempotencyKey is true if the request must have an Idempotency-Key header.
	needsIdempotencyKey bool
	// optionalBody is true if the request body may be empty.
	optionalBody bool
	// body and result are zero values of the request and response types. body is nil if the request has no body. result
	// is nil if the response is a Download.
	body, result any
	// handler is the endpoint's handler.
	handler func(*Server, context.Context, *request) (any, error)
}

// parameter describes a query parameter. Its description appears in the OpenAPI document.
type parameter struct {
	name        string
	kind        parameterKind
	description string
}

// parameterKind is the type of a query parameter's value.
type parameterKind int

const (
	textParam parameterKind = iota
	numberParam
	boolParam
	durationParam
)

const (
	// maxParameterBytes and maxBodyBytes are the maximum sizes of a parameter's value and of a request body, in bytes.
	maxParameterBytes = 4096
	maxBodyBytes      = 64 << 10
)

// request is a validated HTTP request.
type request struct {
	httpRequest *http.Request
	// responseHeader holds the response headers.
	responseHeader http.Header
	// user is the authenticated user. It is empty for an anonymous request.
	user accounts.Person
	// caller is the authenticated application, on application routes.
	caller coordinator.Caller
	// keyHash is a hash of the application's id and the request's idempotency key.
	keyHash [16]byte
	// remoteAddr is the client's address.
	remoteAddr string
	// fromPeer is true if the request comes from another node, which wants only this node's own data.
	fromPeer bool
	// xid is the value of the {xid} wildcard in the path.
	xid   string
	query url.Values
	// body points to a value of the type of route.body.
	body any
}

func (q *request) text(name string) string { return q.query.Get(name) }

func (q *request) number(name string, fallback int) int {
	if n, err := strconv.Atoi(q.query.Get(name)); err == nil {
		return n
	}
	return fallback
}

func (q *request) isTrue(name string) bool { return q.query.Get(name) == "true" }

func (q *request) duration(name string) time.Duration {
	d, _ := duration.Parse(q.query.Get(name)) // route.checkParameter has validated the value
	return d
}

// readRequest validates the query parameters and decodes the body. Every error that it returns is a client error, to be sent
// in the response.
func (r *route) readRequest(w http.ResponseWriter, httpReq *http.Request) (*request, error) {
	q := &request{
		httpRequest: httpReq, responseHeader: w.Header(), remoteAddr: httpReq.RemoteAddr, xid: httpReq.PathValue("xid"),
		fromPeer: httpReq.Header.Get(headerAskedBy) != "",
	}
	var err error
	q.query, err = url.ParseQuery(httpReq.URL.RawQuery)
	if err != nil {
		return nil, badRequest("escape the values as in a URL", "the query cannot be read: "+err.Error())
	}
	for name, values := range q.query {
		if err := r.checkParameter(name, values); err != nil && !r.uncheckedParameters {
			return nil, err
		}
	}
	if r.body != nil {
		q.body = reflect.New(reflect.TypeOf(r.body)).Interface()
		return q, r.readBody(w, httpReq, q.body)
	}
	return q, nil
}

// checkParameter validates the values given for one query parameter.
func (r *route) checkParameter(name string, values []string) error {
	i := slices.IndexFunc(r.parameters, func(p parameter) bool { return p.name == name })
	if i < 0 {
		var known []string
		for _, p := range r.parameters {
			known = append(known, p.name)
		}
		remedy := "leave it out"
		if len(known) > 0 {
			remedy = "there are " + strings.Join(known, ", ")
		}
		return badRequest(remedy, fmt.Sprintf("there is no parameter %.80q here", name))
	}

	if len(values) > 1 {
		return badRequest("give it once", "the parameter "+name+" is there more than once")
	}
	value := values[0]
	if len(value) > maxParameterBytes {
		return badRequest("", fmt.Sprintf("the parameter %s has %d bytes, at most %d are allowed", name, len(value), maxParameterBytes))
	}
	if value == "" {
		return nil
	}

	switch r.parameters[i].kind {
	case numberParam:
		if n, err := strconv.Atoi(value); err != nil || n < 1 {
			return badRequest("give a whole number above 0", fmt.Sprintf("%s=%.80q is not valid", name, value))
		}
	case boolParam:
		if value != "true" && value != "false" {
			return badRequest("give true or false", fmt.Sprintf("%s=%.80q is neither", name, value))
		}
	case durationParam:
		if d, ok := duration.Parse(value); !ok || d < 0 {
			return badRequest("give a duration such as 90s or 1h30m", fmt.Sprintf("%s=%.80q is not valid", name, value))
		}
	}
	return nil
}

// matches reports whether a URL path matches the route's path, regardless of the method.
func (r *route) matches(path string) bool {
	want := strings.Split(Prefix+r.path, "/")
	have := strings.Split(path, "/")
	if len(want) != len(have) {
		return false
	}
	for i, part := range want {
		if part != have[i] && !strings.HasPrefix(part, "{") {
			return false
		}
	}
	return true
}
