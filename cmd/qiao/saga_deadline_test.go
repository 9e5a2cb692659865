package main

import (
	"context"
	"encoding/json"
	"math"
	"net/http"
	"path/filepath"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/client"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/ext"
	"github.com/qiao-tx/qiao/server/operator"
)

const aYear = 365 * 24 * time.Hour

// beginSaga begins a saga at a server, from a client that uses the given codec, and returns the saga's XID.
func beginSaga(t *testing.T, at *serverProcess, codec string, timeout time.Duration) string {
	t.Helper()
	c, err := client.Open(t.Context(), client.Config{Addresses: []string{at.address}, ApplicationID: "shop", Codec: codec})
	require.NoError(t, err)
	defer func() { require.NoError(t, c.Close(context.Background())) }()
	x, err := c.Saga().Begin(t.Context(), "$Saga_lease", timeout)
	require.NoError(t, err)
	return x
}

func timeoutOf(t *testing.T, at *serverProcess, x string) time.Duration {
	t.Helper()
	d, err := (&operator.Client{Server: at.address}).Transaction(t.Context(), x)
	require.NoError(t, err)
	return d.Deadline.Sub(d.Began)
}

func TestALongTimeoutSurvivesACrashAndABackup(t *testing.T) {
	t.Parallel()
	data := t.TempDir()
	server := startServerProcess(t, data)
	want := map[string]time.Duration{beginSaga(t, server, "seata", math.MaxInt64): ext.MaxTimeout}
	for _, codec := range []string{"seata", "protobuf", "hessian"} {
		want[beginSaga(t, server, codec, aYear)] = aYear
	}
	server.kill()
	server = startServerProcess(t, data)
	file := filepath.Join(t.TempDir(), "backup")
	restored := filepath.Join(t.TempDir(), "restored")
	_, err := storeCommand(t, "backup", "--server", server.address, file)
	require.NoError(t, err)
	_, err = storeCommand(t, "restore", file, restored)
	require.NoError(t, err)
	second := startServerProcess(t, restored)
	for x, timeout := range want {
		require.Equal(t, timeout, timeoutOf(t, server, x))
		require.Equal(t, timeout, timeoutOf(t, second, x))
	}
}

func TestALongTimeoutIsShown(t *testing.T) {
	t.Parallel()
	server := startServerProcess(t, t.TempDir())
	out, err := command("tx", "show", beginSaga(t, server, "seata", aYear+12*time.Hour), "--server", server.address)
	require.NoError(t, err)
	require.Regexp(t, `timeout +in 365d`, out)

	answer, err := http.Get("http://" + server.address + "/api/v1/console/globalSession/query?pageNum=1&pageSize=10")
	require.NoError(t, err)
	defer func() { require.NoError(t, answer.Body.Close()) }()
	var seata struct{ Data []struct{ Timeout int64 } }
	require.NoError(t, json.NewDecoder(answer.Body).Decode(&seata))
	require.Len(t, seata.Data, 1)
	require.Equal(t, (aYear + 12*time.Hour).Milliseconds(), seata.Data[0].Timeout)
}

func TestALongTimeoutIsForwardedToTheLeader(t *testing.T) {
	testenv.Integration(t)
	t.Parallel()
	c := startCluster(t)
	leader, followers := c.leader()
	follower := c.running[followers[0]]
	millis, long := ext.SplitTimeout(aYear)
	answer, err := follower.client(testDatabase).conn.Call(t.Context(), &protocol.GlobalBegin{TimeoutMillis: millis}, ext.Begin{Timeout: long}.Head())
	require.NoError(t, err)
	require.Equal(t, long, ext.ParseBegun(answer.Head).Timeout, "the confirmation comes back with %+v", answer.Message)
	require.Equal(t, aYear, timeoutOf(t, c.running[leader], beginSaga(t, follower, "seata", aYear)))
}

func TestALongTimeoutIsCopied(t *testing.T) {
	t.Parallel()
	for name, to := range sharedDestinations {
		t.Run(name, func(t *testing.T) {
			place := to(t)
			data := t.TempDir()
			old := startServerProcess(t, data)
			copied := beginSaga(t, old, "seata", aYear)
			old.signal(syscall.SIGTERM)
			require.Equal(t, 0, old.exitCode(), "%s", old.stderr)
			_, err := storeCommand(t, append([]string{"copy", "--from", "dir:" + data}, place.asFlags("--to")...)...)
			require.NoError(t, err)
			server := startServerProcess(t, t.TempDir(), place.flags...)
			begun := beginSaga(t, server, "seata", 2*aYear)
			server.signal(syscall.SIGTERM) // the last node to stop leaves all data in Redis in Seata's format
			require.Equal(t, 0, server.exitCode(), "%s", server.stderr)
			server = startServerProcess(t, t.TempDir(), place.flags...)
			require.Equal(t, aYear, timeoutOf(t, server, copied))
			require.Equal(t, 2*aYear, timeoutOf(t, server, begun))
		})
	}
}
