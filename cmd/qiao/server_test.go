package main

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/internal/testing/testenv"
	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/rpc"
)

// serverPatience is the timeout of every wait. It expires only if something is wrong.
const serverPatience = 2 * time.Minute

// longTimeout is a transaction timeout that no test reaches, even on a slow machine.
const longTimeout = 10 * time.Minute

// serverProcess is a server that runs as a separate process.
type serverProcess struct {
	t       *testing.T
	cmd     *exec.Cmd
	address string
	stderr  *bytes.Buffer
	exited  chan struct{}
}

// startServerProcess starts a server on the data directory, with any additional flags, and waits until it serves.
func startServerProcess(t *testing.T, data string, extraFlags ...string) *serverProcess {
	t.Helper()
	portFile := filepath.Join(t.TempDir(), "port")
	p := &serverProcess{t: t, stderr: new(bytes.Buffer), exited: make(chan struct{})}
	p.cmd = exec.Command(program(), slices.Concat([]string{
		"server", "--listen", "127.0.0.1:0", "--advertise", "tc.test:8091", "--data", data, "--port-file", portFile,
	}, testenv.Patient, extraFlags)...)
	p.cmd.Stderr = p.stderr
	require.NoError(t, p.cmd.Start())
	go func() {
		_ = p.cmd.Wait() // the tests look at ProcessState
		close(p.exited)
	}()
	t.Cleanup(func() {
		if p.kill(); t.Failed() {
			t.Logf("log of the server at %s:\n%s", p.address, p.stderr)
		}
	})
	require.Eventually(t, func() bool {
		b, err := os.ReadFile(portFile)
		p.address = strings.TrimSpace(string(b))
		return err == nil || p.hasExited()
	}, serverPatience, 5*time.Millisecond, "the server does not serve")
	require.False(t, p.hasExited(), "%s", p.stderr)
	return p
}

func (p *serverProcess) hasExited() bool {
	select {
	case <-p.exited:
		return true
	default:
		return false
	}
}

// kill ends the process abruptly, as a crash would, and waits until it has exited.
func (p *serverProcess) kill() {
	if !p.hasExited() {
		// Kill fails if the process has just exited, which is harmless.
		_ = p.cmd.Process.Kill()
	}
	<-p.exited
}

func (p *serverProcess) signal(s os.Signal) {
	p.t.Helper()
	require.NoError(p.t, p.cmd.Process.Signal(s))
}

// exitCode waits until the process has exited, and returns its exit code.
func (p *serverProcess) exitCode() int {
	p.t.Helper()
	select {
	case <-p.exited:
	case <-time.After(serverPatience):
		p.t.Fatal("the server does not end")
	}
	return p.cmd.ProcessState.ExitCode()
}

// serverClient acts as both a transaction manager and a resource manager, on one connection.
type serverClient struct {
	t      *testing.T
	conn   *rpc.Conn
	orders chan rpc.Request
}

func (p *serverProcess) client(resources string) *serverClient {
	p.t.Helper()
	nc, err := net.Dial("tcp", p.address)
	require.NoError(p.t, err)
	c := &serverClient{t: p.t, orders: make(chan rpc.Request, 100)}
	c.conn = rpc.New(nc, rpc.Options{Handler: func(_ *rpc.Conn, r rpc.Request) { c.orders <- r }, WriteIdle: 5 * time.Second})
	p.t.Cleanup(func() {
		c.conn.Close(nil)
		c.conn.Wait()
	})
	who := protocol.Identity{Version: "2.5.0", ApplicationID: "app", Group: "g"}
	require.True(p.t, call[*protocol.RegisterTMResult](c, &protocol.RegisterTM{Identity: who}).Identified)
	require.True(p.t, call[*protocol.RegisterRMResult](c, &protocol.RegisterRM{Identity: who, ResourceIDs: resources}).Identified)
	return c
}

func call[A protocol.Message](c *serverClient, m protocol.Message) A {
	c.t.Helper()
	ctx, cancel := context.WithTimeout(c.t.Context(), serverPatience)
	defer cancel()
	r, err := c.conn.Call(ctx, m, nil)
	require.NoError(c.t, err)
	answer, ok := r.Message.(A)
	require.True(c.t, ok, "%T answers %T", r.Message, m)
	return answer
}

func (c *serverClient) begin(timeout time.Duration) string {
	c.t.Helper()
	for began := time.Now(); ; {
		r := call[*protocol.GlobalBeginResult](c, &protocol.GlobalBegin{TimeoutMillis: int32(timeout.Milliseconds()), Name: "test"})
		if r.Code == protocol.ResultSuccess {
			return r.XID
		}
		// On a busy machine a cluster may change its leader at any time.
		require.Contains(c.t, r.Message, "leader of the cluster")
		require.Less(c.t, time.Since(began), serverPatience, r.Message)
	}
}

