package client_test

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/client"
	"github.com/qiao-tx/qiao/internal/testing/syncbuf"
	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/rpc"
	"github.com/qiao-tx/qiao/protocol/xid"
	"github.com/qiao-tx/qiao/tm"
)

// fakeResolver is a Resolver whose result the test can change.
type fakeResolver struct {
	mu        sync.Mutex
	addresses []string
	err       error
}

func (l *fakeResolver) set(err error, addresses ...string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.addresses = addresses
	l.err = err
}

func (l *fakeResolver) Resolve(context.Context) ([]string, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.Clone(l.addresses), l.err
}

// fakeWatcher is a fakeResolver that notifies the client of changes.
type fakeWatcher struct {
	fakeResolver
	changes chan struct{}
}

func newFakeWatcher(nodes ...*fakeTC) *fakeWatcher {
	w := &fakeWatcher{changes: make(chan struct{})}
	for _, tc := range nodes {
		w.addresses = append(w.addresses, tc.address)
	}
	return w
}

func (w *fakeWatcher) Watch(ctx context.Context, changed func()) {
	for {
		select {
		case <-w.changes:
			changed()
		case <-ctx.Done():
			return
		}
	}
}

// change sets the resolver's result, and notifies the client.
func (w *fakeWatcher) change(err error, addresses ...string) {
	w.set(err, addresses...)
	w.changes <- struct{}{}
}

var errRegistry = errors.New("registry is down")

func TestTheClientFollowsItsResolver(t *testing.T) {
	one, two := startTC(t), startTC(t)
	nodes := &fakeResolver{}
	nodes.set(errRegistry)
	c := open(t, client.Config{Resolver: nodes, ResolveEvery: 5 * time.Millisecond, DoNotWait: true})
	require.Eventually(t, func() bool {
		ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
		defer cancel()
		_, err := c.TM().Status(ctx, "h:1:2")
		return err != nil && strings.Contains(err.Error(), "registry is down")
	}, eventTimeout, time.Millisecond)

	nodes.set(nil, one.address)
	one.awaitRegistrations(1)
	nodes.set(errRegistry) // the client keeps using the last list of nodes
	require.NoError(t, c.TM().Run(t.Context(), tm.Options{}, nothing))

	nodes.set(nil, two.address)
	two.awaitRegistrations(1)
	awaitInUse(t, c, two)
}

// The client resolves a Watcher as soon as it reports a change, without waiting for ResolveEvery.
func TestAWatchedResolverIsFollowedAtOnce(t *testing.T) {
	one, two := startTC(t), startTC(t)
	nodes := newFakeWatcher(one)
	c := open(t, client.Config{Resolver: nodes, ResolveEvery: time.Hour})
	nodes.change(nil, one.address, two.address)
	awaitInUse(t, c, one, two)

	nodes.change(errRegistry)
	nodes.change(nil) // an empty list, as from a registry that has lost its data, is ignored too
	one.forget()
	two.forget()
	awaitInUse(t, c, one, two)
}

// awaitUnused begins transactions until 20 in a row have gone to other nodes than tc. It then checks that tc gets no
// further begin requests.
func awaitUnused(t *testing.T, c *client.Client, tc *fakeTC) {
	t.Helper()
	require.Eventually(t, func() bool {
		tc.forget()
		for range 20 {
			_, err := c.TM().Begin(t.Context(), tm.Options{})
			require.NoError(t, err)
		}
		return len(requests[*protocol.GlobalBegin](tc)) == 0
	}, eventTimeout, time.Millisecond)
	for range 50 {
		_, err := c.TM().Begin(t.Context(), tm.Options{})
		require.NoError(t, err)
	}
	assert.Empty(t, requests[*protocol.GlobalBegin](tc))
}

// A node that is no longer listed may be draining. It keeps its connection and its open transactions, and can still
// send phase-two requests. New transactions go to other nodes.
func TestANodeOffTheListFinishesItsOwn(t *testing.T) {
	leaving, staying := startTC(t), startTC(t)
	nodes := newFakeWatcher(leaving)
	c := open(t, client.Config{Resolver: nodes, ResolveEvery: time.Hour})
	tx, err := c.TM().Begin(t.Context(), tm.Options{})
	require.NoError(t, err)
	nodes.change(nil, staying.address)
	staying.awaitRegistrations(1)
	awaitUnused(t, c, leaving)

	require.NoError(t, c.RM().RegisterResource(t.Context(), &resource{id: "db"}))
	require.NoError(t, tx.Commit(t.Context()))
	assert.Len(t, requests[*protocol.GlobalCommit](leaving), 1)
	answered, err := leaving.connection().Call(t.Context(), &protocol.BranchCommit{
		BranchOrder: protocol.BranchOrder{XID: tx.XID(), BranchID: 3, Type: protocol.TypeAT, ResourceID: "db"},
	}, nil)
	require.NoError(t, err)
	assert.Equal(t, protocol.BranchPhaseTwoCommitted, answered.Message.(*protocol.BranchCommitResult).Status)

	known := len(requests[*protocol.RegisterRM](leaving))
	leaving.hangUp()
	require.NoError(t, c.TM().Run(t.Context(), tm.Options{}, nothing))
	nodes.change(nil, leaving.address, staying.address)
	leaving.awaitRegistrations(known + 1) // the client reconnects once the node is listed again
	awaitInUse(t, c, leaving)
}

