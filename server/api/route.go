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
	needs operator.Role
	// people is true if the endpoint exists only on servers that support accounts.
	people bool
	// leader is true if a follower in a cluster forwards the request to the leader.
	leader     bool
	parameters []parameter
	// foreign is true if a third party, such as an identity provider, chooses the query parameters. They are then not
	// validated.
	foreign bool
	// needsIdempotencyKey is true if the request must have an Idempotency-Key header.
	keyed bool
	// optionalBody is true if the request body may be empty.
	optionalBody bool
	// body and result are zero values of the request and response types. body is nil if the request has no body. result
	// is nil if the response is a Download.
	body, result any
	// answer is the endpoint's handler.
	answer func(*Server, context.Context, *request) (any, error)
}

// parameter describes a query parameter. Its description appears in the OpenAPI document.
type parameter struct {
	name  string
	kind  kind
	about string
}

// kind is the type of a query parameter's value.
type kind int

const (
	text kind = iota
	number
	yesNo
	period
)

const (
	// maxParameter and maxBody are the maximum sizes of a parameter's value and of a request body, in bytes.
	maxParameter = 4096
	maxBody      = 64 << 10
)

// request is a validated HTTP request.
type request struct {
	request *http.Request
	// reply holds the response headers.
	reply http.Header
	// who is the authenticated user. It is empty for an anonymous request.
	who accounts.Person
	// caller is the authenticated application, on application routes.
	caller coordinator.Caller
	// keyHash is a hash of the application's id and the request's idempotency key.
	key [16]byte
	// from is the client's address.
	from string
	// node is true if the request comes from another node, which wants only this node's own data.
	node bool
	// xid is the value of the {xid} wildcard in the path.
	xid    string
	values url.Values
	// body points to a value of the type of route.body.
	body any
}

func (q *request) text(name string) string { return q.values.Get(name) }

func (q *request) number(name string, otherwise int) int {
	if n, err := strconv.Atoi(q.values.Get(name)); err == nil {
		return n
	}
	return otherwise
}

func (q *request) yes(name string) bool { return q.values.Get(name) == "true" }

func (q *request) period(name string) time.Duration {
	d, _ := duration.Parse(q.values.Get(name)) // route.checkParameter has validated the value
	return d
}

// read validates the query parameters and decodes the body. Every error that it returns is a client error, to be sent
// in the response.
func (r *route) read(w http.ResponseWriter, h *http.Request) (*request, error) {
	q := &request{
		request: h, reply: w.Header(), from: h.RemoteAddr, xid: h.PathValue("xid"),
		node: h.Header.Get(headAsked) != "",
	}
	var err error
	q.values, err = url.ParseQuery(h.URL.RawQuery)
	if err != nil {
		return nil, bad("escape the values as in a URL", "the query cannot be read: "+err.Error())
	}
	for name, all := range q.values {
		if err := r.check(name, all); err != nil && !r.foreign {
			return nil, err
		}
	}
	if r.body != nil {
		q.body = reflect.New(reflect.TypeOf(r.body)).Interface()
		return q, r.readBody(w, h, q.body)
	}
	return q, nil
}

// check validates the values given for one query parameter.
func (r *route) check(name string, all []string) error {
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
		return bad(remedy, fmt.Sprintf("there is no parameter %.80q here", name))
	}

	if len(all) > 1 {
		return bad("give it once", "the parameter "+name+" is there more than once")
	}
	value := all[0]
	if len(value) > maxParameter {
		return bad("", fmt.Sprintf("the parameter %s has %d bytes, at most %d are allowed", name, len(value), maxParameter))
	}
	if value == "" {
		return nil
	}

	switch r.parameters[i].kind {
	case number:
		if n, err := strconv.Atoi(value); err != nil || n < 1 {
			return bad("give a whole number above 0", fmt.Sprintf("%s=%.80q is not valid", name, value))
		}
	case yesNo:
		if value != "true" && value != "false" {
			return bad("give true or false", fmt.Sprintf("%s=%.80q is neither", name, value))
		}
	case period:
		if d, ok := duration.Parse(value); !ok || d < 0 {
			return bad("give a duration such as 90s or 1h30m", fmt.Sprintf("%s=%.80q is not valid", name, value))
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
