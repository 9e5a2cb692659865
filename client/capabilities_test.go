package client_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/client"
	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/ext"
	"github.com/qiao-tx/qiao/protocol/rpc"
	"github.com/qiao-tx/qiao/rm"
)

func TestANodeIsAskedOnlyForWhatItLists(t *testing.T) {
	tc := startTC(t)
	tc.on(func(r rpc.Request) (answer, bool) {
		_, is := r.Message.(*protocol.RegisterTM)
		return answer{message: &protocol.RegisterTMResult{Identified: true}, head: ext.Head{"qiao": "1", "qiao-capabilities": "future,reserve"}}, is
	})
	c := open(t, client.Config{}, tc).RM()
	require.Equal(t, ext.Client|ext.CanKeepAlive, ext.ParseHello(requests[*protocol.RegisterRM](tc)[0].Head).Capabilities)
	require.False(t, c.(rm.LockSharer).SharesLocks(t.Context()))
	require.ErrorIs(t, c.(rm.TableChecker).CheckTables(t.Context(), "h:1:2", "db", nil), rm.ErrNoTableLocks)
	require.Empty(t, requests[*protocol.GlobalLockQuery](tc))
	require.NoError(t, c.(rm.LockReserver).ReserveLocks(t.Context(), reservation))
}

func TestARefusalKeepsItsCode(t *testing.T) {
	tc := startTC(t)
	c := open(t, client.Config{}, tc).RM()
	tc.on(func(rpc.Request) (answer, bool) {
		refusal := &protocol.BranchRegisterResult{TxResult: protocol.Failure(protocol.ExceptionBranchRegisterFailed, "in other words")}
		return answer{message: refusal, head: ext.Head{"qiao-code": "max-branches"}}, true
	})
	_, err := c.RegisterBranch(t.Context(), rm.Registration{XID: "h:1:2", Type: protocol.TypeSaga, ResourceID: "step"})
	require.ErrorIs(t, err, rm.ErrRefused)
	require.Equal(t, ext.CodeMaxBranches, ext.CodeOf(err))
}
