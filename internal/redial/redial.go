// Package redial has an HTTP transport that abandons its connections after a time-out, as their peer may have died
// silently.
package redial

import (
	"context"
	"errors"
	"net/http"
	"sync/atomic"
	"time"
)

// Transport is an http.Transport whose connections are not used for further calls once one has waited for an answer in
// vain. Over HTTP/1 net/http closes such a connection. Over HTTP/2 it continues it until TCP gives up, about a quarter
// of an hour after a machine has died, and all calls of its service would fail meanwhile. (Pings would find out, too,
// but gRPC's servers punish them.)
type Transport struct {
	current atomic.Pointer[http.Transport]
}

// New returns a Transport with the settings of t.
func New(t *http.Transport) *Transport {
	if t.IdleConnTimeout == 0 { // else connections that are left would stay open for ever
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
	if err != nil && errors.Is(r.Context().Err(), context.DeadlineExceeded) && t.current.CompareAndSwap(used, used.Clone()) {
		used.CloseIdleConnections() // those in use close when they have been idle for a while
	}
	return response, err
}

// CloseIdleConnections lets http.Client.CloseIdleConnections reach the connections.
func (t *Transport) CloseIdleConnections() { t.current.Load().CloseIdleConnections() }
