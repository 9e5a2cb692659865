package cluster_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/internal/testing/relay"
	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/server/txn"
)

const stock = "jdbc:mysql://db:3306/stock"

// A resource manager that is connected to only one node receives the other node's phase-two requests, both commits and
// rollbacks.
func TestOrderReachesTheClientOfAnotherNode(t *testing.T) {
	w := newWorld(t)
	a, b := w.start(), w.start()
	waitLinked(a, b)
	rm := a.client("shop", stock)
	tm := b.client("shop", "")
	b.waitForRemoteRMs(1)

	x := tm.begin()
	branch := rm.register(x, stock, "t:1")
	tm.commit(x)
	require.Equal(t, branch, rm.completePhaseTwo())
	tm.is(x, protocol.StatusCommitted)

	x = tm.begin()
	branch = rm.register(x, stock, "t:1")
	tm.rollback(x)
	require.Equal(t, branch, rm.completePhaseTwo())
	tm.is(x, protocol.StatusRollbacked)
	require.EqualValues(t, 2, b.Stats().Relayed)
	require.EqualValues(t, 2, a.Stats().Carried)
	require.Zero(t, a.Stats().Relayed+b.Stats().Carried)
}

// A seata-go client does not name its resources after it has reconnected. It must still receive the phase-two requests
// of its application.
func TestOrderReachesAClientThatNamesNoResources(t *testing.T) {
	w := newWorld(t)
	a, b := w.start(), w.start()
	waitLinked(a, b)
	before := b.client("shop", stock)
	tm := b.client("web", "")
	x := tm.begin()
	branch := before.register(x, stock, "t:1")
	before.end()
	eventually(t, func() bool { return b.peers.Stats().RMs == 0 }, "the client is gone")

	again := a.client("shop", "")
	// Register with a one-way message, which only seata-go does.
	require.NoError(t, again.conn.Send(&protocol.RegisterTM{Identity: protocol.Identity{Version: "1.1.0", ApplicationID: "shop"}}))
	eventually(t, func() bool { return b.peers.Serves(stock, "shop:127.0.0.1:1", txn.SameApplication) })
	tm.rollback(x)
	require.Equal(t, branch, again.completePhaseTwo())
	tm.is(x, protocol.StatusRollbacked)
}

// A client that is connected to both nodes receives each node's phase-two requests over its direct connection to that
// node, for its own branches and for other clients' branches. The exception is a branch that was registered through a
// connection to the other node, while that connection is still open.
func TestDirectConnectionComesFirst(t *testing.T) {
	w := newWorld(t)
	a, b := w.start(), w.start()
	waitLinked(a, b)
	atA := a.client("shop", stock)
	atB := b.client("shop", stock)
	a.waitForRemoteRMs(1)
	b.waitForRemoteRMs(1)

	x := atB.begin()
	branch := atB.register(x, stock, "t:1")
	atB.commit(x)
	require.Equal(t, branch, atB.completePhaseTwo())
	atB.is(x, protocol.StatusCommitted)
	require.Zero(t, b.Stats().Relayed)

	x = atB.begin()
	branch = atA.register(x, stock, "t:1")
	atB.commit(x)
	require.Equal(t, branch, atA.completePhaseTwo(), "the client that registered the branch is known")
	atB.is(x, protocol.StatusCommitted)
	require.EqualValues(t, 1, b.Stats().Relayed)

	x = atB.begin()
	branch = atA.register(x, stock, "t:1")
	atA.end()
	b.waitForRemoteRMs(0)
	atB.commit(x)
	require.Equal(t, branch, atB.completePhaseTwo())
	atB.is(x, protocol.StatusCommitted)
}

