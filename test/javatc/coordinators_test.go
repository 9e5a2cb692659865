//go:build linux

package javatc

import (
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/internal/testing/testenv"
)

// Variable names the environment variable that points the scenarios at a running Java coordinator (host:port), for
// example a version that must be built by hand. That coordinator is never killed, so the scenarios that kill a
// coordinator then run only against ours.
const Variable = "QIAO_TEST_JAVA_TC_ADDRESS"

// coordinator is a coordinator that the scenarios run against.
type coordinator struct {
	name string
	// java is true for Seata's own coordinator.
	java    bool
	address string
	// kill and restart are nil if the coordinator must not be stopped.
	kill, restart func()
}

// startJava starts a Java coordinator. If Variable is set, it returns a nil process and the coordinator at that address
// instead.
func startJava(t *testing.T) (*testenv.JavaCoordinator, *coordinator) {
	t.Helper()
	if address := os.Getenv(Variable); address != "" {
		return nil, &coordinator{name: "Java", java: true, address: address}
	}
	java := testenv.JavaTC(t, testenv.JavaTCOptions{Properties: map[string]string{
		// This is off by default. It must make no difference to a client that sends its requests one by one, as ours
		// does.
		"transport.enableTcServerBatchSendResponse": "true",
	}})
	return java, &coordinator{name: "Java", java: true, address: java.Address(), kill: java.Kill, restart: java.Restart}
}

// qiaoProcess is a Qiao coordinator in a child process, which dies with the test process.
type qiaoProcess struct {
	t            *testing.T
	dir, program string
	address      string
	cmd          *exec.Cmd
}

func startOurs(t *testing.T) *qiaoProcess {
	t.Helper()
	s := prepareOurs(t)
	s.start()
	return s
}

// prepareOurs returns a coordinator that has not been started yet.
func prepareOurs(t *testing.T) *qiaoProcess {
	t.Helper()
	s := &qiaoProcess{t: t, dir: t.TempDir(), program: testenv.QiaoProgram(t), address: testenv.FreeAddress(t)}
	t.Cleanup(func() {
		s.kill()
		if t.Failed() {
			log, _ := os.ReadFile(filepath.Join(s.dir, "log"))
			t.Logf("log of our coordinator:\n%s", log[max(0, len(log)-20_000):])
		}
	})
	return s
}

// start runs the coordinator on its data directory. A restart uses the same address. The limit for idle connections
// keeps its default, which equals Java's, because testIdle runs against both.
func (s *qiaoProcess) start(more ...string) {
	s.t.Helper()
	portFile := filepath.Join(s.dir, "port")
	require.NoError(s.t, os.RemoveAll(portFile))
	log, err := os.OpenFile(filepath.Join(s.dir, "log"), os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	require.NoError(s.t, err)
	defer log.Close()
	s.cmd = exec.Command(s.program, append([]string{"server", "--listen", s.address, "--data", filepath.Join(s.dir, "data"),
		"--port-file", portFile, "--disk-reserve-mib", "0", "--overload-latency", "0"}, more...)...)
	s.cmd.Stdout, s.cmd.Stderr = log, log
	s.cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	require.NoError(s.t, s.cmd.Start())
	s.address = testenv.AwaitPortFile(s.t, s.cmd, portFile)
}

// kill stops the process as kill -9 does.
func (s *qiaoProcess) kill() {
	if s.cmd == nil {
		return
	}
	_ = s.cmd.Process.Kill() // fails only if the process has already exited
	_ = s.cmd.Wait()
}
