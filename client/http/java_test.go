package http_test

import (
	"net"
	nethttp "net/http"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/rpc"
	"github.com/qiao-tx/qiao/protocol/xid"
)

// javaService behaves like a service with Seata's client: it registers branches without marks, and gives no receipts.
type javaService struct {
	t    *testing.T
	conn *rpc.Conn
}

const javaResource = "java-action"

func connectJava(t *testing.T, coordinator string) javaService {
	socket, err := net.Dial("tcp", coordinator)
	require.NoError(t, err)
	conn := rpc.New(socket, rpc.Options{Handler: finishBranch})
	t.Cleanup(func() { conn.Close(nil) })
	who := protocol.Identity{Version: "2.5.0", ApplicationID: "java", Group: "default_tx_group"}
	_, err = conn.Call(t.Context(), &protocol.RegisterRM{Identity: who, ResourceIDs: javaResource}, nil)
	require.NoError(t, err)
	return javaService{t, conn}
}

func finishBranch(conn *rpc.Conn, r rpc.Request) {
	outcome := func(o protocol.BranchOrder, status protocol.BranchStatus) protocol.BranchOutcome {
		return protocol.BranchOutcome{TxResult: protocol.OK(), XID: o.XID, BranchID: o.BranchID, Status: status}
	}
	switch m := r.Message.(type) {
	case *protocol.BranchCommit:
		_ = conn.Reply(r, &protocol.BranchCommitResult{BranchOutcome: outcome(m.BranchOrder, protocol.BranchPhaseTwoCommitted)}, nil)
	case *protocol.BranchRollback:
		_ = conn.Reply(r, &protocol.BranchRollbackResult{BranchOutcome: outcome(m.BranchOrder, protocol.BranchPhaseTwoRollbacked)}, nil)
	}
}

// writing returns a handler that registers a branch.
func (j javaService) writing() nethttp.HandlerFunc {
	return func(_ nethttp.ResponseWriter, r *nethttp.Request) {
		_, err := j.conn.Call(r.Context(), &protocol.BranchRegister{XID: r.Header.Get(xid.Key), Type: protocol.TypeTCC, ResourceID: javaResource}, nil)
		assert.NoError(j.t, err)
	}
}