// A phase-two request that waits for a resource manager is sent as soon as a resource manager connects to any node.
func TestOrderWaitsForAResourceManagerAnywhere(t *testing.T) {
	w := newWorld(t)
	a, b := w.start(), w.start()
	waitLinked(a, b)
	rm := a.client("shop", stock)
	tm := b.client("other", "")
	b.waitForRemoteRMs(1)
	x := tm.begin()
	branch := rm.register(x, stock, "t:1")
	rm.end()
	b.waitForRemoteRMs(0)
	tm.commit(x)
	eventually(t, func() bool { return b.coordinator.Stats().Unanswered > 0 })
	rm = a.client("shop", stock)
	require.Equal(t, branch, rm.completePhaseTwo())
	tm.is(x, protocol.StatusCommitted)

	x = tm.begin()
	branch = rm.register(x, stock, "t:1")
	rm.end()
	b.waitForRemoteRMs(0)
	tm.commit(x)
	eventually(t, func() bool { return b.coordinator.Stats().Unanswered > 1 })
	rm = b.client("shop", stock)
	require.Equal(t, branch, rm.completePhaseTwo(), "it has moved to the other node")
	tm.is(x, protocol.StatusCommitted)
}

// The link is cut while it carries a phase-two request or its response. When the link is back, the request is sent
// again.
func TestOrderSurvivesTheLink(t *testing.T) {
	for _, test := range []struct {
		name  string
		trap  relay.Trap
		times int
	}{
		{"the order is lost", relay.Trap{Message: protocol.TypeBranchCommit, Nth: 1, Fate: relay.Lost}, 1},
		{"its answer is lost", relay.Trap{Message: protocol.TypeBranchCommitResult, Nth: 1, Fate: relay.Lost}, 2},
	} {
		t.Run(test.name, func(t *testing.T) {
			w := newWorld(t)
			a, b := w.start(), w.start()
			waitLinked(a, b)
			rm := a.client("shop", stock)
			tm := b.client("shop", "")
			b.waitForRemoteRMs(1)
			x := tm.begin()
			branch := rm.register(x, stock, "t:1")
			b.relay.Set(test.trap) // the link from a to b
			tm.commit(x)
			for range test.times {
				require.Equal(t, branch, rm.completePhaseTwo())
			}
			tm.is(x, protocol.StatusCommitted)
			waitLinked(a, b)
			require.Equal(t, 1, a.countInLog("the link to another coordinator ended"))
		})
	}
}

// After a node restarts, its links are restored immediately, and the nodes learn each other's resource managers again.
func TestNodeStartsAgain(t *testing.T) {
	w := newWorld(t)
	a, b := w.start(), w.start()
	waitLinked(a, b)
	rm := a.client("shop", stock)
	tm := b.client("shop", "")
	b.client("other", "elsewhere")
	a.waitForRemoteRMs(1)
	b.waitForRemoteRMs(1)
	x := tm.begin()
	branch := rm.register(x, stock, "t:1")
	a.stop()
	b.waitForRemoteRMs(0)
	tm.commit(x)
	eventually(t, func() bool { return b.coordinator.Stats().Unanswered > 0 })
	a = w.startAt(a.relay)
	waitLinked(a, b)
	a.waitForRemoteRMs(1)
	rm = a.client("shop", stock)
	require.Equal(t, branch, rm.completePhaseTwo())
	tm.is(x, protocol.StatusCommitted)
	require.Equal(t, 2, b.countInLog("linked to another coordinator"))
}

// The links to a node are closed when it is removed from the node list.
func TestLinksFollowTheList(t *testing.T) {
	w := newWorld(t)
	a, b := w.start(), w.start()
	waitLinked(a, b)
	c := w.start()
	waitLinked(a, b, c)
	a.client("shop", stock)
	b.waitForRemoteRMs(1)
	c.waitForRemoteRMs(1)
	w.unlist(c.address)
	eventually(t, func() bool { return a.Stats().Links == 1 && b.Stats().Links == 1 })
	c.waitForRemoteRMs(0)
	require.Equal(t, 1, a.Stats().Nodes)
	b.waitForRemoteRMs(1)
}