// beginExpiring begins a transaction with a short timeout, and registers a branch that locks rows. On a busy machine,
// the transaction may time out before the branch is registered. beginExpiring then tries again with twice the timeout.
func (c *serverClient) beginExpiring(timeout time.Duration, lockKey string) (x string, branch int64) {
	c.t.Helper()
	for ; ; timeout *= 2 {
		x = c.begin(timeout)
		r := c.register(x, protocol.TypeAT, testDatabase, lockKey)
		if r.Code == protocol.ResultSuccess {
			return x, r.BranchID
		}
		require.Less(c.t, timeout, longTimeout, r.Message)
	}
}

func (c *serverClient) register(x string, kind protocol.BranchType, resource, lockKey string) *protocol.BranchRegisterResult {
	c.t.Helper()
	return call[*protocol.BranchRegisterResult](c, &protocol.BranchRegister{XID: x, Type: kind, ResourceID: resource, LockKey: lockKey})
}

func (c *serverClient) status(x string) protocol.GlobalStatus {
	c.t.Helper()
	return call[*protocol.GlobalStatusResult](c, &protocol.GlobalStatusRequest{Global: protocol.Global{XID: x}}).Status
}

func (c *serverClient) order() rpc.Request {
	c.t.Helper()
	select {
	case r := <-c.orders:
		return r
	case <-time.After(serverPatience):
		c.t.Fatal("no order came")
		return rpc.Request{}
	}
}

// commitBranch waits for a phase-two commit request, responds with success, and returns the branch's ID.
func (c *serverClient) commitBranch() int64 {
	c.t.Helper()
	return c.carryOut(c.order())
}

func (c *serverClient) carryOut(r rpc.Request) int64 {
	c.t.Helper()
	o := r.Message.(*protocol.BranchCommit)
	require.NoError(c.t, c.conn.Reply(r, &protocol.BranchCommitResult{BranchOutcome: protocol.BranchOutcome{
		TxResult: protocol.OK(), XID: o.XID, BranchID: o.BranchID, Status: protocol.BranchPhaseTwoCommitted,
	}}, nil))
	return o.BranchID
}

// rollbackBranch is like commitBranch, but for a rollback request.
func (c *serverClient) rollbackBranch() int64 {
	c.t.Helper()
	return c.rollBack(c.order())
}

func (c *serverClient) rollBack(r rpc.Request) int64 {
	c.t.Helper()
	o := r.Message.(*protocol.BranchRollback)
	require.NoError(c.t, c.conn.Reply(r, &protocol.BranchRollbackResult{BranchOutcome: protocol.BranchOutcome{
		TxResult: protocol.OK(), XID: o.XID, BranchID: o.BranchID, Status: protocol.BranchPhaseTwoRollbacked,
	}}, nil))
	return o.BranchID
}

// awaitShutdown waits until the server refuses new transactions, which happens shortly after it has closed its port.
func (c *serverClient) awaitShutdown() {
	c.t.Helper()
	require.Eventually(c.t, func() bool {
		return strings.Contains(call[*protocol.GlobalBeginResult](c, &protocol.GlobalBegin{}).Message, "shutting down")
	}, serverPatience, time.Millisecond)
}

const (
	testDatabase = "jdbc:mysql://db:3306/shop"
	testAction   = "debit"
)

func TestServerCommitsATransaction(t *testing.T) {
	t.Parallel()
	p := startServerProcess(t, t.TempDir())
	c := p.client(testDatabase + "," + testAction)
	x := c.begin(longTimeout)
	require.True(t, strings.HasPrefix(x, "tc.test:8091:"), x)
	at := c.register(x, protocol.TypeAT, testDatabase, "stock:1")
	tcc := c.register(x, protocol.TypeTCC, testAction, "")
	committed := make(chan protocol.Message, 1)
	c.conn.Go(&protocol.GlobalCommit{Global: protocol.Global{XID: x}}, serverPatience, func(m protocol.Message, err error) {
		if err == nil {
			committed <- m
		}
	})
	require.ElementsMatch(t, []int64{at.BranchID, tcc.BranchID}, []int64{c.commitBranch(), c.commitBranch()})
	select {
	case m := <-committed:
		require.Equal(t, protocol.StatusCommitted, m.(*protocol.GlobalCommitResult).Status)
	case <-time.After(serverPatience):
		t.Fatal("the commit is not answered")
	}
	require.Eventually(t, func() bool { return c.status(x) == protocol.StatusCommitted }, serverPatience, 5*time.Millisecond)

	response, err := http.Get("http://" + p.address + "/metrics")
	require.NoError(t, err)
	metrics, err := io.ReadAll(response.Body)
	require.NoError(t, err)
	require.NoError(t, response.Body.Close())
	for _, want := range []string{"qiao_transactions_committed_total 1", "qiao_branches_registered_total 2", "qiao_store_transactions 0", "qiao_store_locks 0"} {
		require.Contains(t, string(metrics), want)
	}
	p.signal(syscall.SIGTERM)
	require.Equal(t, 0, p.exitCode(), "%s", p.stderr)
	require.Contains(t, p.stderr.String(), "stopped")
}

