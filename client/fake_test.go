package client_test

import (
	"cmp"
	"context"
	"log/slog"
	"net"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/client"
	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/ext"
	"github.com/qiao-tx/qiao/protocol/rpc"
	"github.com/qiao-tx/qiao/protocol/xid"
)

// eventTimeout limits the wait for an event that must happen, but may take long on a busy machine.
const eventTimeout = time.Minute

// answer is a script's reaction to a request. It is a message with a head map, no response at all (if message is nil),
// or the closing of the connection (if hangUp is true).
type answer struct {
	message protocol.Message
	head    map[string]string
	hangUp  bool
}

// fakeTC is a coordinator node that follows a script.
type fakeTC struct {
	t       *testing.T
	address string
	// java is true if the node acts like Seata's coordinator, and supports no extensions.
	java bool
	// wrap, if not nil, wraps each accepted connection.
	wrap func(net.Conn) net.Conn

	mu       sync.Mutex
	listener net.Listener
	conns    map[*rpc.Conn]bool
	received []rpc.Request
	script   func(r rpc.Request) (a answer, handled bool)
	begun    int64
	serving  sync.WaitGroup
	// advertised, if set, replaces address in XIDs.
	advertised string
}

// startTC starts a node.
func startTC(t *testing.T) *fakeTC {
	tc := reserveTC(t)
	tc.start()
	return tc
}

// reserveTC returns a node that has an address, but does not listen on it yet.
func reserveTC(t *testing.T) *fakeTC {
	tc := &fakeTC{t: t, address: freeAddress(), conns: make(map[*rpc.Conn]bool)}
	t.Cleanup(tc.stop)
	return tc
}

func (tc *fakeTC) start() {
	listener, err := listen(tc.address)
	require.NoError(tc.t, err)
	tc.mu.Lock()
	tc.listener = listener
	tc.mu.Unlock()
	tc.serving.Go(func() {
		for {
			nc, err := listener.Accept()
			if err != nil {
				return
			}
			tc.serve(nc)
		}
	})
}

func (tc *fakeTC) serve(nc net.Conn) {
	tc.mu.Lock()
	defer tc.mu.Unlock()
	if tc.listener == nil { // stop has run since the connection was accepted, and it waits for all connections
		_ = nc.Close()
		return
	}
	if tc.wrap != nil {
		nc = tc.wrap(nc)
	}
	conn := rpc.New(nc, rpc.Options{Handler: tc.handle})
	tc.conns[conn] = true
	tc.serving.Go(func() {
		conn.Wait()
		tc.mu.Lock()
		defer tc.mu.Unlock()
		delete(tc.conns, conn)
	})
}

// hangUp closes all connections.
func (tc *fakeTC) hangUp() {
	tc.mu.Lock()
	defer tc.mu.Unlock()
	for conn := range tc.conns {
		conn.Close(nil)
	}
}

// stop closes the port and all connections. The node can be started again.
func (tc *fakeTC) stop() {
	tc.mu.Lock()
	if tc.listener != nil {
		_ = tc.listener.Close()
		tc.listener = nil
	}
	tc.mu.Unlock()
	tc.hangUp()
	tc.serving.Wait()
}

// on sets the script. Requests that the script does not handle get a successful response.
func (tc *fakeTC) on(script func(r rpc.Request) (answer, bool)) {
	tc.mu.Lock()
	defer tc.mu.Unlock()
	tc.script = script
}

func (tc *fakeTC) handle(conn *rpc.Conn, r rpc.Request) {
	tc.mu.Lock()
	tc.received = append(tc.received, r)
	script := tc.script
	tc.mu.Unlock()
	var a answer
	handled := false
	if script != nil {
		a, handled = script(r)
	}
	if !handled {
		a = tc.succeed(r)
	}
	switch {
	case a.hangUp:
		conn.Close(nil)
	case a.message != nil:
		_ = conn.Reply(r, a.message, a.head)
	}
}

