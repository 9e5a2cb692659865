package testenv

import (
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
)

// QiaoVariable names the environment variable that holds the path of a prebuilt qiao executable. Without it, each test
// builds the executable, and linking takes several seconds.
const QiaoVariable = "QIAO_TEST_QIAO"

// DemoVariable is like QiaoVariable, but its executable also contains the current version of the demo.
//
// There are two variables because go test caches results by the environment variables that a test reads. Few tests need
// the demo, so most tests do not run again when only the sample services have changed.
const DemoVariable = "QIAO_TEST_QIAO_DEMO"

// Coordinator is a "qiao server" process that belongs to one test, which may kill it.
type Coordinator struct {
	t                     testing.TB
	program, dir, address string
	arguments             []string
	cmd                   *exec.Cmd
}

// Qiao starts a Qiao coordinator on the loopback interface for one test. The arguments are added to the command line of
// "qiao server".
//
// The coordinator and its data are removed when the test ends, and it also dies with the test process. Its log is shown
// if the test fails.
func Qiao(t testing.TB, arguments ...string) *Coordinator {
	t.Helper()
	c := newCoordinator(t, QiaoProgram(t), arguments)
	c.Restart()
	return c
}

// QiaoProgram returns the path of the qiao executable under test. If QiaoVariable is not set, it builds an executable,
// which is removed when the test ends.
func QiaoProgram(t testing.TB) string {
	t.Helper()
	return programFromEnvOrBuild(t, QiaoVariable)
}

// UsesServer makes the cached result of a test depend on the server's code. Call it
// in a test that builds the qiao executable and uses only its server. It works
// because go test tracks the environment variables that a test reads. UsesTree does
// the same for the whole source tree.
func UsesServer() { _ = os.Getenv(QiaoVariable) }

// DemoProgram is like QiaoProgram, but for tests that run the demo or cover all commands.
func DemoProgram(t testing.TB) string {
	t.Helper()
	return programFromEnvOrBuild(t, DemoVariable)
}

// programFromEnvOrBuild returns the executable that the environment variable names. If the variable is not set, it
// builds qiao in a temporary directory.
func programFromEnvOrBuild(t testing.TB, variable string) string {
	t.Helper()
	if program := os.Getenv(variable); program != "" {
		return program
	}
	// The test's cached result must depend on the source from which the executable
	// is built.
	UsesTree()
	// The test may be in another module, so ask Go where Qiao's module is.
	root, err := exec.Command("go", "list", "-m", "-f", "{{.Dir}}", "github.com/qiao-tx/qiao").Output()
	if err != nil {
		t.Fatalf("find the module of qiao: %v", err)
	}
	program := filepath.Join(t.TempDir(), "qiao")
	out, err := exec.Command("go", "-C", strings.TrimSpace(string(root)), "build", "-o", program, "./cmd/qiao").CombinedOutput()
	if err != nil {
		t.Fatalf("build qiao: %v\n%s", err, out)
	}
	return program
}

// newCoordinator prepares a Coordinator without starting it. Call Restart to start it.
func newCoordinator(t testing.TB, program string, arguments []string) *Coordinator {
	// On a busy machine, a test may ask for the outcome of a transaction long after
	// it has finished. The flags in Patient raise the timeouts for the same reason.
	arguments = slices.Concat([]string{"--retention", "1h"}, Patient, arguments)
	c := &Coordinator{t: t, dir: t.TempDir(), address: FreeAddress(t), arguments: arguments, program: program}
	t.Cleanup(func() {
		c.Kill()
		if t.Failed() {
			t.Logf("log of the coordinator at %s:\n%s", c.address, c.Log())
		}
	})
	return c
}

// Address returns the coordinator's host:port. It stays the same after Restart.
func (c *Coordinator) Address() string { return c.address }

// Process returns the coordinator's current process.
func (c *Coordinator) Process() *os.Process { return c.cmd.Process }

// Log returns the coordinator's log, including the output from before any restarts.
func (c *Coordinator) Log() string {
	text, _ := os.ReadFile(c.logName())
	return string(text)
}

func (c *Coordinator) logName() string { return filepath.Join(c.dir, "log") }

// Kill ends the coordinator with kill -9. It must not be called concurrently with Restart.
func (c *Coordinator) Kill() {
	if c.cmd == nil {
		return
	}
	_ = c.cmd.Process.Kill() // fails only if the process has already ended
	_ = c.cmd.Wait()
	c.cmd = nil
}

// Stop shuts the coordinator down with SIGTERM. It must not be called concurrently with Restart.
func (c *Coordinator) Stop() {
	if err := c.cmd.Process.Signal(syscall.SIGTERM); err != nil {
		_ = c.cmd.Process.Kill() // the process has already ended, or this is Windows, which has no SIGTERM
	}
	_ = c.cmd.Wait()
	c.cmd = nil
}

// Freeze suspends the coordinator's process and leaves its connections open, which simulates a paused machine. Thaw
// resumes the process.
func (c *Coordinator) Freeze() {
	if err := StopProcess(c.cmd.Process.Pid); errors.Is(err, errors.ErrUnsupported) { // other errors mean that it has ended
		c.t.Error(err)
	}
}

// Thaw resumes a coordinator that Freeze has suspended.
func (c *Coordinator) Thaw() { _ = resume(c.cmd.Process.Pid) }

// AddArguments appends to the coordinator's command line. They take effect at the next Restart.
func (c *Coordinator) AddArguments(arguments ...string) {
	c.arguments = append(c.arguments, arguments...)
}

// Restart starts a stopped coordinator with its existing port and data, and waits until it is ready.
func (c *Coordinator) Restart() {
	c.t.Helper()
	portFile := filepath.Join(c.dir, "port")
	if err := os.RemoveAll(portFile); err != nil {
		c.t.Fatal(err)
	}
	log, err := os.OpenFile(c.logName(), os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	if err != nil {
		c.t.Fatal(err)
	}
	defer log.Close()

	c.cmd = exec.Command(c.program, append([]string{"server", "--listen", c.address,
		"--data", filepath.Join(c.dir, "data"), "--port-file", portFile}, c.arguments...)...)
	// Remove the QIAO_ variables, so that only the arguments configure the coordinator.
	c.cmd.Env = slices.DeleteFunc(os.Environ(), func(v string) bool { return strings.HasPrefix(v, "QIAO_") })
	c.cmd.Stdout, c.cmd.Stderr = log, log
	c.cmd.SysProcAttr = diesWithParent()
	if err := c.cmd.Start(); err != nil {
		c.cmd = nil
		c.t.Fatalf("start the coordinator: %v", err)
	}
	c.address = AwaitPortFile(c.t, c.cmd, portFile)
}

// AwaitPortFile waits until a started "qiao server" is ready, and returns the address that it has written to its port
// file. The test fails as soon as the process exits. No other goroutine may be waiting for cmd.
func AwaitPortFile(t testing.TB, cmd *exec.Cmd, portFile string) (address string) {
	t.Helper()
	p := process{cmd: cmd}
	err := p.awaitReady(func() (bool, error) {
		text, err := os.ReadFile(portFile)
		address = strings.TrimSpace(string(text))
		return err == nil, err
	})
	if err != nil {
		t.Fatalf("start the coordinator: %v: see its log", err)
	}
	return address
}
