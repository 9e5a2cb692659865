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

// welcomingTC starts a node that answers the registration of a transaction manager with head.
func welcomingTC(t *testing.T, head ext.Head) *fakeTC {
	tc := startTC(t)
	tc.on(func(r rpc.Request) (answer, bool) {
		_, is := r.Message.(*protocol.RegisterTM)
		return answer{message: &protocol.RegisterTMResult{Identified: true}, head: head}, is
	})
	return tc
}

// The lists of capabilities that real nodes send.
const (
	listOfRelease060      = "reserve,tables,sharing,claim,hazards,warnings,long-timeouts,revocations,seata-undo,reads,unverified-calls,identify,hidden-errors"
	listOfPreviousRelease = listOfRelease060 + ",write-warnings"
)

func TestANodeThatIsTooOldIsRefused(t *testing.T) {
	for name, head := range map[string]ext.Head{
		"without a list": {"qiao": "1", "qiao-reserve": "1"},
		"release 0.6.0":  {"qiao": "1", "qiao-reserve": "1", "qiao-capabilities": listOfRelease060},
	} {
		t.Run(name, func(t *testing.T) {
			tc := welcomingTC(t, head)
			_, err := client.Open(t.Context(), client.Through(client.Config{ApplicationID: "shop", Addresses: []string{tc.address}}, dial))
			require.ErrorIs(t, err, ext.ErrOldNode)
			require.ErrorContains(t, err, tc.address)
			require.ErrorContains(t, err, "upgrade every node of the coordinator")
			require.NotContains(t, err.Error(), "start `qiao server`")
			require.Empty(t, requests[*protocol.RegisterRM](tc))
		})
	}
}

func TestThePreviousAndLaterReleasesAreAccepted(t *testing.T) {
	for _, list := range []string{listOfPreviousRelease, "future," + listOfPreviousRelease} {
		tc := welcomingTC(t, ext.Head{"qiao": "1", "qiao-reserve": "1", "qiao-capabilities": list})
		c := open(t, client.Config{}, tc).RM()
		require.NoError(t, c.(rm.LockReserver).ReserveLocks(t.Context(), reservation))
	}
}

func TestSeatasCoordinatorIsAskedForNoExtension(t *testing.T) {
	tc := startJavaTC(t)
	c := open(t, client.Config{}, tc).RM()
	require.False(t, c.(rm.LockSharer).SharesLocks(t.Context()))
	require.ErrorIs(t, c.(rm.TableChecker).CheckTables(t.Context(), "h:1:2", "db", nil), rm.ErrNoTableLocks)
	require.Empty(t, requests[*protocol.GlobalLockQuery](tc))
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
