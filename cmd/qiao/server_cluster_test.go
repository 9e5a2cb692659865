package main

import (
	"encoding/json"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/internal/testing/testenv"
	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/rpc"
	"github.com/qiao-tx/qiao/server/daemon"
)

// clusterProcesses manages the three server processes of one cluster.
type clusterProcesses struct {
	t          *testing.T
	names      []string
	nodes      string                    // the value of --cluster-nodes
	extraFlags []string                  // additional flags for every node
	dataDirs   map[string]string         // the data directory of each node, by name
	running    map[string]*serverProcess // the running servers, by name
}

func startCluster(t *testing.T) *clusterProcesses {
	c := newCluster(t)
	c.startAll()
	return c
}

// newCluster prepares three empty nodes, and starts none.
func newCluster(t *testing.T) *clusterProcesses {
	c := &clusterProcesses{t: t, names: []string{"a", "b", "c"}, dataDirs: make(map[string]string), running: make(map[string]*serverProcess)}
	var list []string
	for _, name := range c.names {
		list = append(list, name+"="+testenv.FreeAddress(t))
		c.dataDirs[name] = t.TempDir()
	}
	c.nodes = strings.Join(list, ",")
	return c
}

func (c *clusterProcesses) startAll() {
	c.t.Helper()
	for _, name := range c.names {
		c.start(name)
	}
}

func (c *clusterProcesses) start(name string) {
	c.t.Helper()
	c.running[name] = startServerProcess(c.t, c.dataDirs[name], c.flags(name)...)
}

// flags returns the flags for a node's server, except for its data directory.
func (c *clusterProcesses) flags(name string) []string {
	address := ""
	for _, n := range strings.Split(c.nodes, ",") {
		if rest, ok := strings.CutPrefix(n, name+"="); ok {
			address = rest
		}
	}
	return slices.Concat([]string{
		"--cluster-nodes", c.nodes, "--cluster-node", name, "--listen", address, "--retry-after", "100ms", "--answer-timeout", "3s",
	}, testenv.SteadyLeader, c.extraFlags)
}

// stopAll stops the running servers, one after another.
func (c *clusterProcesses) stopAll() {
	c.t.Helper()
	for name, p := range c.running {
		p.signal(syscall.SIGTERM)
		require.Equal(c.t, 0, p.exitCode(), "%s", p.stderr)
		delete(c.running, name)
	}
}

// leader waits until a node reports that it is the leader. It returns the name of that node, and the names of the other
// nodes.
func (c *clusterProcesses) leader() (leaderName string, others []string) {
	c.t.Helper()
	require.Eventually(c.t, func() bool {
		leaderName = ""
		others = nil
		for name, p := range c.running {
			if p.claimsLeadership(name) {
				leaderName = name
			} else {
				others = append(others, name)
			}
		}
		return leaderName != ""
	}, serverPatience, 10*time.Millisecond)
	return leaderName, others
}

// claimsLeadership reports whether the server responds, and says that the node with the given name is the leader.
func (p *serverProcess) claimsLeadership(name string) bool {
	response, err := http.Get("http://" + p.address + "/cluster")
	if err != nil {
		return false
	}
	defer response.Body.Close()
	var s daemon.Standing
	err = json.NewDecoder(response.Body).Decode(&s)
	return err == nil && s.Leader == name
}

// awaitCaughtUp waits until every follower has applied all log entries that the leader has applied.
func (c *clusterProcesses) awaitCaughtUp() {
	c.t.Helper()
	leads, others := c.leader()
	applied := c.running[leads].standing().Applied
	for _, name := range others {
		require.Eventually(c.t, func() bool { return c.running[name].standing().Applied >= applied }, serverPatience, 10*time.Millisecond, name)
	}
}

// orderFor waits until one of two clients receives a phase-two request for the branch. Either client may receive it,
// because any client that has registered the database can stand in for another. orderFor carries out the requests for
// other branches. These are repetitions, sent by a new leader or by a leader that has waited too long for a response.
func orderFor(branch int64, one, two *serverClient) (asked *serverClient, order rpc.Request) {
	one.t.Helper()
	for {
		select {
		case order = <-one.orders:
			asked = one
		case order = <-two.orders:
			asked = two
		case <-time.After(serverPatience):
			one.t.Fatalf("no order came for branch %d", branch)
		}
		switch o := order.Message.(type) {
		case *protocol.BranchCommit:
			if o.BranchID == branch {
				return asked, order
			}
			asked.carryOut(order)
		case *protocol.BranchRollback:
			if o.BranchID == branch {
				return asked, order
			}
			asked.rollBack(order)
		}
	}
}

