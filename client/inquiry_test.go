package client_test

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/client"
	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/ext"
	"github.com/qiao-tx/qiao/rm"
)

func TestAnInquiryFindsRunningAndQueuedRequests(t *testing.T) {
	tc := startTC(t)
	c := open(t, client.Config{OrderConcurrency: 1}, tc)
	release := make(chan struct{})
	answered := make(chan error, 2)
	require.NoError(t, c.RM().RegisterResource(t.Context(), &resource{id: "db", finish: func(context.Context, rm.Branch) error {
		<-release
		return nil
	}}))
	xids := []string{"running", "queued", "other"}
	busy := func() (found []string) {
		for _, x := range xids {
			answer, err := tc.connection().Call(t.Context(), ext.Inquiry{XID: x, Resource: "db"}.Message(1), nil)
			require.NoError(t, err)
			report, ok := ext.ParseReport(answer.Message)
			require.True(t, ok)
			if report.Busy {
				found = append(found, x)
			}
		}
		return found
	}
	for _, x := range xids[:2] {
		tc.connection().Go(&protocol.BranchCommit{BranchOrder: protocol.BranchOrder{XID: x, ResourceID: "db"}}, time.Hour,
			func(_ protocol.Message, err error) { answered <- err })
	}
	found := busy()
	close(release)
	require.Equal(t, xids[:2], found)
	require.NoError(t, <-answered)
	require.NoError(t, <-answered)
	require.Empty(t, busy())
}