// Every change that was acknowledged before kill -9 survives the restart, and the transactions continue automatically.
func TestServerKilledKeepsTransactions(t *testing.T) {
	t.Parallel()
	data := t.TempDir()
	p := startServerProcess(t, data)
	c := p.client(testDatabase)
	open := c.begin(longTimeout)
	rolling := c.begin(longTimeout)
	require.Equal(t, protocol.ResultSuccess, c.register(open, protocol.TypeAT, testDatabase, "stock:1").Code)
	branch := c.register(rolling, protocol.TypeAT, testDatabase, "stock:2")
	require.Equal(t, protocol.ResultSuccess, branch.Code)
	c.conn.Go(&protocol.GlobalRollback{Global: protocol.Global{XID: rolling}}, serverPatience, func(protocol.Message, error) {})
	require.Equal(t, branch.BranchID, c.order().Message.(*protocol.BranchRollback).BranchID)
	p.kill()

	p = startServerProcess(t, data)
	c = p.client(testDatabase)
	require.Equal(t, branch.BranchID, c.rollbackBranch())
	require.Equal(t, protocol.StatusBegin, c.status(open))
	other := c.begin(longTimeout)
	require.NotContains(t, []string{open, rolling}, other, "an XID came twice")
	conflict := c.register(other, protocol.TypeAT, testDatabase, "stock:1")
	require.Equal(t, protocol.ExceptionLockKeyConflict, conflict.Exception)
	require.Contains(t, conflict.Message, open)
	require.Eventually(t, func() bool {
		return c.register(other, protocol.TypeAT, testDatabase, "stock:2").Code == protocol.ResultSuccess
	}, serverPatience, 5*time.Millisecond, "the rolled-back branch keeps its lock")
}

// If a resource manager sends an invalid response, the server repeats the request, and names that resource manager in
// its log.
func TestServerAsksAgainAfterNonsense(t *testing.T) {
	t.Parallel()
	p := startServerProcess(t, t.TempDir(), "--retry-after", "10ms")
	c := p.client(testDatabase)
	x := c.begin(longTimeout)
	require.Equal(t, protocol.ResultSuccess, c.register(x, protocol.TypeAT, testDatabase, "stock:1").Code)
	require.Equal(t, protocol.StatusCommitted, call[*protocol.GlobalCommitResult](c, &protocol.GlobalCommit{Global: protocol.Global{XID: x}}).Status)
	for _, nonsense := range []protocol.Message{
		&protocol.BranchRollbackResult{BranchOutcome: protocol.BranchOutcome{TxResult: protocol.OK(), XID: x}},
		&protocol.BranchCommitResult{BranchOutcome: protocol.BranchOutcome{TxResult: protocol.OK(), XID: x, BranchID: 1, Status: protocol.BranchPhaseTwoCommitted}},
		&protocol.GlobalBeginResult{TxResult: protocol.OK()},
	} {
		require.NoError(t, c.conn.Reply(c.order(), nonsense, nil))
	}
	c.commitBranch()
	require.Eventually(t, func() bool { return c.status(x) == protocol.StatusCommitted }, serverPatience, 5*time.Millisecond)
	p.signal(syscall.SIGTERM)
	require.Equal(t, 0, p.exitCode())
	require.Equal(t, 3, strings.Count(p.stderr.String(), "a resource manager gave an invalid answer"))
	require.Contains(t, p.stderr.String(), "client=app:"+c.conn.LocalAddr().String())
}