// Any node serves clients: it forwards their requests to the leader, and relays the leader's phase-two requests. If the
// leader is killed, a new leader continues with all acknowledged changes.
func TestClusterServesOverAnyNode(t *testing.T) {
	c := newCluster(t)
	c.extraFlags = []string{"--answer-timeout", "20s"} // a repeated phase-two request would go to a client that the test does not read
	c.startAll()
	leads, others := c.leader()
	one := c.running[others[0]].client(testDatabase)
	two := c.running[others[1]].client(testAction)

	x := one.begin(longTimeout)
	at := one.register(x, protocol.TypeAT, testDatabase, "stock:1")
	require.Equal(t, protocol.ResultSuccess, at.Code, at.Message)
	tcc := two.register(x, protocol.TypeTCC, testAction, "")
	require.Equal(t, protocol.ResultSuccess, tcc.Code, tcc.Message)
	decided := make(chan protocol.GlobalStatus, 1)
	two.conn.Go(&protocol.GlobalCommit{Global: protocol.Global{XID: x}}, serverPatience, func(m protocol.Message, err error) {
		if err != nil {
			decided <- protocol.StatusUnKnown
			return
		}
		decided <- m.(*protocol.GlobalCommitResult).Status
	})
	require.Equal(t, tcc.BranchID, two.commitBranch())
	require.Equal(t, at.BranchID, one.commitBranch())
	require.Equal(t, protocol.StatusCommitted, <-decided)

	open := one.begin(longTimeout)
	rolling := two.begin(longTimeout)
	kept := one.register(open, protocol.TypeAT, testDatabase, "stock:1")
	require.Equal(t, protocol.ResultSuccess, kept.Code)
	branch := two.register(rolling, protocol.TypeAT, testDatabase, "stock:2")
	require.Equal(t, protocol.ResultSuccess, branch.Code)
	two.conn.Go(&protocol.GlobalRollback{Global: protocol.Global{XID: rolling}}, serverPatience, func(protocol.Message, error) {})
	orderFor(branch.BranchID, one, two)
	c.running[leads].kill() // the leader has not received a response yet
	delete(c.running, leads)

	ordered := func() bool { return len(one.orders)+len(two.orders) > 0 }
	for ordered() || two.status(rolling) != protocol.StatusRollbacked { // the new leader repeats the request, and the old leader may have too
		asked, order := orderFor(branch.BranchID, one, two)
		asked.rollBack(order)
		require.Eventually(t, func() bool { return ordered() || two.status(rolling) == protocol.StatusRollbacked }, serverPatience, 5*time.Millisecond)
	}
	require.Equal(t, protocol.StatusCommitted, one.status(x))
	require.Equal(t, protocol.StatusBegin, two.status(open))
	other := two.begin(longTimeout)
	conflict := two.register(other, protocol.TypeAT, testDatabase, "stock:1")
	require.Equal(t, protocol.ExceptionLockKeyConflict, conflict.Exception)
	require.Contains(t, conflict.Message, open)
	committed := call[*protocol.GlobalCommitResult](two, &protocol.GlobalCommit{Global: protocol.Global{XID: open}})
	require.Equal(t, protocol.StatusCommitted, committed.Status)
	asked, order := orderFor(kept.BranchID, one, two)
	asked.carryOut(order)
	c.start(leads)
	back := c.running[leads].client(testDatabase)
	ended := func() bool { return back.status(open) == protocol.StatusCommitted } // the branch's response may still be in flight
	require.Eventually(t, ended, serverPatience, 5*time.Millisecond)
}

// Seata's naming server may send the cluster's transaction groups to any node.
func TestAnyNodeTakesTransactionGroups(t *testing.T) {
	c := startCluster(t)
	_, others := c.leader()
	one, two := c.running[others[0]], c.running[others[1]]
	for _, path := range []string{"addVGroup?vGroup=orders&unit=", "addVGroup?vGroup=orders&unit=", "addVGroup?vGroup=stock&unit=", "removeVGroup?vGroup=stock"} {
		code, body := one.get("/vgroup/v1/" + path)
		require.Equal(t, http.StatusOK, code, body)
	}
	c.awaitCaughtUp()
	_, body := two.get("/vgroup/v1/vGroups")
	require.Contains(t, body, "orders")
	require.NotContains(t, body, "stock")
}

