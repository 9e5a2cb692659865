package operator

import (
	"context"
	"net"
	"net/http/httptest"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// A server with too many connections closes new ones. The server is running, so the error must not claim that no server
// answers.
func TestAServerThatClosesConnections(t *testing.T) {
	t.Parallel()
	server := httptest.NewUnstartedServer(nil)
	defer server.Close()
	go func() {
		for {
			c, err := server.Listener.Accept()
			if err != nil {
				return
			}
			_ = c.(*net.TCPConn).Close()
		}
	}()
	_, err := (&Client{Server: server.Listener.Addr().String()}).Overview(t.Context())
	require.ErrorContains(t, err, "max-connections")
	require.NotContains(t, err.Error(), "no server answers")
}

// A frozen server still accepts connections. When the request times out, the error advises the operator to ask another
// node.
func TestAServerThatStandsStill(t *testing.T) {
	t.Parallel()
	server := httptest.NewUnstartedServer(nil) // The port is open, but requests are never served.
	defer server.Close()
	ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
	defer cancel()
	_, err := (&Client{Server: server.Listener.Addr().String()}).Overview(ctx)
	require.ErrorContains(t, err, "is not responding")
	require.ErrorContains(t, err, "ask another node")
}
