package coordinator

import (
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/ext"
)

// advise begins a transaction and reserves the row t:1, waiting for up to a second. The request suggests the given
// counters, as any client may.
func (b *bench) advise(counters string) (string, *answer) {
	x := b.begin(time.Hour)
	return x, b.askWith(ours, &protocol.GlobalLockQuery{XID: x, ResourceID: "db", LockKey: "t:1"},
		map[string]string{protocol.HeadReserve: "h" + x, protocol.HeadWait: "1000", protocol.HeadCounters: counters})
}

func TestAGrantSaysWhetherItHasWaited(t *testing.T) {
	withSharing(t, func(t *testing.T, b *bench) {
		x, first := b.advise("t.other")
		require.True(t, first.granted())
		assert.Empty(t, first.head())
		assert.Empty(t, b.c.Trouble().HotRows)

		_, second := b.advise("t.n")
		b.release(x, protocol.ReleaseHolder)
		require.True(t, second.granted())
		assert.True(t, ext.ParseTurn(second.head()).Waited)
		assert.Equal(t, "t.n", b.c.Trouble().HotRows[0].Counters)
	})
}

func TestAHotRowHasTheAdviceOfMostWaiters(t *testing.T) {
	withSharing(t, func(t *testing.T, b *bench) {
		b.register(b.begin(time.Hour), protocol.TypeAT, "db", "t:1")
		after := func(advice ...string) string {
			for _, counters := range advice {
				b.advise(counters)
				elapse(2 * time.Second)
			}
			row := b.c.Trouble().HotRows[0]
			assert.Equal(t, row.Counters != "", row.CounterCondition != "")
			return row.Counters
		}
		assert.Empty(t, after(strings.Repeat("n", 257)))
		assert.Equal(t, "t.n", after("t.n up", "t.n", "t.n", "t.n", "", "t.n up"))

		elapse(2 * hotPeriodMillis * time.Millisecond)
		b.store.shares = false
		assert.Empty(t, after("t.n"), "the earlier advice has expired, and this store cannot share locks")
	})
}
