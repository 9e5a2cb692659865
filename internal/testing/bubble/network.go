package bubble

import (
	"context"
	"errors"
	"net"
	"sync"
	"sync/atomic"
)

var errRefused = errors.New("connection refused")

// listener is a net.Listener whose connections are in-memory pipes. The fake clock of testing/synctest advances while
// goroutines are blocked on a pipe, but not while they are blocked on a real socket.
type listener struct {
	accepted  chan net.Conn
	closed    chan struct{}
	once      sync.Once
	dialCount atomic.Int32
}

func newListener() *listener {
	return &listener{accepted: make(chan net.Conn), closed: make(chan struct{})}
}

func loopback(port int) net.Addr { return &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1), Port: port} }

func (l *listener) Addr() net.Addr { return loopback(8091) }

func (l *listener) Accept() (net.Conn, error) {
	select {
	case c := <-l.accepted:
		return c, nil
	case <-l.closed:
		return nil, net.ErrClosed
	}
}

func (l *listener) Close() error {
	l.once.Do(func() { close(l.closed) })
	return nil
}

func (l *listener) dial(ctx context.Context) (net.Conn, error) {
	clientEnd, serverEnd := net.Pipe()
	clientAddr := loopback(10_000 + int(l.dialCount.Add(1)))
	select {
	case l.accepted <- conn{serverEnd, l.Addr(), clientAddr}:
		return conn{clientEnd, clientAddr, l.Addr()}, nil
	case <-l.closed:
		return nil, errRefused
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

// conn is a pipe with TCP addresses. The coordinator needs the addresses to distinguish its clients.
type conn struct {
	net.Conn
	local, remote net.Addr
}

func (c conn) LocalAddr() net.Addr  { return c.local }
func (c conn) RemoteAddr() net.Addr { return c.remote }
