//go:build unix

package system

import (
	"crypto/rand"
	"math"
	"net"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/internal/testing/testenv"
	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/ext"
	"github.com/qiao-tx/qiao/protocol/rpc"
	"github.com/qiao-tx/qiao/protocol/xid"
)

func TestReceiptsInACluster(t *testing.T) {
	t.Parallel()
	leader, followers := testenv.QiaoCluster(t).Leader()
	testNodes(t, append(followers, leader)...)
}

func TestReceiptsInSharedStores(t *testing.T) {
	t.Parallel()
	for name, store := range map[string]func(*testing.T) []string{
		"MySQL":      func(t *testing.T) []string { return testenv.StoreFlags(t, testenv.MySQL(t)) },
		"PostgreSQL": func(t *testing.T) []string { return testenv.StoreFlags(t, testenv.PostgreSQL(t)) },
		"Redis":      func(t *testing.T) []string { return testenv.Redis(t).StoreFlags() },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			flags := store(t)
			testNodes(t, testenv.Qiao(t, flags...), testenv.Qiao(t, flags...))
		})
	}
}

func TestMarksSurviveACrash(t *testing.T) {
	t.Parallel()
	node := testenv.Qiao(t)
	p := connect(t, node)
	x := p.begin()
	require.True(t, p.register(x, known, served))
	require.True(t, p.register(x, unknown, served))
	node.Kill()
	node.Restart()
	committed, verdict := connect(t, node).commit(x, 1, true)
	require.False(t, committed)
	require.Equal(t, ext.HazardOrphan, verdict.Kind)
}

const (
	// Receipts list the scope known, but not the scope unknown.
	known, unknown uint64 = math.MaxUint64, 1
	// Phase two finishes on the resource served, and never on the resource unserved.
	served, unserved = "stock", "billing"
)

// testNodes registers branches at the second node, and commits their transactions at the first.
func testNodes(t *testing.T, nodes ...*testenv.Coordinator) {
	a, b := connect(t, nodes[0]), connect(t, nodes[1])
	logs := func() (all string) {
		for _, n := range nodes {
			all += n.Log()
		}
		return all
	}
	begin := func() string {
		x := a.begin()
		require.True(t, b.register(x, known, served))
		return x
	}
	requireReport := func(kind ext.HazardKind, x string) {
		t.Helper()
		require.Regexp(t, string(kind)+".*"+x+"|"+x+".*"+string(kind), logs())
	}

	x := begin()
	committed, verdict := a.commit(x, 1, true)
	require.True(t, committed)
	require.Empty(t, verdict.Mismatch)
	require.NotContains(t, logs(), ext.HazardOrphan)
	require.False(t, b.register(x, unknown, served))
	requireReport(ext.HazardLateWrite, x)

	x = begin()
	require.True(t, b.register(x, unknown, served))
	committed, _ = a.commit(x, 1, false)
	require.True(t, committed, "it is not checked")
	requireReport(ext.HazardOrphan, x)

	x = begin()
	committed, _ = a.commit(x, 2, true)
	require.False(t, committed)
	requireReport(ext.HazardLostBranch, x)

	x = begin()
	require.True(t, b.register(x, unknown, unserved))
	committed, verdict = a.commit(x, 1, true)
	require.False(t, committed)
	require.Regexp(t, `AT branch \d+ of shop:.* on billing`, verdict.Mismatch)
	_, repeated := b.commit(x, 1, true)
	require.Equal(t, verdict, repeated)

	for range 20 {
		x := begin()
		registered := false
		var race sync.WaitGroup
		race.Go(func() { registered = b.register(x, unknown, served) })
		race.Go(func() { committed, _ = a.commit(x, 1, true) })
		race.Wait()
		require.NotEqual(t, registered, committed, "exactly one of them must succeed")
	}
}

// peer is a raw client that builds its own scope marks and receipts.
type peer struct {
	t    *testing.T
	conn *rpc.Conn
}

func connect(t *testing.T, node *testenv.Coordinator) peer {
	nc, err := net.Dial("tcp", node.Address())
	require.NoError(t, err)
	p := peer{t, rpc.New(nc, rpc.Options{Handler: phaseTwo})}
	t.Cleanup(func() { p.conn.Close(nil) })
	identity := protocol.Identity{Version: protocol.SeataVersion, ApplicationID: "shop", Group: "default"}
	hello := ext.Hello{Capabilities: ext.Extended | ext.Listed, Preset: ext.AllSafeguards}.Head()
	p.call(&protocol.RegisterTM{Identity: identity}, hello)
	p.call(&protocol.RegisterRM{Identity: identity, ResourceIDs: served + "," + unserved}, hello)
	return p
}

func phaseTwo(conn *rpc.Conn, r rpc.Request) {
	outcome := func(o protocol.BranchOrder, status protocol.BranchStatus) protocol.BranchOutcome {
		if o.ResourceID == unserved {
			status = protocol.BranchPhaseTwoRollbackFailedRetryable
		}
		return protocol.BranchOutcome{TxResult: protocol.OK(), XID: o.XID, BranchID: o.BranchID, Status: status}
	}
	switch m := r.Message.(type) { // a reply fails only when the test has ended
	case *protocol.BranchCommit:
		_ = conn.Reply(r, &protocol.BranchCommitResult{BranchOutcome: outcome(m.BranchOrder, protocol.BranchPhaseTwoCommitted)}, nil)
	case *protocol.BranchRollback:
		_ = conn.Reply(r, &protocol.BranchRollbackResult{BranchOutcome: outcome(m.BranchOrder, protocol.BranchPhaseTwoRollbacked)}, nil)
	}
}

func (p peer) call(m protocol.Message, head ext.Head) rpc.Response {
	r, err := p.conn.Call(p.t.Context(), m, head)
	require.NoError(p.t, err)
	return r
}

func (p peer) begin() string {
	r := p.call(&protocol.GlobalBegin{Name: "order", TimeoutMillis: int32(time.Hour.Milliseconds())}, ext.Begin{Checked: true}.Head())
	require.True(p.t, ext.ParseVerdict(r.Head).Compared, "%+v", r.Message)
	return r.Message.(*protocol.GlobalBeginResult).XID
}

// register registers a branch, and reports whether that succeeded. Its request key is as long as the SDK's longest.
func (p peer) register(x string, scope uint64, resource string) bool {
	key := rand.Text() + ext.Mark{Scope: scope, Path: strings.Repeat("1.", ext.MaxPath/2)}.String()
	r := p.call(&protocol.BranchRegister{XID: x, Type: protocol.TypeAT, ResourceID: resource, LockKey: "t:" + rand.Text()}, ext.Register{RequestKey: key}.Head())
	return r.Message.(*protocol.BranchRegisterResult).Code == protocol.ResultSuccess
}

// commit requests a commit, with a receipt that lists the given number of branches for the scope known.
func (p peer) commit(x string, branches uint64, checked bool) (committed bool, v ext.Verdict) {
	_, id, _ := xid.Parse(x)
	receipt := &ext.Receipt{Transaction: id, Scopes: []ext.Work{{Scope: known, Branches: branches}}}
	r := p.call(&protocol.GlobalCommit{Global: protocol.Global{XID: x}}, ext.Commit{Receipt: receipt, Checked: checked}.Head())
	v = ext.ParseVerdict(r.Head)
	require.True(p.t, v.Compared, "%+v", r.Message)
	return r.Message.(*protocol.GlobalCommitResult).Status == protocol.StatusCommitted, v
}
