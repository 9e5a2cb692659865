// Package httpservice lets the states of a saga's state machine call HTTP services with JSON bodies.
//
// Create an [Invoker] with [New], and put it into saga.Config.Invokers under the ServiceType that your states use.
// [Config] maps each ServiceName to a URL:
//
//	invoker := httpservice.New(httpservice.Config{Services: map[string]string{"stock": "http://stock.internal"}})
//	engine, err := saga.Open(ctx, saga.Config{
//		Store: store, Preset: 2, Invokers: map[string]saga.Invoker{"http": invoker},
//	})
//
// A response with a status other than 2xx becomes an error, such as "HTTP 409", which a state's Catch and Retry can
// name. Requests may be repeated, so services must recognize duplicates by the idempotency key in the header
// [HeaderKey].
package httpservice

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"mime"
	"net"
	"net/http"
	"net/http/httptrace"
	"net/url"
	"strconv"
	"strings"
	"sync/atomic"
	"unicode/utf8"

	"golang.org/x/text/encoding/htmlindex"

	"github.com/qiao-tx/qiao/internal/redial"
	"github.com/qiao-tx/qiao/internal/textfile"
	"github.com/qiao-tx/qiao/protocol/xid"
	"github.com/qiao-tx/qiao/saga"
	"github.com/qiao-tx/qiao/saga/internal/fromtext"
)

// Headers that every request has beside the XID's.
const (
	// HeaderKey is saga.Call.Key: equal for all calls of one run of a state.
	HeaderKey = "Idempotency-Key"
	// HeaderInstance, HeaderState and HeaderCompensates are the fields of saga.Call.
	HeaderInstance    = "Qiao-Saga"
	HeaderState       = "Qiao-Saga-State"
	HeaderCompensates = "Qiao-Saga-Compensates"
)

// Config says how services are reached.
type Config struct {
	// Client makes the requests. Default: one of our own that keeps up to 256
	// connections to a host open.
	Client *http.Client
	// Services are the base URLs of services by their ServiceName. A name that is
	// missing here must be a URL itself.
	Services map[string]string
	// MaxBody bounds an answer. Default 1 MiB.
	MaxBody int64
}

// Invoker calls services over HTTP.
//
// ServiceName is a key of Config.Services or a URL. ServiceMethod is a path, or a
// method of HTTP and a path ("PUT /orders"); the default is POST. One Input is the
// JSON body as it is, several are a list; a GET or DELETE sends the keys of one
// Input as the query. 2xx is success, with the body as the result: JSON, whatever type
// it is said to have, or else text. Other answers are errors: their class is "HTTP 409"
// (and "HTTP 4xx"), or what a JSON body says in "exception", with the text in "message".
type Invoker struct {
	cfg Config
}

// New returns an Invoker.
func New(cfg Config) *Invoker {
	if cfg.Client == nil {
		transport := http.DefaultTransport.(*http.Transport).Clone()
		transport.MaxIdleConns, transport.MaxIdleConnsPerHost = 1024, 256
		cfg.Client = &http.Client{Transport: redial.New(transport)}
	}
	if cfg.Client.CheckRedirect == nil {
		own := *cfg.Client
		own.CheckRedirect = checkRedirect
		cfg.Client = &own
	}
	if cfg.MaxBody <= 0 {
		cfg.MaxBody = 1 << 20
	}
	return &Invoker{cfg: cfg}
}

// Invoke implements saga.Invoker.
func (i *Invoker) Invoke(ctx context.Context, r saga.Request) (any, error) {
	request, err := i.request(ctx, r)
	if err != nil {
		return nil, &saga.Exception{Class: "java.lang.IllegalArgumentException", Message: err.Error(), Cause: err}
	}
	var sent atomic.Bool
	request = request.WithContext(httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{WroteHeaders: func() { sent.Store(true) }}))
	response, err := i.cfg.Client.Do(request)
	if err != nil && sent.Load() {
		// net/http repeats a request with our key whose connection has broken, and follows redirects: that the last
		// attempt has reached nobody says nothing of the first.
		e := &saga.Exception{Class: "java.io.IOException", Message: err.Error(), NoAnswer: true, Cause: err}
		if timeout := net.Error(nil); errors.As(err, &timeout) && timeout.Timeout() {
			e.Class, e.Also = "java.net.SocketTimeoutException", []string{e.Class}
		}
		return nil, e
	}
	if err != nil {
		return nil, err // classified by what it wraps
	}
	defer func() { _ = response.Body.Close() }()
	body, err := io.ReadAll(io.LimitReader(response.Body, i.cfg.MaxBody+1))
	switch {
	case response.StatusCode/100 != 2: // however long it is, or wherever it ends
		return nil, statusError(request, response, body)
	case err != nil:
		return nil, &saga.Exception{Class: "java.io.IOException", Message: "read the answer: " + err.Error(), NoAnswer: true, Cause: err}
	case int64(len(body)) > i.cfg.MaxBody:
		return nil, fmt.Errorf("%s %s: an answer of more than %d bytes", request.Method, request.URL, i.cfg.MaxBody)
	}
	if strings.HasPrefix(response.Header.Get("Content-Type"), "text/") {
		fromtext.FromContext(ctx).SetResult(string(decode(response, body)))
	}
	return result(response, body)
}

// checkRedirect keeps net/http from following a redirect with a GET where the service was to do something: the page
// that it finds, such as a login, would count as success. 303 says that the work is done, and where its result is.
func checkRedirect(r *http.Request, via []*http.Request) error {
	switch {
	case r.Method != via[len(via)-1].Method && r.Response.StatusCode != http.StatusSeeOther:
		return http.ErrUseLastResponse
	case len(via) >= 10:
		return errors.New("stopped after 10 redirects")
	}
	return nil
}

