package slowdb

import (
	"io"
	"net"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestRelayDelaysAndCountsRoundTrips(t *testing.T) {
	// The server answers every two bytes with one byte.
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	defer listener.Close()
	go func() {
		for {
			conn, err := listener.Accept()
			if err != nil {
				return
			}
			go func() {
				defer conn.Close()
				request := make([]byte, 2)
				for {
					if _, err := io.ReadFull(conn, request); err != nil {
						return
					}
					_, _ = conn.Write(request[:1])
				}
			}()
		}
	}()
	const delay = 5 * time.Millisecond
	r := startRelay(t, "tcp", listener.Addr().String())
	r.SetDelay(delay)
	dial := func() net.Conn {
		conn, err := net.Dial("tcp", r.address())
		require.NoError(t, err)
		t.Cleanup(func() { _ = conn.Close() })
		return conn
	}
	exchange := func(conn net.Conn, times int) {
		for range times {
			began := time.Now()
			for _, part := range []string{"a", "b"} { // two writes without a response between them are one round trip
				_, err := io.WriteString(conn, part)
				require.NoError(t, err)
			}
			_, err := io.ReadFull(conn, make([]byte, 1))
			require.NoError(t, err)
			require.GreaterOrEqual(t, time.Since(began), delay)
		}
	}

	first := dial()
	exchange(first, 4)
	counted := r.Count(func() {
		exchange(first, 2)
		second := dial()
		exchange(second, 3)
		require.NoError(t, second.Close())
	})
	require.Equal(t, Traffic{Total: 5, Busiest: 3}, counted)
}
