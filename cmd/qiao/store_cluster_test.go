package main

import (
	"bytes"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/internal/testing/testenv"
	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/storage"
	"github.com/qiao-tx/qiao/storage/move"
	"github.com/qiao-tx/qiao/storage/replica"
)

// configFile writes a configuration file for a node, and returns its path.
func (c *clusterProcesses) configFile(name string) string {
	c.t.Helper()
	path := filepath.Join(c.t.TempDir(), name+".yaml")
	require.NoError(c.t, os.WriteFile(path, []byte(configFileText(append(c.flags(name), "--data", c.dataDirs[name]))), 0o600))
	return path
}

// lend runs "qiao store lend" on the named nodes. The returned function waits until those processes have exited.
func (c *clusterProcesses) lend(names ...string) (ended func()) {
	c.t.Helper()
	var all []*serverProcess
	for _, name := range names {
		p := &serverProcess{t: c.t, stderr: new(bytes.Buffer), exited: make(chan struct{})}
		p.cmd = exec.Command(program(), append([]string{"store", "lend", "--data", c.dataDirs[name]}, c.flags(name)...)...)
		p.cmd.Stderr = p.stderr
		require.NoError(c.t, p.cmd.Start())
		go func() {
			_ = p.cmd.Wait()
			close(p.exited)
		}()
		c.t.Cleanup(p.kill)
		all = append(all, p)
	}
	return func() {
		c.t.Helper()
		for _, p := range all {
			require.Equal(c.t, 0, p.exitCode(), "%s", p.stderr)
		}
	}
}

// leftOpen describes the transactions that a server leaves behind: one has ended (done), one is open and holds a row
// lock, and one is rolling back. kept and left are the branch IDs of the last two.
type leftOpen struct {
	done, open, rolling string
	kept, left          int64
}

func leaveTransactions(t *testing.T, p *serverProcess) (l leftOpen) {
	t.Helper()
	c := p.client(testDatabase)
	l.done, l.open, l.rolling = c.begin(longTimeout), c.begin(longTimeout), c.begin(longTimeout)
	require.Equal(t, protocol.StatusCommitted, call[*protocol.GlobalCommitResult](c, &protocol.GlobalCommit{Global: protocol.Global{XID: l.done}}).Status)
	l.kept = c.register(l.open, protocol.TypeAT, testDatabase, "stock:1").BranchID
	l.left = c.register(l.rolling, protocol.TypeAT, testDatabase, "stock:2").BranchID
	require.NotZero(t, l.kept)
	c.conn.Go(&protocol.GlobalRollback{Global: protocol.Global{XID: l.rolling}}, serverPatience, func(protocol.Message, error) {})
	require.Equal(t, l.left, c.order().Message.(*protocol.BranchRollback).BranchID) // the request gets no response
	return l
}

// finish uses the server p to finish the transactions that another server has left.
func (l leftOpen) finish(t *testing.T, p *serverProcess) {
	t.Helper()
	c := p.client(testDatabase)
	require.Equal(t, l.left, c.rollbackBranch())
	require.Eventually(t, func() bool { return c.status(l.rolling) == protocol.StatusRollbacked }, serverPatience, 5*time.Millisecond)
	require.Equal(t, protocol.StatusCommitted, c.status(l.done))
	other := c.begin(longTimeout)
	conflict := c.register(other, protocol.TypeAT, testDatabase, "stock:1")
	require.Equal(t, protocol.ExceptionLockKeyConflict, conflict.Exception)
	require.Contains(t, conflict.Message, l.open)
	require.Equal(t, protocol.StatusCommitted, call[*protocol.GlobalCommitResult](c, &protocol.GlobalCommit{Global: protocol.Global{XID: l.open}}).Status)
	_, order := orderFor(l.kept, c, c)
	c.carryOut(order)
	id := c.register(other, protocol.TypeAT, testDatabase, "stock:3").BranchID
	require.Equal(t, id, storage.LaterID(id, l.left), "an id is used again")
	require.Equal(t, protocol.StatusCommitted, call[*protocol.GlobalCommitResult](c, &protocol.GlobalCommit{Global: protocol.Global{XID: other}}).Status)
	_, order = orderFor(id, c, c)
	c.carryOut(order)
}

