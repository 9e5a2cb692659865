package gateway

import (
	"io"
	"net"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// timedReader reports how long data has waited since it arrived. Deadlines and the end of the connection work as on any
// other connection.
func TestTimedReader(t *testing.T) {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	defer listener.Close()
	client, err := net.Dial("tcp", listener.Addr().String())
	require.NoError(t, err)
	defer client.Close()
	server, err := listener.Accept()
	require.NoError(t, err)
	defer server.Close()

	var waited []time.Duration
	r := newTimedReader(server, func(d time.Duration, _ time.Time) { waited = append(waited, d) })
	require.NotNil(t, r)
	text := make([]byte, 16)
	// Use the wall clock, as the kernel's timestamps do, because it may be set during the test.
	now := func() time.Time { return time.Now().Round(0) }
	// The kernel starts to take timestamps only a moment after they have been enabled.
	for len(waited) < 3 {
		known, before := len(waited), now()
		_, err = client.Write([]byte("hello"))
		require.NoError(t, err)
		arrived := now()
		for now().Sub(arrived) < time.Millisecond { // Wait for longer than the clock's resolution.
		}
		read := now()
		n, err := r.Read(text)
		require.NoError(t, err)
		require.Equal(t, "hello", string(text[:n]))
		if len(waited) > known {
			require.GreaterOrEqual(t, waited[known], read.Sub(arrived)-100*time.Microsecond)
			require.LessOrEqual(t, waited[known], now().Sub(before)+100*time.Microsecond)
		}
	}

	require.NoError(t, server.SetReadDeadline(time.Now()))
	_, err = r.Read(text)
	var timeout net.Error
	require.ErrorAs(t, err, &timeout)
	require.True(t, timeout.Timeout())
	require.NoError(t, server.SetReadDeadline(time.Time{}))
	require.NoError(t, client.Close())
	_, err = r.Read(text)
	require.Equal(t, io.EOF, err)
	require.NoError(t, server.Close())
	_, err = r.Read(text)
	require.ErrorIs(t, err, net.ErrClosed)
}