// A leader that is stopped transfers its leadership to another node, which still knows the open transactions.
func TestClusterLeaderStops(t *testing.T) {
	c := startCluster(t)
	for began := time.Now(); ; {
		leads, others := c.leader()
		old := c.running[leads].client(testDatabase)
		other := c.running[others[0]].client(testDatabase)
		x := old.begin(longTimeout)
		c.running[leads].signal(syscall.SIGTERM)
		require.Equal(t, 0, c.running[leads].exitCode(), "%s", c.running[leads].stderr)
		log := c.running[leads].stderr.String()
		delete(c.running, leads)
		require.Eventually(t, func() bool { return other.status(x) == protocol.StatusBegin }, serverPatience, 10*time.Millisecond)
		if !strings.Contains(log, "could not hand leadership over") {
			return
		}
		require.Less(t, time.Since(began), serverPatience, "%s", log)
		c.start(leads) // try again: on a busy machine, the transfer may take longer than a stopping leader waits
	}
}

// A stopping follower does not wait for a resource manager that never responds to its phase-two request. The client
// that requested the commit is told that the commit is decided.
func TestClusterFollowerStops(t *testing.T) {
	c := newCluster(t)
	for _, name := range c.names {
		c.running[name] = startServerProcess(t, c.dataDirs[name], append(c.flags(name), "--answer-timeout", "5m")...)
	}
	leads, others := c.leader()
	follower := c.running[others[0]]
	service := follower.client(testAction)
	x := service.begin(longTimeout)
	branch := service.register(x, protocol.TypeTCC, testAction, "")
	require.Equal(t, protocol.ResultSuccess, branch.Code, branch.Message)
	decided := make(chan protocol.Message, 1)
	service.conn.Go(&protocol.GlobalCommit{Global: protocol.Global{XID: x}}, serverPatience, func(m protocol.Message, _ error) { decided <- m })
	service.order() // receive the phase-two request, but do not respond
	follower.signal(syscall.SIGTERM)
	require.Equal(t, &protocol.GlobalCommitResult{TxResult: protocol.OK(), Status: protocol.StatusCommitting}, <-decided)
	require.Equal(t, 0, follower.exitCode(), "%s", follower.stderr)
	require.NotContains(t, follower.stderr.String(), "although requests are under way")
	delete(c.running, others[0])

	// A service that was connected to the stopped node may still be executing its phase-two request, so resolving its
	// branch must be refused.
	operator := &testUser{t: t, home: t.TempDir()}
	for out, began := "", time.Now(); !strings.Contains(out, "with all nodes of the coordinator running"); {
		var resolved bool
		out, resolved = operator.run("", "tx", "resolve", x, fmt.Sprint(branch.BranchID), "--reason", "by hand", "--server", c.running[leads].address)
		require.False(t, resolved, out)
		require.Less(t, time.Since(began), serverPatience, out)
	}
}

// A server refuses, with the reason, any configuration that would give one node two identities, or two nodes the same
// identity.
func TestClusterMistakesAreNamed(t *testing.T) {
	data := t.TempDir()
	const nodes = "a=127.0.0.1:1,b=127.0.0.1:2,c=127.0.0.1:3"
	flags := func(more ...string) []string {
		return append([]string{"server", "--listen", "127.0.0.1:0", "--cluster-nodes", nodes, "--data", data}, more...)
	}
	p := startServerProcess(t, data, "--cluster-nodes", nodes, "--cluster-node", "a")
	p.kill()
	for _, test := range []struct {
		args []string
		want string
	}{
		{flags("--cluster-node", "b"), "the data directory is another node's: it is that of node a"},
		{flags("--cluster-node", "d"), `cluster.node "d" is not in cluster.nodes`},
		{flags(), "3 of cluster.nodes have an address of this machine"},
		{flags("--cluster-node", "a", "--cluster-name", "other"), "of cluster qiao, and this is node a of cluster other"},
		{flags("--cluster-node", "a", "--cluster-nodes", "a=127.0.0.1:1,a=127.0.0.1:2"), "one name or one address"},
		{flags("--cluster-node", "a", "--cluster-nodes", "a=127.0.0.1:1,b=127.0.0.1:1"), "one name or one address"},
		{[]string{"server", "--listen", "127.0.0.1:0", "--data", data}, "it is that of node a of cluster qiao; configure the cluster"},
	} {
		root := newRootCommand()
		root.SetArgs(test.args)
		require.ErrorContains(t, root.ExecuteContext(t.Context()), test.want)
	}
}
