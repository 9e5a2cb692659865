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

// route is one path of the API. The OpenAPI document describes the same table.
type route struct {
	method string
	// path follows Prefix; {xid} is a part of it.
	path    string
	summary string
	// needs is the role that a person must have, or anyone.
	needs operator.Role
	// people: the path is there only where the server has accounts.
	people bool
	// leader: in a cluster with a leader that one answers.
	leader     bool
	parameters []parameter
	// foreign: others than this API choose the parameters.
	foreign bool
	// keyed: the request needs an idempotency key. optionalBody: it may have no body.
	keyed, optionalBody bool
	// body is what a request carries, result what it is answered with, each as a zero value. Without
	// a result the answer is a Download.
	body, result any
	answer       func(*Server, context.Context, *request) (any, error)
}

// parameter is a part of a request's query.
type parameter struct {
	name  string
	kind  kind
	about string
}

// kind is what a parameter's text must be.
type kind int

const (
	text kind = iota
	number
	yesNo
	period
)

const (
	// maxParameter caps a parameter's text, maxBody a request's body, in bytes.
	maxParameter = 4096
	maxBody      = 64 << 10
)

// request is a validated HTTP request.
type request struct {
	request *http.Request
	// reply has the headers of the answer.
	reply http.Header
	// who makes it, as far as that is known.
	who accounts.Person
	// caller is the application that makes it instead, and key a hash of that and of the idempotency key.
	caller coordinator.Caller
	key    [16]byte
	// from is the address that it came from.
	from string
	// node: another node of the cluster asks, for what this one knows itself.
	node bool
	// xid is that of the path.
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
	d, _ := duration.Parse(q.values.Get(name)) // which was checked
	return d
}

// read checks a request. Everything that is wrong with it is an error for its caller.
func (r *route) read(w http.ResponseWriter, h *http.Request) (*request, error) {
	q := &request{request: h, reply: w.Header(), from: h.RemoteAddr, xid: h.PathValue("xid"), node: h.Header.Get(headAsked) != ""}
	var err error
	if q.values, err = url.ParseQuery(h.URL.RawQuery); err != nil {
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

// check reports what is wrong with a parameter, or nil.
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

// matches reports whether a URL's path is that of the route.
func (r *route) matches(path string) bool {
	want, have := strings.Split(Prefix+r.path, "/"), strings.Split(path, "/")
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
