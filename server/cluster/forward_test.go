package cluster_test

import (
	"fmt"
	"strconv"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/internal/testing/relay"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/ext"
	"github.com/qiao-tx/qiao/server/cluster"
	"github.com/qiao-tx/qiao/server/coordinator"
)

// forwardResult holds the values that Forward has passed to its callback.
type forwardResult struct {
	message protocol.Message
	head    map[string]string
	err     error
}

// forward sends a request from one node to another, and waits for the result.
func forward(from *node, to string, caller coordinator.Caller, m protocol.Message, head map[string]string) forwardResult {
	answers := make(chan forwardResult, 2)
	from.Forward(to, caller, m, head, func(m protocol.Message, head map[string]string, err error) {
		answers <- forwardResult{m, head, err}
	})
	return <-answers
}

// The receiving node treats a forwarded request as a request of the original client.
func TestForwardedRequestIsTheClients(t *testing.T) {
	w := newWorld(t)
	a, b := w.start(), w.start()
	waitLinked(a, b)
	caller := coordinator.Caller{ClientID: "team:shop:10.0.0.1:4711", ApplicationID: "team:shop", Group: "g1", Qiao: true}
	begun := forward(a, b.address, caller, &protocol.GlobalBegin{Name: "buy", TimeoutMillis: 60_000}, nil)
	require.NoError(t, begun.err)
	x := begun.message.(*protocol.GlobalBeginResult).XID
	require.True(t, strings.HasPrefix(x, b.address), "%s is not of the node that carries it out", x)

	register := &protocol.BranchRegister{XID: x, Type: protocol.TypeAT, ResourceID: stock, LockKey: "t:1"}
	key := map[string]string{protocol.HeadRequest: "key-1"}
	first := forward(a, b.address, caller, register, key)
	require.NoError(t, first.err)
	again := forward(a, b.address, caller, register, key)
	require.Equal(t, first.message.(*protocol.BranchRegisterResult).BranchID, again.message.(*protocol.BranchRegisterResult).BranchID,
		"the request's key is lost")
	require.Equal(t, map[string]string{protocol.HeadRequest: "key-1"}, key, "it is the caller's")

	s, err := w.store.Load(t.Context(), x)
	require.NoError(t, err)
	require.Equal(t, "team:shop", s.Global.ApplicationID)
	require.Equal(t, "g1", s.Global.Group)
	require.Equal(t, caller.ClientID, s.Branches[0].ClientID)

	other := forward(a, b.address, caller, &protocol.GlobalBegin{TimeoutMillis: 60_000}, nil).message.(*protocol.GlobalBeginResult).XID
	register = &protocol.BranchRegister{XID: other, Type: protocol.TypeAT, ResourceID: stock, LockKey: "t:1"}
	conflict := forward(a, b.address, caller, register, nil)
	require.Equal(t, map[string]string{protocol.HeadHolder: x}, conflict.head)
	caller.Qiao = false
	conflict = forward(a, b.address, caller, register, map[string]string{protocol.HeadLevel: protocol.Level})
	require.Empty(t, conflict.head, "a client that is none of ours gets no keys of ours")
	limited := coordinator.Caller{ClientID: "billing:10.0.0.1:4712", ApplicationID: "billing", OwnOnly: true}
	foreign := forward(a, b.address, limited, &protocol.GlobalRollback{Global: protocol.Global{XID: x}}, nil).message.(*protocol.GlobalRollbackResult)
	require.Contains(t, foreign.Message, "may decide only transactions that it has begun")
	require.EqualValues(t, 7, a.Stats().Forwarded)
	require.EqualValues(t, 7, b.Stats().Taken)
}

func TestOtherNodesLearnAClientsCapabilities(t *testing.T) {
	w := newWorld(t)
	a, b := w.start(), w.start()
	waitLinked(a, b)
	for i, can := range []ext.Capabilities{0, ext.Listed | ext.SeataUndo, ext.Extended | ext.Listed, ext.Client} {
		name := strconv.Itoa(i)
		c := a.client(name, "")
		_, err := c.conn.Call(t.Context(), &protocol.RegisterRM{
			Identity: protocol.Identity{Version: "2.5.0", ApplicationID: name}, ResourceIDs: name,
		}, ext.Hello{Capabilities: can, Preset: ext.AllSafeguards}.Head())
		require.NoError(t, err)
		b.waitForRemoteRMs(i + 1)
		reports := make(chan ext.Report, 1)
		go func() { reports <- b.peers.Inquire(ext.Inquiry{Resource: name}, "") }()
		if can == ext.Client {
			r := <-c.orders
			require.NoError(t, c.conn.Reply(r, ext.Report{Busy: true}.Answer(r.Message), nil))
			require.True(t, (<-reports).Busy)
			continue
		}
		require.NotEmpty(t, (<-reports).Error)
		require.Empty(t, c.orders)
	}
}

