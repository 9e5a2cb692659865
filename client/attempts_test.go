package client_test

import (
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/client"
	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/rpc"
	"github.com/qiao-tx/qiao/rm"
)

func TestALateAnswerNeverReachesAnotherRequest(t *testing.T) {
	tc := startTC(t)
	c := open(t, client.Config{RMTimeout: 3 * time.Second}, tc)
	register := func(key string) int64 {
		id, err := c.RM().RegisterBranch(t.Context(), rm.Registration{XID: tc.address + ":1", Type: protocol.TypeTCC, ResourceID: "stock", RequestKey: key})
		require.NoError(t, err)
		return id
	}
	branch := func(id int64) protocol.Message {
		return &protocol.BranchRegisterResult{TxResult: protocol.OK(), BranchID: id}
	}
	var attempts atomic.Int32
	tc.on(func(r rpc.Request) (answer, bool) {
		if _, ok := r.Message.(*protocol.BranchRegister); !ok {
			return answer{}, false
		}
		switch attempts.Add(1) {
		case 1:
			return answer{}, true
		case 2:
			return answer{message: branch(1)}, true
		}
		_ = tc.connection().Reply(requests[*protocol.BranchRegister](tc)[0], branch(1), nil) // this late response arrives first
		return answer{message: branch(2)}, true
	})
	require.EqualValues(t, 1, register("first"))
	require.EqualValues(t, 2, register("second"))
}
