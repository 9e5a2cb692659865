package coordinator

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/ext"
	"github.com/qiao-tx/qiao/storage/memory"
)

func TestACallKeyGoesToOneTransactionOfAnApplication(t *testing.T) {
	store := &orderedTestStore{Store: memory.New()}
	b := newOrderedBench(t, store)
	begin := func(from Caller, attempt int64) (string, ext.Begun) {
		a := b.post(b.c, from, &protocol.GlobalBegin{TimeoutMillis: 60_000}, ext.Begin{CallKey: "call/0", Attempt: attempt}.Head())
		require.Equal(t, store.behind, a.times() == 0, "a key does not make a begin wait for the log")
		store.write(nil)
		return a.message().(*protocol.GlobalBeginResult).XID, ext.ParseBegun(a.head())
	}
	first, begun := begin(ours, 7)
	require.Equal(t, ext.Begun{Attempt: 7}, begun)

	store.behind = true // The log enqueues no begin whose key is in use.
	second, begun := begin(ours, 8)
	require.Empty(t, second)
	require.Equal(t, ext.Begun{Attempt: 7, KeyHolder: first}, begun)

	stranger := ours
	stranger.ApplicationID = "another"
	_, begun = begin(stranger, 9)
	require.Equal(t, ext.Begun{Attempt: 9}, begun)
}
