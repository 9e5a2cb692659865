// Package failover lets operator commands work while some servers of a cluster are down. Its [Transport] sends each
// HTTP request to a server that is ready.
package failover

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strings"
	"sync/atomic"
	"time"

	"github.com/qiao-tx/qiao/server/operator"
)

const (
	// headStart is how long to wait for the response to a probe before also probing the next server.
	headStart = time.Second
	// probeTimeout limits the whole search for a server.
	probeTimeout = 20 * time.Second
)

// Transport is an http.RoundTripper that probes for a ready server before each request. It thus avoids a dead or frozen
// server without sending the real request there. If the request fails anyway, a GET is retried on another server. Other
// methods are never retried, because the first server may have carried them out.
type Transport struct {
	// Servers are base URLs without a trailing slash, in order of preference. Callers address their requests to
	// Servers[0], and Transport substitutes the chosen server.
	Servers []string
	Base    http.RoundTripper

	current atomic.Int64 // index of the server to probe first
}

// RoundTrip implements http.RoundTripper.
func (t *Transport) RoundTrip(r *http.Request) (*http.Response, error) {
	path, toCluster := strings.CutPrefix(r.URL.String(), t.Servers[0]+"/")
	if !toCluster { // a redirect to another URL
		return t.Base.RoundTrip(r)
	}
	if deadline, ok := r.Context().Deadline(); ok {
		// Time out one second before http.Client does. Otherwise the client's timeout error would replace the error
		// that names the server.
		ctx, cancel := context.WithDeadline(r.Context(), deadline.Add(-time.Second))
		context.AfterFunc(r.Context(), cancel)
		r = r.WithContext(ctx)
	}
	for attempt := 1; ; attempt++ {
		i, err := t.Choose(r.Context(), r.Header.Get("Authorization"))
		if err != nil {
			return nil, err
		}
		request := r.Clone(r.Context())
		request.URL, err = url.Parse(t.Servers[i] + "/" + path)
		if err != nil {
			return nil, err
		}
		request.Host = request.URL.Host
		response, err := t.Base.RoundTrip(request)
		if err == nil || errors.Is(err, context.Canceled) {
			return response, err
		}
		t.current.Store(int64((i + 1) % len(t.Servers)))
		failure := &operator.Error{
			Code: operator.CodeUnavailable, Message: fmt.Sprintf("the server at %s did not answer: %v", request.Host, err),
			Remedy: "see its log",
		}
		if r.Method != http.MethodGet {
			failure.Remedy = "it may have carried out the request, so no other server was asked; " +
				"check that (qiao tx audit) before you repeat the command"
			return nil, failure
		}
		if attempt == len(t.Servers) || r.Context().Err() != nil {
			return nil, failure
		}
	}
}

// probeResult is the result of asking a server whether it is ready.
type probeResult struct {
	server int
	ready  bool
	err    error
}

// Choose returns the index of a ready server. If no server is ready, it returns the index of a server that at least
// responds. It tries its previous choice first. authorization is the Authorization header for the probes, and may be
// empty.
func (t *Transport) Choose(ctx context.Context, authorization string) (int, error) {
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	serverCount := len(t.Servers)
	first := int(t.current.Load())
	probes := make(chan probeResult, serverCount)
	failures := make([]string, serverCount)
	unready := -1 // index of the first server that responded but was not ready

	// Each iteration starts one more probe, and then waits for any probe's result or for headStart to pass.
	var started, finished int
	for finished < serverCount {
		if started < serverCount {
			i := (first + started) % serverCount
			started++
			go func() { probes <- t.probe(ctx, i, authorization) }()
		}
		select {
		case p := <-probes:
			finished++
			switch {
			case p.ready:
				t.current.Store(int64(p.server))
				return p.server, nil
			case errors.Is(p.err, context.Canceled):
				return 0, p.err
			case p.err != nil:
				failures[p.server] = fmt.Sprintf("%s (%v)", t.Servers[p.server], p.err)
			case unready < 0:
				unready = p.server
			}
		case <-time.After(headStart):
			// Every server has had time to respond. Use the server that is not
			// ready, instead of waiting longer for the silent servers.
			if started == serverCount && unready >= 0 {
				return unready, nil
			}
		}
	}
	if unready >= 0 {
		return unready, nil
	}
	return 0, &operator.Error{
		Code: operator.CodeUnavailable, Message: "no server answers at " + strings.Join(failures, ", "),
		Remedy: "start one, or name another with --server",
	}
}

func (t *Transport) probe(ctx context.Context, server int, authorization string) probeResult {
	r, err := http.NewRequestWithContext(ctx, http.MethodGet, t.Servers[server]+"/ready", nil)
	if err != nil {
		return probeResult{server: server, err: err}
	}
	if authorization != "" {
		r.Header.Set("Authorization", authorization)
	}
	response, err := t.Base.RoundTrip(r)
	if err != nil {
		return probeResult{server: server, err: err}
	}
	defer response.Body.Close()
	_, _ = io.CopyN(io.Discard, response.Body, 4<<10) // drain the body, so that the connection is reused
	return probeResult{server: server, ready: response.StatusCode == http.StatusOK}
}
