package isolated

import (
	"fmt"
	"os"
	"os/exec"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/internal/testing/testenv"
)

// process is a program that the test may kill. It dies with the test process.
type process struct {
	t       *testing.T
	name    string
	command []string
	cmd     *exec.Cmd
}

func start(t *testing.T, name string, command ...string) *process {
	p := &process{t: t, name: name, command: command}
	p.Restart()
	t.Cleanup(func() {
		p.Kill()
		if text := p.log(); t.Failed() {
			t.Logf("%s:\n%s", name, text[max(0, len(text)-3000):])
		}
	})
	return p
}

func (p *process) Restart() {
	log, err := os.OpenFile(p.name+".log", os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	require.NoError(p.t, err)
	defer log.Close()
	p.cmd = exec.Command("setpriv", append([]string{"--pdeathsig", "KILL"}, p.command...)...)
	p.cmd.Env = []string{"PATH=" + os.Getenv("PATH"), "HOME=."}
	p.cmd.Stdout = log
	p.cmd.Stderr = log
	require.NoError(p.t, p.cmd.Start())
}

func (p *process) Kill() {
	_ = p.cmd.Process.Kill() // This fails only if the process has already ended.
	_ = p.cmd.Wait()
}

// Stop ends the process gracefully.
func (p *process) Stop() {
	_ = p.cmd.Process.Signal(syscall.SIGTERM)
	_ = p.cmd.Wait()
}

func (p *process) log() string {
	text, _ := os.ReadFile(p.name + ".log")
	return string(text)
}

func (p *process) awaitLog(text string) {
	await(p.t, p.name+": "+text, func() bool { return strings.Contains(p.log(), text) })
}

func await(t *testing.T, what string, done func() bool) {
	t.Helper()
	start := time.Now()
	require.Eventually(t, done, 5*time.Minute, 100*time.Millisecond, what)
	t.Logf("%4.1f s until %s", time.Since(start).Seconds(), what)
}

// newNetwork creates a network namespace whose only route leads to the broker. It returns a function that starts a
// process in that namespace.
func newNetwork(t *testing.T, n int) func(name string, command ...string) *process {
	holder := start(t, fmt.Sprint("network-", n), "unshare", "--net", "sh", "-c", "echo made; exec sleep infinity")
	holder.awaitLog("made")
	pid := strconv.Itoa(holder.cmd.Process.Pid)
	out, err := exec.Command("sh", "-ec", `PATH=$PATH:/usr/sbin:/sbin
ip link add to$1 type veth peer name uplink netns $2
ip link set to$1 up
ip route add 198.51.100.$1 dev to$1
nsenter -n -t $2 sh -ec "ip link set lo up; ip addr add 198.51.100.$1/32 dev uplink
ip link set uplink up; ip route add $3 dev uplink"`, "sh", strconv.Itoa(n), pid, testenv.NamespaceAddress).CombinedOutput()
	require.NoError(t, err, "%s", out)
	return func(name string, command ...string) *process {
		return start(t, name, append([]string{"nsenter", "-n", "-t", pid}, command...)...)
	}
}
