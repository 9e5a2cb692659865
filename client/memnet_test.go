package client_test

import (
	"context"
	"net"
	"net/netip"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
)

// These tests connect to their nodes in memory. So no other process can take their ports, and tests that depend on time
// can run under testing/synctest, where a busy machine causes no delays.
var (
	listeners sync.Map // maps the address of each listening node to its *memListener
	lastPort  atomic.Uint32
)

// freeAddress returns an address that no other test uses.
func freeAddress() string {
	const first, count = 1024, 60_000
	return netip.AddrPortFrom(netip.MustParseAddr("127.0.0.1"), uint16(first+lastPort.Add(1)%count)).String()
}

// memListener is an in-memory net.Listener.
type memListener struct {
	address netip.AddrPort
	arrived chan net.Conn
	closed  chan struct{}
	once    sync.Once
}

func listen(address string) (net.Listener, error) {
	p := &memListener{address: netip.MustParseAddrPort(address), arrived: make(chan net.Conn), closed: make(chan struct{})}
	if _, taken := listeners.LoadOrStore(address, p); taken {
		return nil, &net.OpError{Op: "listen", Net: "tcp", Addr: p.Addr(), Err: syscall.EADDRINUSE}
	}
	return p, nil
}

func (p *memListener) Addr() net.Addr { return net.TCPAddrFromAddrPort(p.address) }

func (p *memListener) Accept() (net.Conn, error) {
	select {
	case nc := <-p.arrived:
		return nc, nil
	case <-p.closed:
		return nil, net.ErrClosed
	}
}

func (p *memListener) Close() error {
	p.once.Do(func() {
		listeners.Delete(p.address.String())
		close(p.closed)
	})
	return nil
}

// memConn is the client's end of an in-memory connection. Like a TCP connection, it reports its peer's IP address and
// port.
type memConn struct {
	net.Conn
	peer net.Addr
}

func (w memConn) RemoteAddr() net.Addr { return w.peer }

func dial(ctx context.Context, address string) (net.Conn, error) {
	address = strings.Replace(address, "localhost", "127.0.0.1", 1)
	found, ok := listeners.Load(address)
	if ok {
		p := found.(*memListener)
		here, there := net.Pipe()
		select {
		case p.arrived <- there:
			return memConn{here, p.Addr()}, nil
		case <-p.closed:
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
	return nil, &net.OpError{Op: "dial", Net: "tcp", Addr: net.TCPAddrFromAddrPort(netip.MustParseAddrPort(address)), Err: syscall.ECONNREFUSED}
}
