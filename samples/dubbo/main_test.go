package main

import (
	"bytes"
	"os"
	"testing"

	"dubbo.apache.org/dubbo-go/v3/remoting/getty"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/server/servertest"
)

func TestMain(m *testing.M) {
	// This does the same as testenv.UsesTree, without importing the packages that testenv needs.
	_ = os.Getenv("QIAO_TEST_TREE")
	quietLoggers()
	// In dubbo-go, the reply to a heartbeat and the reply to a call write the same field without a lock, and the race
	// detector reports that. Delay the first heartbeat until all tests have ended.
	server := getty.GetDefaultServerConfig()
	client := getty.GetDefaultClientConfig()
	server.HeartbeatPeriod, client.HeartbeatPeriod = "14m", "14m"
	getty.SetServerConfig(*server)
	getty.SetClientConf(*client)
	os.Exit(m.Run())
}

// Each protocol can be tested only once in a process, because dubbo-go never unregisters an interface that it has
// served.

func TestOverDubbo(t *testing.T) {
	var out bytes.Buffer
	require.NoError(t, run(t.Context(), &out, "dubbo", servertest.Start(t), t.TempDir()), &out)
	assert.Contains(t, out.String(), "not enough in stock")
	assert.Contains(t, out.String(), "consistent: yes")
}

// This test runs the sample as a user would: the sample builds a coordinator from this checkout and starts it.
func TestOverTriple(t *testing.T) {
	var out bytes.Buffer
	require.NoError(t, start(t.Context(), &out, "triple", ""), &out)
	assert.Contains(t, out.String(), "not enough in stock")
	assert.Contains(t, out.String(), "consistent: yes")
}

func TestAnUnknownProtocol(t *testing.T) {
	require.ErrorContains(t, run(t.Context(), &bytes.Buffer{}, "soap", "127.0.0.1:1", t.TempDir()), "want dubbo or triple")
}
