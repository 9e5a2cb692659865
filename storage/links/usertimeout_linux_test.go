package links

import (
	"crypto/tls"
	"net"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"golang.org/x/sys/unix"
)

// setUserTimeout sets the socket option both on a plain connection and on a TLS connection.
func TestSilentConnectionsEnd(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	defer l.Close()
	for _, wrap := range []func(net.Conn) net.Conn{
		func(nc net.Conn) net.Conn { return nc },
		func(nc net.Conn) net.Conn { return tls.Client(nc, &tls.Config{ServerName: "b"}) },
	} {
		nc, err := net.Dial("tcp", l.Addr().String())
		require.NoError(t, err)
		setUserTimeout(wrap(nc), 5*time.Second)
		raw, err := nc.(*net.TCPConn).SyscallConn()
		require.NoError(t, err)
		require.NoError(t, raw.Control(func(fd uintptr) {
			millis, err := unix.GetsockoptInt(int(fd), unix.IPPROTO_TCP, unix.TCP_USER_TIMEOUT)
			require.NoError(t, err)
			require.Equal(t, 5000, millis)
		}))
		require.NoError(t, nc.Close())
	}
}