func (i *Invoker) request(ctx context.Context, r saga.Request) (*http.Request, error) {
	base := r.Service
	if known, ok := i.cfg.Services[r.Service]; ok {
		base = known
	}
	target, err := url.Parse(base)
	if err != nil || target.Scheme != "http" && target.Scheme != "https" || target.Host == "" {
		return nil, fmt.Errorf("%w %q: want an http or https URL, or a name in httpservice.Config.Services", saga.ErrNoService, r.Service)
	}
	method, path := http.MethodPost, r.Method
	if verb, rest, found := strings.Cut(r.Method, " "); found {
		method, path = strings.ToUpper(verb), strings.TrimSpace(rest)
	}
	relative, query, _ := strings.Cut(path, "?")
	if relative != "" {
		target = target.JoinPath(relative)
	}
	target.RawQuery = query
	var body []byte
	if bodyless := method == http.MethodGet || method == http.MethodDelete; bodyless {
		target.RawQuery = withQuery(target.Query(), r.Input).Encode()
	} else if body, err = encode(r.Input); err != nil {
		return nil, err
	}
	request, err := http.NewRequestWithContext(ctx, method, target.String(), bytes.NewReader(body))
	if err != nil {
		return nil, err
	}
	if body != nil {
		request.Header.Set("Content-Type", "application/json")
	}
	setHeaders(request.Header, r.Call)
	return request, nil
}

func setHeaders(h http.Header, c saga.Call) {
	h.Set("Accept", "application/json")
	if c.XID != "" {
		h.Set(xid.Key, c.XID)
		h.Set(xid.KeyBranchType, xid.TypeSaga)
	}
	h.Set(HeaderKey, c.Key)
	h.Set(HeaderInstance, c.Instance)
	h.Set(HeaderState, url.PathEscape(c.State))
	if c.Compensates != "" {
		h.Set(HeaderCompensates, c.Compensates)
	}
}

func encode(input []any) ([]byte, error) {
	switch len(input) {
	case 0:
		return []byte("{}"), nil
	case 1:
		return json.Marshal(input[0])
	}
	return json.Marshal(input)
}

// withQuery adds the keys of the first input to a query.
func withQuery(q url.Values, input []any) url.Values {
	if len(input) > 0 {
		m, _ := input[0].(map[string]any)
		for key, v := range m {
			if s, ok := v.(string); ok {
				q.Set(key, s)
			} else if text, err := json.Marshal(v); err == nil {
				q.Set(key, string(text))
			}
		}
	}
	return q
}

// result reads an answer. Its type says little: net/http and others call JSON text, or
// nothing at all. So what is JSON is read as that; else it is text if it may be.
func result(response *http.Response, body []byte) (any, error) {
	text := decode(response, body)
	if len(bytes.TrimSpace(text)) == 0 {
		return nil, nil
	}
	var v any
	d := json.NewDecoder(bytes.NewReader(text))
	d.UseNumber()
	err := json.Unmarshal(text, new(json.RawMessage)) // which reads to the end
	if err == nil {
		err = d.Decode(&v)
	}
	if kind, _, _ := mime.ParseMediaType(response.Header.Get("Content-Type")); err != nil && (kind == "" || strings.HasPrefix(kind, "text/")) {
		return string(text), nil
	}
	if err != nil {
		return nil, &saga.Exception{Message: "the answer is no JSON: " + err.Error(), NoAnswer: true, Cause: err}
	}
	return v, nil
}

// decode returns a body in UTF-8. Its encoding is the one that it is said to have, or
// that its byte-order mark tells. What cannot be read stays as it is: the service has done
// its work, and the saga may not need the answer.
func decode(response *http.Response, body []byte) []byte {
	_, parameters, _ := mime.ParseMediaType(response.Header.Get("Content-Type"))
	if e, err := htmlindex.Get(parameters["charset"]); err == nil && !utf8.Valid(body) {
		if text, err := e.NewDecoder().Bytes(body); err == nil {
			return text
		}
	}
	if text, err := textfile.Decode(body); err == nil {
		return text
	}
	return body
}

// statusError is the error of an answer that is no success.
func statusError(request *http.Request, response *http.Response, body []byte) error {
	code := strconv.Itoa(response.StatusCode)
	e := &saga.Exception{Class: "HTTP " + code, Also: []string{"HTTP " + code[:1] + "xx"}}
	body = decode(response, body)
	var said struct{ Exception, Message string }
	if errors.Join(json.Unmarshal(body, &said)) == nil && said.Exception != "" {
		e.Class, e.Also = said.Exception, append(e.Also, e.Class)
	}
	e.Message = said.Message
	if e.Message == "" {
		e.Message = fmt.Sprintf("%s %s: %s: %.200s", request.Method, request.URL.Redacted(), response.Status, body)
	}
	if response.StatusCode == http.StatusMovedPermanently || response.StatusCode == http.StatusFound {
		e.Message += "; the redirect was not followed, as it may lead to a login page: " +
			"if it means success, answer 303 or set CheckRedirect in httpservice.Config.Client"
	}
	// A gateway that had no answer in time does not know what the service did, and a redirect does not tell.
	e.NoAnswer = response.StatusCode == http.StatusGatewayTimeout || response.StatusCode == http.StatusBadGateway || response.StatusCode/100 == 3
	return e
}
