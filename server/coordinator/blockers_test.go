package coordinator

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/storage"
)

// A transaction that holds a row for a long time stays in the list, among thousands that hold a row only briefly.
func TestWhoIsMetOftenIsRemembered(t *testing.T) {
	b := make(blockers)
	refused := func(x string, now int64) {
		b.recordRefusal(&storage.LockHeld{Key: storage.NewRowKey("db", "t", "1"), Holder: storage.Lock{XID: x}}, now)
	}
	for i := range 10_000 {
		refused(fmt.Sprint("a:1:", i+10), int64(i))
		if i%50 == 0 {
			refused("a:1:1", int64(i))
		}
		require.LessOrEqual(t, len(b), maxBlockers)
	}
	all := b.list(10_000)
	require.Equal(t, "a:1:1", all[0].XID)
	require.Greater(t, all[0].Refused, 50)
	require.Empty(t, b.list(10_000+blockerRetentionMillis))
}

// Refusals of Java clients and of Qiao's clients both count for the transaction that holds the row.
func TestRefusalsAreTrouble(t *testing.T) {
	inBubble(t, Config{}, func(t *testing.T, b *bench) {
		holder := b.begin(time.Minute)
		other := b.begin(time.Minute)
		b.register(holder, protocol.TypeAT, "db", "t:1")
		for _, from := range []Caller{java, ours} {
			code, _ := b.tryRegister(from, other, "db", "t:1", nil)
			require.Equal(t, protocol.ExceptionLockKeyConflict, code)
		}
		blockers := b.c.Trouble().Blockers
		require.Len(t, blockers, 1)
		require.Equal(t, Blocker{XID: holder, Refused: 2, Last: time.Now().UnixMilli(), Row: storage.NewRowKey("db", "t", "1")}, blockers[0])
	})
}