// A stopping server still responds to the requests in progress. A second signal stops it immediately.
func TestServerDrains(t *testing.T) {
	t.Parallel()
	waitForCommit := func(t *testing.T) (*serverProcess, *serverClient, chan error) {
		p := startServerProcess(t, t.TempDir())
		c := p.client(testAction)
		x := c.begin(longTimeout)
		require.Equal(t, protocol.ResultSuccess, c.register(x, protocol.TypeTCC, testAction, "").Code)
		answered := make(chan error, 1)
		c.conn.Go(&protocol.GlobalCommit{Global: protocol.Global{XID: x}}, serverPatience, func(m protocol.Message, err error) {
			if err != nil {
				answered <- err
				return
			}
			if m.(*protocol.GlobalCommitResult).Status != protocol.StatusCommitted {
				answered <- fmt.Errorf("answered with %+v", m)
				return
			}
			answered <- nil
		})
		return p, c, answered
	}
	t.Run("the answer still comes", func(t *testing.T) {
		p, c, answered := waitForCommit(t)
		order := c.order()
		p.signal(syscall.SIGTERM)
		require.Eventually(t, func() bool {
			nc, err := net.Dial("tcp", p.address)
			if err == nil {
				_ = nc.Close()
			}
			return err != nil
		}, serverPatience, time.Millisecond, "it still accepts")
		c.awaitShutdown()
		c.orders <- order
		c.commitBranch()
		require.NoError(t, <-answered)
		require.Equal(t, 0, p.exitCode(), "%s", p.stderr)
	})
	t.Run("a second signal does not wait", func(t *testing.T) {
		p, c, answered := waitForCommit(t)
		c.order() // receive the phase-two request, but never respond
		p.signal(syscall.SIGTERM)
		c.awaitShutdown()
		p.signal(syscall.SIGTERM)
		require.Error(t, <-answered)
		require.Equal(t, 0, p.exitCode(), "%s", p.stderr)
	})
}

// Each mistake makes the server exit with one line that names the cause and the remedy.
func TestServerNamesWhatIsWrong(t *testing.T) {
	t.Parallel()
	used, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	defer func() { require.NoError(t, used.Close()) }()
	running := t.TempDir()
	startServerProcess(t, running)
	foreign := t.TempDir()
	require.NoError(t, os.WriteFile(filepath.Join(foreign, "letters.txt"), []byte("Dear Sir"), 0o600))
	file := filepath.Join(t.TempDir(), "file")
	require.NoError(t, os.WriteFile(file, []byte("lissten: 127.0.0.1:1\n"), 0o600))
	for _, test := range []struct {
		name string
		args []string
		code int
		want []string
	}{
		{"used port", []string{"--listen", used.Addr().String()}, exitFailed, []string{used.Addr().String(), "in use", "--listen"}},
		{"a node started twice", []string{"--listen", used.Addr().String(), "--cluster-nodes", "a=127.0.0.1:1,b=127.0.0.1:2,c=127.0.0.1:3", "--cluster-node", "b"},
			exitFailed, []string{"in use", "is node b started already", "cluster.node"}},
		{"address of another machine", []string{"--listen", "192.0.2.1:8091", "--insecure-listen"}, exitFailed, []string{"192.0.2.1:8091", "no network card"}},
		{"second server", []string{"--data", running}, exitFailed, []string{running}},
		{"foreign directory", []string{"--data", foreign}, exitFailed, []string{foreign}},
		{"data below a file", []string{"--data", filepath.Join(file, "data")}, exitFailed, []string{file}},
		{"data is a file", []string{"--data", file}, exitFailed, []string{file}},
		{"port file cannot be written", []string{"--port-file", filepath.Join(file, "port")}, exitFailed, []string{"port-file"}},
		{"open to others", []string{"--listen", "0.0.0.0:0"}, exitFailed, []string{"demand certificates of clients", "insecure-listen"}},
		{"advertised name too long", []string{"--advertise", strings.Repeat("a", 254)}, exitFailed, []string{"want a host name"}},
		{"unknown key", []string{"--config", file}, exitFailed, []string{file + ":1", `did you mean "listen"?`}},
		{"unknown flag", []string{"--lissten", "x"}, exitUsage, []string{"--lissten", "--help"}},
		{"flag's value", []string{"--retention", "soon"}, exitUsage, []string{"retention", "neither a duration"}},
		{"argument", []string{"now"}, exitUsage, []string{"takes no arguments"}},
	} {
		t.Run(test.name, func(t *testing.T) {
			args := append([]string{"server", "--listen", "127.0.0.1:0", "--log-level", "error", "--data", filepath.Join(t.TempDir(), "data")}, test.args...)
			ctx, cancel := context.WithTimeout(t.Context(), serverPatience)
			defer cancel()
			cmd := exec.CommandContext(ctx, program(), args...)
			out, err := cmd.CombinedOutput()
			var exit *exec.ExitError
			require.ErrorAs(t, err, &exit, "%s", out)
			require.Equal(t, test.code, exit.ExitCode(), "%s", out)
			require.Equal(t, 1, strings.Count(string(out), "\n"), "one line: %s", out)
			for _, want := range test.want {
				require.Contains(t, string(out), want)
			}
		})
	}
}

func TestServerPrintsItsConfiguration(t *testing.T) {
	t.Parallel()
	root := newRootCommand()
	var out bytes.Buffer
	root.SetOut(&out)
	root.SetArgs([]string{"server", "--print-config", "--insecure-listen", "--retention", "90s"})
	require.NoError(t, root.ExecuteContext(t.Context()))
	require.Contains(t, out.String(), "(--insecure-listen)\ninsecure-listen: true")
	require.Contains(t, out.String(), "(--retention)\nretention: 1m30s")
}
