package gateway

import (
	"net"
	"sync"
)

// handoff is a net.Listener that yields connections that have already been accepted elsewhere. The gateway uses it to
// pass the connections that it has recognized as HTTP to an http.Server.
type handoff struct {
	conns     chan net.Conn
	closed    chan struct{}
	closeOnce func()
}

func newHandoff() *handoff {
	h := &handoff{conns: make(chan net.Conn), closed: make(chan struct{})}
	h.closeOnce = sync.OnceFunc(func() { close(h.closed) })
	return h
}

// give blocks until Accept has taken nc. If the listener is closed, it closes nc instead.
func (h *handoff) give(nc net.Conn) {
	select {
	case h.conns <- nc:
	case <-h.closed:
		_ = nc.Close()
	}
}

func (h *handoff) Accept() (net.Conn, error) {
	select {
	case nc := <-h.conns:
		return nc, nil
	case <-h.closed:
		return nil, net.ErrClosed
	}
}

func (h *handoff) Close() error {
	h.closeOnce()
	return nil
}

// Addr returns an empty address, because the connections may come from several listeners.
func (h *handoff) Addr() net.Addr { return &net.TCPAddr{} }
