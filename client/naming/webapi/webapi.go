// Package webapi is the HTTP client that the packages for registries and configuration centres share. It sends a
// request and decodes the JSON response, with limits on time and size. Create a [Server] with [New], and call
// [Server.Ask].
package webapi

import (
	"bytes"
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/qiao-tx/qiao/client/naming"
	"github.com/qiao-tx/qiao/internal/redial"
)

// maxResponseSize is the size limit of a response body, in bytes.
const maxResponseSize = 16 << 20

// ErrClosed is returned when a Server is used after Close.
var ErrClosed = errors.New("the registry is closed")

// Server is an HTTP client for one server of a registry. It is safe for concurrent use.
type Server struct {
	// Address is the server's host:port.
	Address string

	baseURL string
	client  *http.Client
	closed  chan struct{}
	once    sync.Once // once guards the closing of closed.
}

// New returns a client for the server at address, which is host:port, http://host:port or https://host:port. An address
// without a scheme uses TLS if tlsConfig is not nil. If tlsConfig is nil, an https:// address uses the system's
// certificate authorities.
func New(address string, tlsConfig *tls.Config) (*Server, error) {
	scheme, host, found := strings.Cut(strings.TrimSuffix(address, "/"), "://")
	if !found {
		host = scheme // Without a separator, Cut returns the whole address as its first result.
		scheme = "http"
		if tlsConfig != nil {
			scheme = "https"
		}
	}
	switch {
	case strings.Contains(host, "@"):
		return nil, errors.New("the address holds credentials; give them in settings of their own")
	case scheme != "http" && scheme != "https":
		return nil, fmt.Errorf("%q: want host:port, http://host:port or https://host:port", address)
	case scheme == "http" && tlsConfig != nil:
		return nil, fmt.Errorf("%q: the connection would not be encrypted although TLS is configured; write https", address)
	}
	if err := naming.Check(host); err != nil {
		return nil, err
	}
	return &Server{Address: host, baseURL: scheme + "://" + host, closed: make(chan struct{}), client: &http.Client{
		Transport: redial.New(&http.Transport{TLSClientConfig: tlsConfig.Clone(), ForceAttemptHTTP2: true}),
		// Do not follow redirects, so that credentials go to this server only.
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
	}}, nil
}

// Close makes all pending and future requests fail. It may be called more than once.
func (s *Server) Close() {
	s.once.Do(func() { close(s.closed) })
	s.client.CloseIdleConnections()
}

// Question describes an HTTP request for [Server.Ask].
type Question struct {
	Method, Path string
	Query        url.Values
	Header       http.Header
	// Body is sent as JSON unless it is nil.
	Body any
	// Wait is how long the server may hold a long poll. It is added to the request's timeout.
	Wait time.Duration
}

// Target returns the path and query string, encoded as they are sent.
func (q Question) Target() string {
	return (&url.URL{Path: q.Path, RawQuery: q.Query.Encode()}).String()
}

// Refusal is the error for a response whose status is not 200.
type Refusal struct {
	Code int
	Text string // Text is the response body. Error quotes only its beginning.
}

func (r *Refusal) Error() string {
	return strings.TrimSuffix(fmt.Sprintf("it answers with HTTP status %d: %.300s", r.Code, r.Text), ": ")
}

// Refused reports whether err wraps a Refusal with one of the given status codes.
func Refused(err error, codes ...int) bool {
	var refusal *Refusal
	return errors.As(err, &refusal) && slices.Contains(codes, refusal.Code)
}

// Ask sends a request and decodes the JSON response into answer, unless that is nil. It returns the response's
// header. The error wraps a Refusal if the status is not 200.
func (s *Server) Ask(ctx context.Context, q Question, answer any) (http.Header, error) {
	select {
	case <-s.closed:
		return nil, ErrClosed
	default:
	}
	ctx, cancel := context.WithTimeout(ctx, q.Wait+naming.RequestWait)
	defer cancel()
	// Cancel the request if the Server is closed. The goroutine exits when ctx ends.
	go func() {
		select {
		case <-s.closed:
			cancel()
		case <-ctx.Done():
		}
	}()
	response, err := s.send(ctx, q)
	if err != nil {
		return nil, err
	}
	defer response.Body.Close()
	text, err := io.ReadAll(io.LimitReader(response.Body, maxResponseSize+1))
	switch {
	case err != nil:
		return nil, err
	case response.StatusCode != http.StatusOK:
		return response.Header, &Refusal{response.StatusCode, strings.TrimSpace(string(text))}
	case len(text) > maxResponseSize:
		return nil, fmt.Errorf("the answer has more than %d bytes", maxResponseSize)
	case answer == nil:
		return response.Header, nil
	}
	if err := json.Unmarshal(text, answer); err != nil {
		return nil, fmt.Errorf("it answers %.100q, which is not a valid answer from such a server: %w", text, err)
	}
	return response.Header, nil
}

func (s *Server) send(ctx context.Context, q Question) (*http.Response, error) {
	var body io.Reader
	if q.Body != nil {
		text, err := json.Marshal(q.Body)
		if err != nil {
			return nil, err
		}
		body = bytes.NewReader(text)
	}
	request, err := http.NewRequestWithContext(ctx, q.Method, s.baseURL+q.Target(), body)
	if err != nil {
		return nil, err
	}
	if q.Header != nil {
		request.Header = q.Header.Clone()
	}
	if q.Body != nil {
		request.Header.Set("Content-Type", "application/json")
	}
	response, err := s.client.Do(request)
	var urlErr *url.Error
	if errors.As(err, &urlErr) { // Strip the url.Error, because its text repeats the whole URL, including the query.
		err = urlErr.Err
	}
	return response, err
}

// Undone reports whether err proves that the server did not execute the request: the request was never sent, or was
// refused with a status below 500. After any other error, the request may have taken effect.
func Undone(err error) bool {
	if errors.Is(err, ErrClosed) {
		return true
	}
	var opErr *net.OpError
	if errors.As(err, &opErr) && opErr.Op == "dial" {
		return true
	}
	var refusal *Refusal
	return errors.As(err, &refusal) && refusal.Code < http.StatusInternalServerError
}

// WithPort adds the default port, 80 or 443, to an http:// or https:// URL that has no port. The URL must not have a
// path.
func WithPort(address string) string {
	address = strings.TrimSuffix(address, "/")
	switch {
	case strings.HasPrefix(address, "http://"):
		return naming.WithPort(address, "80")
	case strings.HasPrefix(address, "https://"):
		return naming.WithPort(address, "443")
	}
	return address
}
