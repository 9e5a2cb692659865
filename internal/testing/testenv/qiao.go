//go:build unix

package testenv

import (
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"
)

// QiaoVariable names the environment variable that points the tests at a qiao
// program to use instead of one that each builds: linking it takes seconds.
const QiaoVariable = "QIAO_TEST_QIAO"

// DemoVariable names the one that points to a program whose demo is up to date. go test
// remembers results by these variables, and few tests need the demo: the others do not run
// again when only the sample services have changed.
const DemoVariable = "QIAO_TEST_QIAO_DEMO"

// Coordinator is a qiao server in a process of its own, which a test may kill.
type Coordinator struct {
	t                     testing.TB
	program, dir, address string
	arguments             []string
	cmd                   *exec.Cmd
}

// Qiao starts this project's coordinator for one test, on the loopback, with more
// arguments of qiao server if need be. It and its data are gone when the test ends;
// it also dies with the test process. Its log is shown when the test has failed.
func Qiao(t testing.TB, arguments ...string) *Coordinator {
	t.Helper()
	c := newCoordinator(t, QiaoProgram(t), arguments)
	c.Restart()
	return c
}

// QiaoProgram is the program to test: the one that QiaoVariable names, or a new one
// that is gone when the test ends.
func QiaoProgram(t testing.TB) string {
	t.Helper()
	return programAt(t, QiaoVariable)
}

// UsesServer is UsesTree for a test that builds the program and uses its server alone.
func UsesServer() { _ = os.Getenv(QiaoVariable) }

// DemoProgram is QiaoProgram for tests of the demo, or of all commands.
func DemoProgram(t testing.TB) string {
	t.Helper()
	return programAt(t, DemoVariable)
}

func programAt(t testing.TB, variable string) string {
	t.Helper()
	if program := os.Getenv(variable); program != "" {
		return program
	}
	// The test may be another module's, which has this one as a dependency.
	UsesTree()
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

// newCoordinator prepares one that Restart starts.
func newCoordinator(t testing.TB, program string, arguments []string) *Coordinator {
	// A test on a busy machine may ask for an outcome long after the end.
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

// Address is the coordinator's host and port. It stays the same after Restart.
func (c *Coordinator) Address() string { return c.address }

// Process is its process now.
func (c *Coordinator) Process() *os.Process { return c.cmd.Process }

// Log is what it has written to its log in all its lives.
func (c *Coordinator) Log() string {
	text, _ := os.ReadFile(c.logName())
	return string(text)
}

func (c *Coordinator) logName() string { return filepath.Join(c.dir, "log") }

// Kill ends the coordinator with kill -9. It must not be called together with Restart.
func (c *Coordinator) Kill() {
	if c.cmd == nil {
		return
	}
	_ = c.cmd.Process.Kill() // fails only when it has ended
	_ = c.cmd.Wait()
	c.cmd = nil
}

// Stop ends the coordinator as SIGTERM does. It must not be called together with
// Restart.
func (c *Coordinator) Stop() {
	_ = c.cmd.Process.Signal(syscall.SIGTERM) // fails only when it has ended
	_ = c.cmd.Wait()
	c.cmd = nil
}

// Freeze has the coordinator stand still, as a machine that pauses: its connections
// stay. Thaw has it go on.
func (c *Coordinator) Freeze() { _ = StopProcess(c.cmd.Process.Pid) } // fails only when it has ended

// Thaw ends what Freeze began.
func (c *Coordinator) Thaw() { _ = c.cmd.Process.Signal(syscall.SIGCONT) }

// Restart starts the killed coordinator again, on its port and data, and returns
// when it is ready.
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
	// Its settings are the arguments alone.
	c.cmd.Env = slices.DeleteFunc(os.Environ(), func(v string) bool { return strings.HasPrefix(v, "QIAO_") })
	c.cmd.Stdout, c.cmd.Stderr = log, log
	c.cmd.SysProcAttr = diesWithParent()
	if err := c.cmd.Start(); err != nil {
		c.cmd = nil
		c.t.Fatalf("start the coordinator: %v", err)
	}
	for deadline := time.Now().Add(StartTimeout); ; {
		text, err := os.ReadFile(portFile)
		if err == nil {
			c.address = strings.TrimSpace(string(text))
			return
		}
		if time.Now().After(deadline) {
			c.t.Fatalf("the coordinator is not ready within %s: see its log", StartTimeout)
		}
		<-time.After(10 * time.Millisecond)
	}
}
