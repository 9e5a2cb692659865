// Package redial provides an HTTP transport that stops using its connections after a timeout, because their peer may
// have died without closing them.
package redial

import (
	"context"
	"errors"
	"net/http"
	"sync/atomic"
	"time"
)

// Transport wraps an http.Transport, and switches to new connections as soon as a request has timed out.
//
// Over HTTP/1, net/http already closes a connection whose request timed out. Over HTTP/2 it keeps using the connection
// until TCP gives up, about 15 minutes after the peer's machine has died, and all calls to that service would fail
// meanwhile. HTTP/2 pings would detect the problem too, but gRPC servers penalize clients that send them.
type Transport struct {
	current atomic.Pointer[http.Transport]
}

// New returns a Transport with the settings of t.
func New(t *http.Transport) *Transport {
	if t.IdleConnTimeout == 0 { // otherwise abandoned connections would stay open forever
		t.IdleConnTimeout = 90 * time.Second
	}
	r := &Transport{}
	r.current.Store(t)
	return r
}

// RoundTrip implements http.RoundTripper.
func (t *Transport) RoundTrip(r *http.Request) (*http.Response, error) {
	used := t.current.Load()
	response, err := used.RoundTrip(r)
	timedOut := err != nil && errors.Is(r.Context().Err(), context.DeadlineExceeded)
	if timedOut && t.current.CompareAndSwap(used, used.Clone()) { // the clone has no connections yet
		used.CloseIdleConnections() // busy connections close later, by the idle timeout
	}
	return response, err
}

// CloseIdleConnections lets http.Client.CloseIdleConnections reach the connections.
func (t *Transport) CloseIdleConnections() { t.current.Load().CloseIdleConnections() }
