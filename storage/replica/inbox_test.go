package replica

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/storage/quorum"
)

// Begins that nobody waits for must not pile up while the disk stands still, nor get lost when the lead was given away a moment ago.
func TestWhatIsNotQueued(t *testing.T) {
	b := newInbox()
	leads := open(t, small(inMemory(t))).Leads()
	require.False(t, b.queue(&Request{leads: newLeadership(nil, &quorum.Leadership{})}), "that lead is over")
	for range maxQueued {
		require.True(t, b.queue(&Request{leads: leads}))
	}
	require.False(t, b.queue(&Request{leads: leads}))
	require.True(t, b.submit(&Request{leads: leads}), "who waits may ask")
}
