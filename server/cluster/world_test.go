package cluster_test

import (
	"context"
	"log/slog"
	"net"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/internal/testing/leaks"
	"github.com/qiao-tx/qiao/internal/testing/relay"
	"github.com/qiao-tx/qiao/internal/testing/syncbuf"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/rpc"
	"github.com/qiao-tx/qiao/server/cluster"
	"github.com/qiao-tx/qiao/server/coordinator"
	"github.com/qiao-tx/qiao/server/gateway"
	"github.com/qiao-tx/qiao/server/peers"
	"github.com/qiao-tx/qiao/server/txn"
	"github.com/qiao-tx/qiao/storage"
	"github.com/qiao-tx/qiao/storage/memory"
)

func TestMain(m *testing.M) { leaks.VerifyTestMain(m) }

// waitTimeout limits every wait in these tests. It is reached only if something is wrong.
const waitTimeout = time.Minute

// world is the test fixture: several nodes that share one store, all in this process.
type world struct {
	t     *testing.T
	store *memory.Store

	mu     sync.Mutex
	listed []storage.Node
}

func newWorld(t *testing.T) *world {
	t.Helper()
	w := &world{t: t, store: memory.New()}
	t.Cleanup(func() { require.NoError(t, w.store.Close()) })
	return w
}

func (w *world) nodes() []storage.Node {
	w.mu.Lock()
	defer w.mu.Unlock()
	return slices.Clone(w.listed)
}

func (w *world) list(address string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.listed = append(w.listed, storage.Node{Worker: len(w.listed), Address: address})
}

func (w *world) unlist(address string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.listed = slices.DeleteFunc(w.listed, func(n storage.Node) bool { return n.Address == address })
}

// node is one coordinator. The other nodes reach it through its relay, so the relay's address is the node's address.
type node struct {
	*cluster.Mesh
	t           *testing.T
	relay       *relay.Relay
	address     string
	listening   string
	log         *syncbuf.Buffer
	peers       *peers.Registry
	coordinator *coordinator.Coordinator
	stop        func()
}

// start starts a node and adds it to the node list.
func (w *world) start() *node { return w.startAt(relay.New(w.t)) }

// startAt starts or restarts a node behind the relay r.
func (w *world) startAt(r *relay.Relay) *node {
	w.t.Helper()
	l, err := net.Listen("tcp", testenv.FreeAddress(w.t)) // no other listener gets this address after the node is killed
	require.NoError(w.t, err)
	n := &node{t: w.t, relay: r, address: r.Address(), listening: l.Addr().String(), log: &syncbuf.Buffer{}}
	r.LeadTo(n.listening)
	w.unlist(n.address)
	w.list(n.address)
	logger := slog.New(slog.NewTextHandler(n.log, &slog.HandlerOptions{Level: slog.LevelDebug}))
	n.peers = peers.New(logger)
	n.coordinator, err = coordinator.New(w.t.Context(), coordinator.Config{
		Store: w.store, Dispatcher: n.peers, Address: n.address, WorkerID: len(w.nodes()), Logger: logger,
		PollEvery: 5 * time.Millisecond, AnswerTimeout: waitTimeout,
		// Disable timed retries, so that a request is retried only because of an event, such as an announcement.
		Machine: txn.Machine{RetryMillis: time.Hour.Milliseconds(), RetryMaxMillis: time.Hour.Milliseconds(), AnswerMillis: time.Hour.Milliseconds()},
	})
	require.NoError(w.t, err)
	require.NoError(w.t, n.coordinator.Start(w.t.Context()))
	n.Mesh = cluster.New(cluster.Config{
		Address: n.address, Nodes: w.nodes, Peers: n.peers, Requests: n.coordinator, Logger: logger,
		PollEvery: 5 * time.Millisecond, RetryMax: 50 * time.Millisecond,
	})
	server := gateway.New(gateway.Config{
		Coordinator: n.coordinator, Peers: n.peers, Mesh: n.Mesh, Logger: logger,
		StoreStats: w.store.Stats, Health: func() error { return nil },
		MaxConnections: 1000, MaxRequests: 1000, FirstBytesTimeout: waitTimeout, ReadIdleTimeout: waitTimeout,
	})
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	running.Go(func() { n.Run(ctx) })
	running.Go(func() {
		if err := server.Serve(l); err != nil {
			w.t.Error(err)
		}
	})
	n.stop = sync.OnceFunc(func() {
		closing, done := context.WithTimeout(context.Background(), waitTimeout)
		defer done()
		if err := server.Close(closing); err != nil {
			w.t.Error(err)
		}
		cancel()
		running.Wait()
		n.coordinator.Close()
	})
	w.t.Cleanup(n.stop)
	return n
}

// eventually waits until condition is true, and fails the test after waitTimeout.
func eventually(t *testing.T, condition func() bool, why ...any) {
	t.Helper()
	require.Eventually(t, condition, waitTimeout, time.Millisecond, why...)
}