// The client does not reconnect to an unlisted node after that node has closed the connection.
func TestANodeOffTheListIsNotConnectedAgain(t *testing.T) {
	leaving, staying := startTC(t), startTC(t)
	nodes := newFakeWatcher(leaving, staying)
	var log syncbuf.Buffer
	c := open(t, client.Config{Resolver: nodes, ResolveEvery: time.Hour, Logger: slog.New(slog.NewTextHandler(&log, nil))})
	awaitInUse(t, c, leaving, staying)
	nodes.change(nil, staying.address)
	awaitUnused(t, c, leaving)
	leaving.forget()
	leaving.hangUp()
	awaitLog(t, &log, "after it left the list")

	staying.stop()
	require.Eventually(t, func() bool {
		ctx, cancel := context.WithTimeout(t.Context(), 20*time.Millisecond)
		defer cancel()
		_, err := c.TM().Begin(ctx, tm.Options{})
		require.Error(t, err)
		return !strings.Contains(err.Error(), leaving.address) && strings.Contains(err.Error(), staying.address)
	}, eventTimeout, time.Millisecond)
	assert.Empty(t, requests[*protocol.RegisterTM](leaving))
}

// If no listed node is connected, the client uses an unlisted node instead of failing.
func TestANodeOffTheListServesWhenNoOtherDoes(t *testing.T) {
	leaving, away := startTC(t), reserveTC(t)
	nodes := newFakeWatcher(leaving)
	c := open(t, client.Config{Resolver: nodes, ResolveEvery: time.Hour})
	nodes.change(nil, away.address)
	for range 20 {
		require.NoError(t, c.TM().Run(t.Context(), tm.Options{}, nothing))
	}
	leaving.hangUp() // the client reconnects, because the list may be stale
	require.NoError(t, c.TM().Run(t.Context(), tm.Options{}, nothing))
	away.start()
	awaitUnused(t, c, leaving)
}

// A caching resolver returns stale addresses together with an error. The client uses them only if it knows no nodes
// yet.
func TestOldAddressesAreForAStart(t *testing.T) {
	old, current := startTC(t), startTC(t)
	nodes := newFakeWatcher()
	nodes.set(errRegistry, old.address)
	c := open(t, client.Config{Resolver: nodes, ResolveEvery: time.Hour})
	require.NoError(t, c.TM().Run(t.Context(), tm.Options{}, nothing))
	nodes.change(nil, current.address)
	awaitInUse(t, c, current)
	nodes.change(errRegistry, old.address)
	awaitUnused(t, c, old) // the client prefers the nodes that it already knows
}

// If the registry is unreachable, Open returns the registry's error, and leaves no goroutine running.
func TestOpenSaysThatTheRegistryIsAway(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		nodes := newFakeWatcher()
		nodes.set(errRegistry)
		_, err := client.Open(t.Context(), client.Config{
			Resolver: nodes, ApplicationID: "order-service", TMTimeout: shortTimeout, Logger: slog.New(slog.DiscardHandler),
		})
		assert.ErrorIs(t, err, tm.ErrUnavailable)
		assert.ErrorIs(t, err, errRegistry)
	})
}

// Java writes an IPv6 address into an XID without brackets. The client still finds the node.
func TestAnXIDOfJavaMayNameANodeInIPv6(t *testing.T) {
	one, two := startTC(t), startTC(t)
	c := open(t, client.Config{}, one, two)
	awaitInUse(t, c, one, two)
	for range 20 {
		_, err := c.TM().Status(t.Context(), xid.New("::ffff:"+one.address, 7))
		require.NoError(t, err)
	}
	assert.Empty(t, requests[*protocol.GlobalStatusRequest](two))
}

// The client registers its resources with every node, because any node may have to send them phase-two requests.
func TestEveryNodeKnowsTheResources(t *testing.T) {
	one := startTC(t)
	two := startTC(t)
	late := startTC(t)
	nodes := newFakeWatcher(one, two)
	c := open(t, client.Config{Resolver: nodes, ResolveEvery: time.Hour})
	awaitInUse(t, c, one, two)
	require.NoError(t, c.RM().RegisterResource(t.Context(), &resource{id: "db"}))
	nodes.change(nil, one.address, two.address, late.address)
	late.awaitRegistrations(1)
	for _, tc := range []*fakeTC{one, two, late} {
		assert.Equal(t, []string{"db"}, tc.lastResources())
	}
}

// If a node dies, its request goes to another node. Nodes that share a store can finish each other's transactions.
func TestARequestOfADeadNodeGoesToAnother(t *testing.T) {
	home, other := startTC(t), startTC(t)
	nodes := newFakeWatcher(home, other)
	c := open(t, client.Config{Resolver: nodes, ResolveEvery: time.Hour})
	awaitInUse(t, c, home, other)
	home.on(func(r rpc.Request) (answer, bool) {
		_, begin := r.Message.(*protocol.GlobalBegin)
		return answer{hangUp: true}, !begin
	})
	other.forget()
	_, err := c.TM().Status(t.Context(), xid.New(home.address, 7))
	require.NoError(t, err)
	assert.Len(t, requests[*protocol.GlobalStatusRequest](other), 1)
}
