package replica

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/storage/quorum"
)

// The inbox refuses to queue a Batch for which no client waits in two cases. Such Batches must not pile up while the
// disk is stalled, and must not be lost because the leadership has just been transferred.
func TestWhatIsNotQueued(t *testing.T) {
	b := newInbox()
	leads := open(t, smallConfig(inMemoryDir(t))).Leads()
	require.False(t, b.queue(&Request{leadership: newLeadership(nil, &quorum.Leadership{})}), "that lead is over")
	for range maxQueued {
		require.True(t, b.queue(&Request{leadership: leads}))
	}
	require.False(t, b.queue(&Request{leadership: leads}))
	require.True(t, b.submit(&Request{leadership: leads}), "who waits may ask")
}
