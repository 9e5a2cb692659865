package coordinator

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/protocol"
)

func (g *gatedStore) SharesLocks() bool { return g.shares }

func withSharing(t *testing.T, test func(t *testing.T, b *bench)) {
	withQueue(t, func(t *testing.T, b *bench) {
		b.store.shares = true
		test(t, b)
	})
}

func (b *bench) reserveShared(x string) *answer {
	return b.askWith(ours, &protocol.GlobalLockQuery{XID: x, ResourceID: "db", LockKey: "t:1"},
		map[string]string{protocol.HeadReserve: "h" + x, protocol.HeadWait: "20000", protocol.HeadShared: "3"})
}

func (b *bench) registerShared(x, rows, prefix string) protocol.ExceptionCode {
	code, _ := b.tryRegister(ours, x, "db", rows,
		map[string]string{protocol.HeadRequest: "h" + x, protocol.HeadWait: "0", protocol.HeadShared: prefix})
	return code
}

// sharer begins a transaction that holds a shared lock on t:1.
func (b *bench) sharer() string {
	x := b.begin(time.Minute)
	require.True(b.t, b.reserveShared(x).granted())
	require.Zero(b.t, b.registerShared(x, "t:1", "3"))
	return x
}

func TestSharersAndWritersTakeTurns(t *testing.T) {
	withSharing(t, func(t *testing.T, b *bench) {
		one, two := b.sharer(), b.sharer()
		writer, writes := b.queueFor("t:1")
		third := b.reserveShared(b.begin(time.Minute))
		fourth := b.reserveShared(b.begin(time.Minute))
		_, last := b.queueFor("t:1")
		require.True(t, b.reserveShared(one).granted(), "the writer waits for this one")
		b.ask(ours, commitOf(one))
		require.Zero(t, writes.times())
		b.ask(ours, commitOf(two))
		require.True(t, writes.granted())
		b.registerReserved(writer, "t:1")
		require.Zero(t, third.times())
		b.ask(ours, commitOf(writer))
		require.True(t, third.granted() && fourth.granted())
		require.Zero(t, last.times())
	})
}

func TestSharersDoNotStarveAPollingWriter(t *testing.T) {
	withSharing(t, func(t *testing.T, b *bench) {
		one, writer := b.sharer(), b.begin(time.Minute)
		poll := func() protocol.ExceptionCode {
			code, _ := b.tryRegister(java, writer, "db", "t:1", nil)
			return code
		}
		require.Equal(t, protocol.ExceptionLockKeyConflict, poll())
		two := b.begin(time.Minute)
		later := b.reserveShared(two)
		for range 10 {
			elapse(100 * time.Millisecond)
			require.NotZero(t, poll())
		}
		b.ask(ours, commitOf(one))
		require.Zero(t, later.times())
		require.Zero(t, poll())
		b.ask(ours, commitOf(writer))
		require.True(t, later.granted())
		b.ask(ours, commitOf(two))

		one = b.sharer()
		require.False(t, b.ask(java, &protocol.GlobalLockQuery{ResourceID: "db", LockKey: "t:1"}).granted())
		later = b.reserveShared(b.begin(time.Minute))
		b.ask(ours, commitOf(one))
		require.Zero(t, later.times())
		elapse(time.Second)
		require.True(t, later.granted(), "the reader has given up")
	})
}

func TestSharersThatBothUpgradeDeadlock(t *testing.T) {
	withSharing(t, func(t *testing.T, b *bench) {
		oldest := b.sharer()
		one := b.sharer()
		two := b.sharer()
		first := b.reserve(one, "t:1", "20000", "")
		second := b.reserve(two, "t:1", "20000", "")
		b.ask(ours, commitOf(oldest))
		require.Contains(t, second.head()[protocol.HeadDeadlock], "deadlock: "+two)
		b.ask(ours, commitOf(two))
		require.True(t, first.granted())
	})
}

func TestLocksAreExclusiveInDoubt(t *testing.T) {
	withSharing(t, func(t *testing.T, b *bench) {
		b.sharer()
		for _, prefix := range []string{"", "-1", "4", "2", "all"} {
			require.NotZero(t, b.registerShared(b.begin(time.Minute), "t:1", prefix), prefix)
		}
		require.NotZero(t, b.registerShared(b.begin(time.Minute), "t:1;t:1", "3"))
		require.Zero(t, b.registerShared(b.begin(time.Minute), "t:1;t:2", "3"))
		require.NotZero(t, b.registerShared(b.begin(time.Minute), "t:2", "3"))
	})
	withQueue(t, func(t *testing.T, b *bench) {
		b.sharer()
		require.NotZero(t, b.registerShared(b.begin(time.Minute), "t:1", "3"), "the store cannot share")
	})
}
