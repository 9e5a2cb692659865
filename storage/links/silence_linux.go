package links

import (
	"net"
	"time"

	"golang.org/x/sys/unix"
)

// setUserTimeout has the system end a connection when the other end acknowledges nothing for a while. By itself the system
// repeats what was lost ever more rarely: a node that was cut off for a minute would hear nothing for up to another one.
func setUserTimeout(nc net.Conn, after time.Duration) {
	if secured, ok := nc.(interface{ NetConn() net.Conn }); ok {
		nc = secured.NetConn()
	}
	tcp, ok := nc.(*net.TCPConn)
	if !ok {
		return
	}
	if raw, err := tcp.SyscallConn(); err == nil {
		_ = raw.Control(func(fd uintptr) { // without it the node is found later
			_ = unix.SetsockoptInt(int(fd), unix.IPPROTO_TCP, unix.TCP_USER_TIMEOUT, int(after.Milliseconds()))
		})
	}
}
