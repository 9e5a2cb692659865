package main

import (
	"bytes"
	"os"
	"os/exec"
	"regexp"
	"testing"

	"dubbo.apache.org/dubbo-go/v3/remoting/getty"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/server/servertest"
)

// programVariable makes the test binary run as the sample's program.
const programVariable = "QIAO_TEST_SAMPLE_PROGRAM"

func TestMain(m *testing.M) {
	// This does the same as testenv.UsesTree, without importing the packages that testenv needs.
	_ = os.Getenv("QIAO_TEST_TREE")
	// In dubbo-go, the reply to a heartbeat and the reply to a call write the same field without a lock, and the race
	// detector reports that. Delay the first heartbeat until all tests have ended.
	server := getty.GetDefaultServerConfig()
	client := getty.GetDefaultClientConfig()
	server.HeartbeatPeriod, client.HeartbeatPeriod = "14m", "14m"
	getty.SetServerConfig(*server)
	getty.SetClientConf(*client)
	if os.Getenv(programVariable) != "" {
		main()
		return
	}
	os.Exit(m.Run())
}

// checkSample runs the sample, and checks its output. Each run has its own process, because dubbo-go's instances share
// their logger and never unregister an interface.
func checkSample(t *testing.T, args ...string) {
	cmd := exec.CommandContext(t.Context(), os.Args[0], args...)
	cmd.Env = append(os.Environ(), programVariable+"=1")
	output, err := cmd.CombinedOutput()
	out := string(output)
	require.NoError(t, err, out)

	receipts := regexp.MustCompile(`(?m)^order 1(?: again)?: (placed in transaction \S+, 3 left in stock)$`).FindAllStringSubmatch(out, -1)
	require.Len(t, receipts, 2, out)
	assert.Equal(t, receipts[0][1], receipts[1][1], "the repeated order gets the first order's receipt")
	assert.Regexp(t, "(?s)order 2: rolled back: .*not enough in stock", out)
	assert.Contains(t, out, "books: ordered 7, left in stock 3 of 10, points 7, reserved 0, shipped 7\nconsistent: yes\n")
}

func TestOverDubbo(t *testing.T) {
	checkSample(t, "--rpc", "dubbo", "--coordinator", servertest.Start(t))
}

// Without flags, the sample uses Triple, and builds and starts a coordinator from this checkout.
func TestOverTriple(t *testing.T) { checkSample(t) }

func TestAnUnknownProtocol(t *testing.T) {
	require.ErrorContains(t, run(t.Context(), &bytes.Buffer{}, "soap", "127.0.0.1:1", t.TempDir()), "want dubbo or triple")
}
