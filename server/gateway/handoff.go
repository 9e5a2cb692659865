package gateway

import (
	"net"
	"sync"
)

// handoff is a net.Listener that yields connections that have already been accepted elsewhere. The gateway uses it to
// pass the connections that it has recognized as HTTP to an http.Server.
type handoff struct {
	conns chan net.Conn
	ended chan struct{}
	end   func()
}

func newHandoff() *handoff {
	h := &handoff{conns: make(chan net.Conn), ended: make(chan struct{})}
	h.end = sync.OnceFunc(func() { close(h.ended) })
	return h
}

// give blocks until Accept has taken nc. If the listener is closed, it closes nc instead.
func (h *handoff) give(nc net.Conn) {
	select {
	case h.conns <- nc:
	case <-h.ended:
		_ = nc.Close()
	}
}

func (h *handoff) Accept() (net.Conn, error) {
	select {
	case nc := <-h.conns:
		return nc, nil
	case <-h.ended:
		return nil, net.ErrClosed
	}
}

func (h *handoff) Close() error {
	h.end()
	return nil
}

// Addr returns an empty address, because the connections may come from several listeners.
func (h *handoff) Addr() net.Addr { return &net.TCPAddr{} }