// waitLinked waits until each of the nodes has a link to and from every other node.
func waitLinked(nodes ...*node) {
	for _, n := range nodes {
		n.t.Helper()
		eventually(n.t, func() bool {
			s := n.Stats()
			return s.Links == len(nodes)-1 && s.Guests == len(nodes)-1
		}, "the nodes are not linked: %s", n.log)
	}
}

// waitForRemoteRMs waits until the node knows exactly the given number of resource managers at other nodes.
func (n *node) waitForRemoteRMs(remote int) {
	n.t.Helper()
	eventually(n.t, func() bool { return n.peers.Stats().Remote == remote }, "it should know %d resource managers elsewhere", remote)
}

// client is a transaction manager and a resource manager that share one connection to a node.
type client struct {
	t      *testing.T
	conn   *rpc.Conn
	orders chan rpc.Request
}

// client connects a new client directly to the node, bypassing the node's relay.
func (n *node) client(application, resources string) *client {
	n.t.Helper()
	nc, err := net.Dial("tcp", n.listening)
	require.NoError(n.t, err)
	c := &client{t: n.t, orders: make(chan rpc.Request, 100)}
	c.conn = rpc.New(nc, rpc.Options{Handler: func(_ *rpc.Conn, r rpc.Request) { c.orders <- r }, WriteIdle: time.Second})
	n.t.Cleanup(c.end)
	who := protocol.Identity{Version: "2.5.0", ApplicationID: application, Group: "g"}
	require.True(n.t, call[*protocol.RegisterTMResult](c, &protocol.RegisterTM{Identity: who}).Identified)
	if resources != "" {
		require.True(n.t, call[*protocol.RegisterRMResult](c, &protocol.RegisterRM{Identity: who, ResourceIDs: resources}).Identified)
	}
	return c
}

func (c *client) end() {
	c.conn.Close(nil)
	c.conn.Wait()
}

func call[A protocol.Message](c *client, m protocol.Message) A {
	c.t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), waitTimeout)
	defer cancel()
	r, err := c.conn.Call(ctx, m, nil)
	require.NoError(c.t, err)
	answer, ok := r.Message.(A)
	require.True(c.t, ok, "%T answers %T", r.Message, m)
	return answer
}

func (c *client) begin() string {
	c.t.Helper()
	r := call[*protocol.GlobalBeginResult](c, &protocol.GlobalBegin{TimeoutMillis: 600_000, Name: "test"})
	require.Equal(c.t, protocol.ResultSuccess, r.Code, r.Message)
	return r.XID
}

func (c *client) register(x string, resource, lockKey string) int64 {
	c.t.Helper()
	r := call[*protocol.BranchRegisterResult](c, &protocol.BranchRegister{XID: x, Type: protocol.TypeAT, ResourceID: resource, LockKey: lockKey})
	require.Equal(c.t, protocol.ResultSuccess, r.Code, r.Message)
	return r.BranchID
}

func (c *client) commit(x string) {
	c.t.Helper()
	r := call[*protocol.GlobalCommitResult](c, &protocol.GlobalCommit{Global: protocol.Global{XID: x}})
	require.Equal(c.t, protocol.StatusCommitted, r.Status, r.Message)
}

func (c *client) rollback(x string) { // does not wait, because the reply comes only after the branches have responded
	c.conn.Go(&protocol.GlobalRollback{Global: protocol.Global{XID: x}}, waitTimeout, func(protocol.Message, error) {})
}

func (c *client) is(x string, s protocol.GlobalStatus) {
	c.t.Helper()
	eventually(c.t, func() bool {
		return call[*protocol.GlobalStatusResult](c, &protocol.GlobalStatusRequest{Global: protocol.Global{XID: x}}).Status == s
	})
}

// completePhaseTwo waits for a phase-two request, replies that it has succeeded, and returns the id of its branch.
func (c *client) completePhaseTwo() int64 {
	c.t.Helper()
	select {
	case r := <-c.orders:
		m, branch := successResponse(r.Message)
		require.NoError(c.t, c.conn.Reply(r, m, nil))
		return branch
	case <-time.After(waitTimeout):
		c.t.Fatal("no order came")
		return 0
	}
}

// successResponse returns the response that reports the success of a phase-two request, and the id of its branch.
func successResponse(order protocol.Message) (protocol.Message, int64) {
	outcome := func(o protocol.BranchOrder, s protocol.BranchStatus) protocol.BranchOutcome {
		return protocol.BranchOutcome{TxResult: protocol.OK(), XID: o.XID, BranchID: o.BranchID, Status: s}
	}
	switch o := order.(type) {
	case *protocol.BranchCommit:
		return &protocol.BranchCommitResult{BranchOutcome: outcome(o.BranchOrder, protocol.BranchPhaseTwoCommitted)}, o.BranchID
	case *protocol.BranchRollback:
		return &protocol.BranchRollbackResult{BranchOutcome: outcome(o.BranchOrder, protocol.BranchPhaseTwoRollbacked)}, o.BranchID
	}
	return nil, 0
}

// countInLog returns how often text occurs in the node's log.
func (n *node) countInLog(text string) int { return strings.Count(n.log.String(), text) }
