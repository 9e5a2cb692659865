package client_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/client"
	"github.com/qiao-tx/qiao/client/internal/claim"
	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/rpc"
)

// A coordinator that does not serve claims treats one as a lock query without rows, and would report success to every delivery.
func TestAClaimCountsOnlyIfItIsConfirmed(t *testing.T) {
	tc := startTC(t)
	open(t, client.Config{}, tc)
	tc.on(func(rpc.Request) (answer, bool) {
		return answer{message: &protocol.GlobalLockQueryResult{TxResult: protocol.OK(), Lockable: true}}, true
	})
	_, err := claim.First(t.Context(), claim.Request{XID: "h:1:2", Service: "shop.Stock", ID: "7"})
	require.ErrorContains(t, err, "use a Qiao server")
}