func (tc *fakeTC) succeed(r rpc.Request) answer {
	ok := protocol.OK()
	switch r.Message.(type) {
	case *protocol.RegisterTM:
		return answer{message: &protocol.RegisterTMResult{Identified: true, Version: "2.5.0"}, head: tc.extension()}
	case *protocol.RegisterRM:
		return answer{message: &protocol.RegisterRMResult{Identified: true, Version: "2.5.0"}, head: tc.extension()}
	case *protocol.UnregisterRM: // the client expects no response
		return answer{}
	case *protocol.GlobalBegin:
		tc.mu.Lock()
		defer tc.mu.Unlock()
		tc.begun++
		x := xid.New(cmp.Or(tc.advertised, tc.address), tc.begun)
		return answer{message: &protocol.GlobalBeginResult{TxResult: ok, XID: x}, head: tc.verdict(ext.ParseBegin(r.Head).Checked)}
	case *protocol.GlobalCommit:
		return answer{message: &protocol.GlobalCommitResult{TxResult: ok, Status: protocol.StatusCommitted}, head: tc.verdict(ext.ParseCommit(r.Head).Checked)}
	case *protocol.GlobalRollback:
		return answer{message: &protocol.GlobalRollbackResult{TxResult: ok, Status: protocol.StatusRollbacked}}
	case *protocol.GlobalStatusRequest:
		return answer{message: &protocol.GlobalStatusResult{TxResult: ok, Status: protocol.StatusFinished}}
	case *protocol.BranchRegister:
		return answer{message: &protocol.BranchRegisterResult{TxResult: ok, BranchID: 4711}}
	case *protocol.BranchReport:
		return answer{message: &protocol.BranchReportResult{TxResult: ok}}
	case *protocol.GlobalLockQuery:
		return answer{message: &protocol.GlobalLockQueryResult{TxResult: ok, Lockable: true}}
	}
	assert.Fail(tc.t, "unexpected request", "%T", r.Message)
	return answer{}
}

// verdict returns the head map with which Qiao's node confirms that it checks a transaction.
func (tc *fakeTC) verdict(checked bool) map[string]string {
	return ext.Verdict{Compared: checked && !tc.java}.Head()
}

func (tc *fakeTC) extension() map[string]string {
	if tc.java {
		return nil
	}
	return ext.Welcome{Capabilities: ext.Node}.Head()
}

// startJavaTC starts a node that knows none of Qiao's extensions, like Seata's coordinator.
func startJavaTC(t *testing.T) *fakeTC {
	tc := reserveTC(t)
	tc.java = true
	tc.start()
	return tc
}

// config returns the Config that a program needs for this kind of coordinator.
func (tc *fakeTC) config() client.Config {
	if tc.java {
		return client.Config{Without: client.CheckedCommits}
	}
	return client.Config{}
}

// requests returns the requests of type M that the node has received.
func requests[M protocol.Message](tc *fakeTC) (found []rpc.Request) {
	tc.mu.Lock()
	defer tc.mu.Unlock()
	for _, r := range tc.received {
		if _, ok := r.Message.(M); ok {
			found = append(found, r)
		}
	}
	return found
}

// forget discards the requests that the node has received so far.
func (tc *fakeTC) forget() {
	tc.mu.Lock()
	defer tc.mu.Unlock()
	tc.received = nil
}

// connection returns the node's only connection.
func (tc *fakeTC) connection() *rpc.Conn {
	tc.mu.Lock()
	defer tc.mu.Unlock()
	require.Len(tc.t, tc.conns, 1)
	for conn := range tc.conns {
		return conn
	}
	return nil
}

// awaitRegistrations waits until the client has registered with the node n times.
func (tc *fakeTC) awaitRegistrations(n int) {
	tc.t.Helper()
	require.Eventually(tc.t, func() bool { return len(requests[*protocol.RegisterRM](tc)) >= n }, eventTimeout, time.Millisecond)
}

// lastResources returns the resource ids in the latest registration.
func (tc *fakeTC) lastResources() []string {
	all := requests[*protocol.RegisterRM](tc)
	require.NotEmpty(tc.t, all)
	return strings.Split(all[len(all)-1].Message.(*protocol.RegisterRM).ResourceIDs, ",")
}

// open opens a client that connects to the given nodes, and closes it when the test ends.
func open(t *testing.T, cfg client.Config, nodes ...*fakeTC) *client.Client {
	t.Helper()
	for _, tc := range nodes {
		cfg.Addresses = append(cfg.Addresses, tc.address)
	}
	cfg.ApplicationID = "order-service"
	if cfg.Logger == nil {
		cfg.Logger = slog.New(slog.DiscardHandler)
	}
	if cfg.ConnectTimeout == 0 {
		cfg.ConnectTimeout = eventTimeout // a second attempt to connect would add a registration
	}
	c, err := client.Open(t.Context(), client.Through(cfg, dial))
	require.NoError(t, err)
	t.Cleanup(func() {
		ctx, cancel := context.WithTimeout(context.Background(), eventTimeout)
		defer cancel()
		assert.NoError(t, c.Close(ctx))
	})
	return c
}
