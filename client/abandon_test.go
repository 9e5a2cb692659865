package client_test

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/client"
	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/rpc"
	"github.com/qiao-tx/qiao/tm"
)

func TestACancelledBeginBlamesNobodyAndLeavesNothing(t *testing.T) {
	tc := startTC(t)
	c := open(t, client.Config{}, tc)
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	tc.on(func(r rpc.Request) (answer, bool) {
		_, begins := r.Message.(*protocol.GlobalBegin)
		if begins {
			cancel()
		}
		return answer{}, begins
	})
	_, err := c.TM().Begin(ctx, tm.Options{})
	require.ErrorIs(t, err, context.Canceled)
	assert.ErrorIs(t, err, tm.ErrUnavailable, "programs may rely on that")
	require.NotContains(t, err.Error(), tm.ErrUnavailable.Error())

	begin := requests[*protocol.GlobalBegin](tc)[0]
	late := tc.succeed(begin).message.(*protocol.GlobalBeginResult)
	require.NoError(t, tc.connection().Reply(begin, late, nil))
	require.Eventually(t, func() bool { return len(requests[*protocol.GlobalRollback](tc)) > 0 }, eventTimeout, time.Millisecond)
	assert.Equal(t, late.XID, requests[*protocol.GlobalRollback](tc)[0].Message.(*protocol.GlobalRollback).XID)
}
