package links

import (
	"net"
	"time"

	"golang.org/x/sys/unix"
)

// setUserTimeout sets TCP_USER_TIMEOUT, so that the kernel closes the connection if sent data stays unacknowledged for
// the given time.
//
// By default, the kernel retransmits with exponential backoff. A node that was cut off for a minute could then receive
// nothing for up to another minute after the network recovers.
func setUserTimeout(nc net.Conn, after time.Duration) {
	if secured, ok := nc.(interface{ NetConn() net.Conn }); ok { // Unwrap a TLS connection.
		nc = secured.NetConn()
	}
	tcp, ok := nc.(*net.TCPConn)
	if !ok {
		return
	}
	if raw, err := tcp.SyscallConn(); err == nil {
		_ = raw.Control(func(fd uintptr) { // Errors are ignored: without the option, reconnecting only takes longer.
			_ = unix.SetsockoptInt(int(fd), unix.IPPROTO_TCP, unix.TCP_USER_TIMEOUT, int(after.Milliseconds()))
		})
	}
}
