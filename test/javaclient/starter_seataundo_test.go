//go:build linux

package javaclient

import (
	"net"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/internal/testing/testenv"
	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/ext"
	"github.com/qiao-tx/qiao/protocol/rpc"
	"github.com/qiao-tx/qiao/protocol/xid"
)

// extendedClient is a raw client that follows protocol/EXTENSIONS.md, and acknowledges every rollback request.
type extendedClient struct {
	t      *testing.T
	conn   *rpc.Conn
	undone chan int64
}

func dialExtended(t *testing.T, address string, can ext.Capabilities) *extendedClient {
	nc, err := net.Dial("tcp", address)
	require.NoError(t, err)
	c := &extendedClient{t: t, undone: make(chan int64, 16)}
	c.conn = rpc.New(nc, rpc.Options{Handler: c.undo})
	t.Cleanup(func() { c.conn.Close(nil); c.conn.Wait() })
	who := protocol.Identity{Version: protocol.SeataVersion, ApplicationID: "stock", Group: "default"}
	c.ask(&protocol.RegisterTM{Identity: who}, ext.Hello{Capabilities: can}.Head())
	hello := ext.Hello{Capabilities: can}
	if can.GoSDK() {
		hello.Preset = ext.AllSafeguards
	}
	welcome := ext.ParseWelcome(c.ask(&protocol.RegisterRM{Identity: who, ResourceIDs: "db"}, hello.Head()).Head)
	assert.Equal(t, can.Has(ext.SeataUndo), welcome.Capabilities.Has(ext.SeataUndo|ext.CanReserve))
	return c
}

func (c *extendedClient) undo(conn *rpc.Conn, r rpc.Request) {
	if m, ok := r.Message.(*protocol.BranchRollback); ok {
		c.undone <- m.BranchID
		done := protocol.BranchOutcome{TxResult: protocol.OK(), XID: m.XID, BranchID: m.BranchID, Status: protocol.BranchPhaseTwoRollbacked}
		_ = conn.Reply(r, &protocol.BranchRollbackResult{BranchOutcome: done}, nil) // if this fails, the test notices the missing rollback
	}
}

func (c *extendedClient) ask(m protocol.Message, head map[string]string) rpc.Response {
	c.t.Helper()
	answer, err := c.conn.Call(c.t.Context(), m, head)
	require.NoError(c.t, err)
	return answer
}

func (c *extendedClient) begin() string {
	return c.ask(&protocol.GlobalBegin{TimeoutMillis: 600_000}, nil).Message.(*protocol.GlobalBeginResult).XID
}

func (c *extendedClient) register(x string, kind protocol.BranchType, key string) (branch int64, confirmed string) {
	m := &protocol.BranchRegister{XID: x, Type: kind, ResourceID: "db", LockKey: "t:" + key, ApplicationData: `{"autoCommit":false}`}
	answer := c.ask(m, ext.Register{RequestKey: key}.Head())
	return answer.Message.(*protocol.BranchRegisterResult).BranchID, ext.ParseRegister(answer.Head).RequestKey
}

func (c *extendedClient) fail(x string, kind protocol.BranchType, branch int64) {
	c.ask(&protocol.BranchReport{XID: x, BranchID: branch, Type: kind, ResourceID: "db", Status: protocol.BranchPhaseOneFailed}, nil)
}

func (c *extendedClient) rollback(x string) protocol.GlobalStatus {
	return c.ask(&protocol.GlobalRollback{Global: protocol.Global{XID: x}}, nil).Message.(*protocol.GlobalRollbackResult).Status
}

func (c *extendedClient) commit(x string, more ext.Commit) (protocol.GlobalStatus, ext.Verdict) {
	head := c.ask(&protocol.GlobalCommit{Global: protocol.Global{XID: x}}, more.Head()).Head
	outcome, _ := ext.ParseOutcome(head)
	return outcome.Status, ext.ParseVerdict(head)
}

func TestAClientWithExtensionsIsNotTakenForGo(t *testing.T) {
	hellos := map[string]ext.Capabilities{"as the starter": ext.Listed | ext.SeataUndo, "with qiao": ext.Extended | ext.Listed | ext.SeataUndo}
	for name, can := range hellos {
		t.Run(name, func(t *testing.T) { testNotGo(t, testenv.Qiao(t).Address(), can) })
	}
	t.Run("through a follower", func(t *testing.T) {
		testenv.Integration(t)
		_, followers := testenv.QiaoCluster(t).Leader()
		testNotGo(t, followers[0].Address(), hellos["with qiao"])
	})
}

func testNotGo(t *testing.T, address string, can ext.Capabilities) {
	java := dialExtended(t, address, can)

	x := java.begin()
	branch, confirmed := java.register(x, protocol.TypeAT, "k1")
	assert.Equal(t, "k1", confirmed)
	again, _ := java.register(x, protocol.TypeAT, "k1")
	assert.Equal(t, branch, again, "the key is an idempotency key")
	java.fail(x, protocol.TypeAT, branch)
	java.rollback(x)
	require.Len(t, java.undone, 1, "it gets its branch back, even one that it has reported as failed")
	assert.Equal(t, branch, <-java.undone)

	x = java.begin()
	branch, _ = java.register(x, protocol.TypeXA, "k2")
	java.fail(x, protocol.TypeXA, branch)
	status, _ := java.commit(x, ext.Commit{Receipt: &ext.Receipt{Transaction: xid.ID(x)}, RollbackOnXAFailure: true})
	assert.Equal(t, protocol.StatusRollbacked, status, "its application may not know of a failed XA branch")

	x = java.begin()
	branch, _ = java.register(x, protocol.TypeAT, "k3"+ext.Mark{Scope: 7, Path: "1."}.String())
	_, verdict := java.commit(x, ext.Commit{Receipt: &ext.Receipt{Transaction: xid.ID(x)}, Checked: true})
	require.Equal(t, ext.HazardOrphan, verdict.Kind, "its marks are compared")
	assert.Equal(t, branch, <-java.undone)

	gone := dialExtended(t, address, ext.Extended|ext.Listed)
	x = gone.begin()
	gone.register(x, protocol.TypeAT, "k4")
	gone.conn.Close(nil)
	assert.NotEqual(t, protocol.StatusRollbacked, java.rollback(x))
	assert.Empty(t, java.undone, "it is not given a record of Go")
}