// The error from Forward shows whether the other node may have executed the request.
func TestForwardTellsWhetherItWasSent(t *testing.T) {
	w := newWorld(t)
	a, b := w.start(), w.start()
	waitLinked(a, b)
	status := &protocol.GlobalStatusRequest{Global: protocol.Global{XID: "x"}}
	lost := forward(a, "nobody.test:1", coordinator.Caller{}, status, nil)
	require.ErrorIs(t, lost.err, cluster.ErrNotLinked)
	require.True(t, cluster.Unsent(lost.err))
	require.ErrorContains(t, lost.err, "nobody.test:1")

	long := forward(a, b.address, coordinator.Caller{ClientID: strings.Repeat("a", 1<<16)}, status, nil)
	require.Error(t, long.err)
	require.True(t, cluster.Unsent(long.err))

	b.relay.Set(relay.Trap{Message: protocol.TypeGlobalStatusResult, Nth: 1, Fate: relay.Lost})
	lost = forward(a, b.address, coordinator.Caller{ClientID: "a"}, status, nil)
	require.Error(t, lost.err)
	require.False(t, cluster.Unsent(lost.err))
	waitLinked(a, b)
	b.stop()
	eventually(t, func() bool { return cluster.Unsent(forward(a, b.address, coordinator.Caller{}, status, nil).err) })
}

// Requests that are forwarded together do not wait for each other.
func TestForwardedRequestsArePipelined(t *testing.T) {
	w := newWorld(t)
	a, b := w.start(), w.start()
	waitLinked(a, b)
	rm := b.client("shop", stock+",action")
	x := rm.begin()
	r := call[*protocol.BranchRegisterResult](rm, &protocol.BranchRegister{XID: x, Type: protocol.TypeTCC, ResourceID: "action"})
	require.Equal(t, protocol.ResultSuccess, r.Code)
	committed := make(chan forwardResult, 1)
	a.Forward(b.address, coordinator.Caller{ClientID: "a:10.0.0.1:1"}, &protocol.GlobalCommit{Global: protocol.Global{XID: x}}, nil,
		func(m protocol.Message, head map[string]string, err error) { committed <- forwardResult{m, head, err} })
	const many = 1000
	begun := make(chan forwardResult, many)
	for i := range many {
		caller := coordinator.Caller{ClientID: fmt.Sprintf("a:10.0.0.1:%d", i+1)}
		a.Forward(b.address, caller, &protocol.GlobalBegin{TimeoutMillis: 60_000}, nil,
			func(m protocol.Message, head map[string]string, err error) { begun <- forwardResult{m, head, err} })
	}
	seen := make(map[string]bool)
	for range many {
		r := <-begun
		require.NoError(t, r.err)
		seen[r.message.(*protocol.GlobalBeginResult).XID] = true
	}
	require.Len(t, seen, many)
	require.Empty(t, committed, "it waits for the resource manager")
	rm.completePhaseTwo()
	require.Equal(t, protocol.StatusCommitted, (<-committed).message.(*protocol.GlobalCommitResult).Status)
}

// If an address in the node list leads to the wrong server, the dialing node logs the reason once.
func TestNodesReachedByMistake(t *testing.T) {
	reaches := func(t *testing.T, listen func(w *world, a *node) string, want string) {
		t.Helper()
		w := newWorld(t)
		a := w.start()
		address := listen(w, a)
		w.list(address)
		eventually(t, func() bool { return a.countInLog(want) > 0 }, "%s", a.log)
		eventually(t, func() bool { return a.Stats().Nodes == 1 && a.Stats().Links == 0 })
		require.Equal(t, 1, a.countInLog("cannot link to another coordinator"))
	}
	alias := func(w *world, to string) string {
		r := relay.New(w.t)
		r.LeadTo(to)
		return r.Address()
	}
	t.Run("itself", func(t *testing.T) {
		reaches(t, func(w *world, a *node) string { return alias(w, a.listening) }, "has reached itself")
	})
	t.Run("another node", func(t *testing.T) {
		reaches(t, func(w *world, _ *node) string {
			b := w.start()
			w.unlist(b.address)
			return alias(w, b.listening)
		}, "this is the coordinator")
	})
	t.Run("nobody", func(t *testing.T) {
		reaches(t, func(*world, *node) string { return testenv.FreeAddress(t) }, "connection refused")
	})
}
