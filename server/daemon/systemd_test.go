//go:build unix

package daemon

import (
	"context"
	"net"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/storage/memory"
)

// The server notifies systemd when it is ready, and when it begins to stop.
func TestSystemdIsTold(t *testing.T) {
	dir, err := os.MkdirTemp("", "qiao") // a socket's path must be short
	require.NoError(t, err)
	defer os.RemoveAll(dir)
	socket, err := net.ListenUnixgram("unixgram", &net.UnixAddr{Name: filepath.Join(dir, "notify"), Net: "unixgram"})
	require.NoError(t, err)
	defer socket.Close()
	require.NoError(t, socket.SetReadDeadline(time.Now().Add(patience)))
	t.Setenv("NOTIFY_SOCKET", filepath.Join(dir, "notify"))
	next := func() string {
		message := make([]byte, 100)
		n, err := socket.Read(message)
		require.NoError(t, err)
		return string(message[:n])
	}

	ctx, stop := context.WithCancel(t.Context())
	ended := run(ctx, t, &brokenStore{memory.New(), nil})
	require.Equal(t, "READY=1", next())
	stop()
	require.Equal(t, "STOPPING=1", next())
	<-ended // ignore the error, because this store always reports that it is broken
}
