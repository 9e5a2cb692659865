//go:build unix

package main

import (
	"bytes"
	"fmt"
	"io"
	"maps"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/qiao-tx/qiao/internal/testing/testenv"
)

// network puts an nginx in front of each service. nginx has two routes to the service: when a request fails on the
// first route, nginx repeats it on the second.
type network struct {
	t      *testing.T
	faulty bool

	calls, repeats atomic.Int64 // requests on the first and on the second route
	lostReplies    atomic.Int64 // dropped replies of calls that had succeeded
	lateRequests   atomic.Int64 // requests that were delivered after nginx had given up on them
	late           sync.WaitGroup
}

// via starts an nginx in front of the service at the given address, and returns the address of nginx. It is the
// function for play.Crowd.Via.
func (n *network) via(service string) string {
	n.t.Cleanup(n.late.Wait)
	first := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		i := n.calls.Add(1)
		if n.faulty && i%41 == 0 {
			n.delay(r, service)
		}
		n.forward(w, r, service, i%17 == 0)
	}))
	n.t.Cleanup(first.Close)
	second := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		n.forward(w, r, service, n.repeats.Add(1)%3 == 0) // nginx then answers 502, and the client retries
	}))
	n.t.Cleanup(second.Close)
	return testenv.Nginx(n.t, fmt.Sprintf(`
		upstream service {
			server %s max_fails=0;
			server %s max_fails=0 backup;
		}
		server {
			listen 8080;
			underscores_in_headers on;
			location / {
				proxy_pass http://service;
				proxy_next_upstream error timeout non_idempotent;
			}
		}`, first.Listener.Addr(), second.Listener.Addr()))
}

// forward passes a call to the service. It breaks the connection if the service is down. On a faulty network it also
// breaks the connection after a successful call if lose is true, so that the reply is lost.
func (n *network) forward(w http.ResponseWriter, r *http.Request, service string, lose bool) {
	reply, err := http.DefaultTransport.RoundTrip(n.copyFor(r, service))
	if err != nil {
		panic(http.ErrAbortHandler)
	}
	defer reply.Body.Close()
	if n.faulty && lose && reply.StatusCode == http.StatusOK {
		n.lostReplies.Add(1)
		panic(http.ErrAbortHandler)
	}
	maps.Copy(w.Header(), reply.Header)
	w.WriteHeader(reply.StatusCode)
	_, _ = io.Copy(w, reply.Body) // if the copy fails, nginx notices the truncated body
}

// delay breaks the connection, and delivers the request later. The late request then races with nginx's retry and with
// the commit.
func (n *network) delay(r *http.Request, service string) {
	request := n.copyFor(r, service)
	n.late.Go(func() {
		time.Sleep(rand.N(50 * time.Millisecond)) // the delay is the fault
		if reply, err := http.DefaultTransport.RoundTrip(request); err == nil {
			n.lateRequests.Add(1)
			reply.Body.Close()
		}
	})
	panic(http.ErrAbortHandler)
}

// copyFor returns a copy of r that is addressed to the service. The copy stays usable after r's connection has closed.
func (n *network) copyFor(r *http.Request, service string) *http.Request {
	body, err := io.ReadAll(r.Body)
	if err != nil {
		panic(http.ErrAbortHandler)
	}
	r = r.Clone(n.t.Context())
	r.URL.Scheme, r.URL.Host, r.Body = "http", service, io.NopCloser(bytes.NewReader(body))
	return r
}
