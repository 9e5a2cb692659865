package main

import (
	"encoding/json"
	"net/http"
	"os"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/server/daemon"
)

// standing returns the node's response at /cluster.
func (p *serverProcess) standing() (s daemon.Standing) {
	code, body := p.get("/cluster")
	require.Equal(p.t, http.StatusOK, code)
	require.NoError(p.t, json.Unmarshal([]byte(body), &s))
	return s
}

func (p *serverProcess) awaitReady() {
	p.t.Helper()
	require.Eventually(p.t, func() bool { code, _ := p.get("/ready"); return code == http.StatusOK },
		serverPatience, 10*time.Millisecond, "%s", p.stderr)
}

// A restarted node reports that it is ready only when it has all changes that were acknowledged before its restart. The
// next node may then be stopped. The first node restarts with an empty disk, and must still have its vote when it is
// ready. Otherwise the cluster would lose its majority when the second node stops.
func TestReadyTellsARollingRestartToGoOn(t *testing.T) {
	t.Parallel()
	c := newCluster(t)
	c.start("a")
	c.start("b")
	code, body := c.running["a"].get("/ready")
	require.Equal(t, http.StatusServiceUnavailable, code)
	require.Contains(t, body, "this node knows of no leader of the cluster")
	code, _ = c.running["a"].get("/health")
	require.Equal(t, http.StatusOK, code)
	c.start("c")
	for _, p := range c.running {
		p.awaitReady()
	}

	for i, name := range c.names {
		c.running[name].signal(syscall.SIGTERM)
		require.Equal(t, 0, c.running[name].exitCode(), "%s", c.running[name].stderr)
		delete(c.running, name)
		leads, _ := c.leader()
		client := c.running[leads].client(testDatabase)
		for range 20 {
			client.begin(longTimeout)
		}
		acknowledged := c.running[leads].standing().Applied
		if i == 0 {
			require.NoError(t, os.RemoveAll(c.dataDirs[name]))
		}
		c.start(name)
		c.running[name].awaitReady()
		require.GreaterOrEqual(t, c.running[name].standing().Applied, acknowledged)
	}
}