// A cluster finishes the transactions of a single server, and then a single server finishes the cluster's transactions.
// This must work although the copy runs on a node that lacks the latest log entries.
func TestServerBecomesAClusterAndBack(t *testing.T) {
	testenv.Integration(t)
	t.Parallel()
	c := newCluster(t)
	old := t.TempDir()
	server := startServerProcess(t, old, "--answer-timeout", "1s")
	left := leaveTransactions(t, server)
	server.signal(os.Interrupt)
	require.Equal(t, 0, server.exitCode(), "%s", server.stderr)

	ended := c.lend("b", "c")
	_, err := storeCommand(t, "copy", "--from", "dir:"+old, "--to", c.configFile("a"))
	require.NoError(t, err)
	ended()
	c.startAll()
	left.finish(t, c.running["c"])

	c.running["b"].kill()
	delete(c.running, "b")
	left = leaveTransactions(t, c.running["a"])
	c.stopAll()
	back := t.TempDir()
	ended = c.lend("c") // two nodes are a majority
	_, err = storeCommand(t, "copy", "--from", c.configFile("b"), "--to", "dir:"+back)
	require.NoError(t, err)
	ended()
	left.finish(t, startServerProcess(t, back))
}

// The servers of a cluster make no decisions on an unfinished copy. Running the same copy command again completes the
// copy.
func TestClusterRefusesAnUnfinishedCopy(t *testing.T) {
	testenv.Integration(t)
	t.Parallel()
	const n = 500
	c := newCluster(t)
	from := filepath.Join(t.TempDir(), "from")
	fillRaft(t, from, n)
	to := storeSpec{value: c.configFile("a")}
	require.NoError(t, to.parse("--to"))
	ended := c.lend("b", "c")
	half, err := to.open(t.Context(), io.Discard)
	require.NoError(t, err)
	require.NoError(t, half.PutNote(t.Context(), storage.Note{Kind: storage.NoteMove, Key: "dir:" + from, Value: "begun"}))
	require.NoError(t, half.(*copyNode).Return())
	require.NoError(t, half.Close())
	ended()

	c.startAll()
	require.Eventually(t, func() bool {
		unfit := 0
		for _, p := range c.running {
			answer, err := http.Get("http://" + p.address + "/health")
			require.NoError(t, err)
			require.NoError(t, answer.Body.Close())
			if answer.StatusCode != http.StatusOK {
				unfit++
			}
		}
		return unfit == 1
	}, serverPatience, 10*time.Millisecond, "the leader does not say that it decides nothing")
	for name, p := range c.running {
		p.kill()
		delete(c.running, name)
	}

	ended = c.lend("b", "c")
	_, err = storeCommand(t, "copy", "--from", "dir:"+from, "--to", c.configFile("a"))
	require.NoError(t, err)
	ended()
	ended = c.lend("a", "b")
	_, err = storeCommand(t, "copy", "--from", "dir:"+from, "--to", c.configFile("c"))
	require.ErrorIs(t, err, move.ErrNotEmpty)
	last := filepath.Join(t.TempDir(), "last")
	_, err = storeCommand(t, "copy", "--from", c.configFile("c"), "--to", "dir:"+last)
	require.NoError(t, err)
	ended()
	require.Equal(t, encodedStates(t, from), encodedStates(t, last))
}

func TestLendIsForNodes(t *testing.T) {
	_, err := storeCommand(t, "lend", "--data", t.TempDir())
	require.ErrorContains(t, err, "it has no cluster.nodes")
	c := startCluster(t)
	c.leader()
	for name := range c.running {
		_, err = storeCommand(t, append([]string{"lend", "--data", c.dataDirs[name]}, c.flags(name)...)...)
		require.ErrorContains(t, err, "must not run")
		_, err = storeCommand(t, append([]string{"lend", "--data", c.dataDirs[name], "--listen", "127.0.0.1:0"}, c.flags(name)[:4]...)...)
		require.ErrorIs(t, err, replica.ErrInUse)
		break
	}
}
