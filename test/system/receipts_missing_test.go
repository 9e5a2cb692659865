//go:build unix

package system

import (
	"context"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/client"
	"github.com/qiao-tx/qiao/client/carry"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
	"github.com/qiao-tx/qiao/tm"
)

func TestAJavaClientAtAnotherNodeExplainsAMissingReceipt(t *testing.T) {
	t.Parallel()
	testenv.Integration(t)
	_, followers := testenv.QiaoCluster(t).Leader()
	c, err := client.Open(t.Context(), client.Config{Addresses: []string{followers[0].Address()}, ApplicationID: "order", TMTimeout: patience})
	require.NoError(t, err)
	t.Cleanup(func() { assert.NoError(t, c.Close(context.Background())) })
	callWithoutReceipt := func() error {
		return c.TM().Run(t.Context(), tm.Options{}, func(ctx context.Context) error {
			_, call := carry.Send(ctx, "stock/search", nil)
			return call.Done(nil)
		})
	}

	require.ErrorIs(t, callWithoutReceipt(), carry.ErrNoReceipt)
	require.True(t, dialSeata(t, followers[1].Address(), "stock").registerRM(nil))
	require.Eventually(t, func() bool { return callWithoutReceipt() == nil }, patience, poll)
}
