package coordinator

import (
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/protocol"
)

func (g *gatedStore) GroupsLocks() bool { return g.groups }

func (b *bench) reserveInGroup(x, groups string) *answer {
	return b.askWith(ours, &protocol.GlobalLockQuery{XID: x, ResourceID: "db", LockKey: "t:1"},
		map[string]string{protocol.HeadReserve: "h" + x, protocol.HeadWait: "20000", protocol.HeadLockGroups: groups})
}

func (b *bench) registerInGroup(x, rows, groups string) protocol.ExceptionCode {
	code, _ := b.tryRegister(ours, x, "db", rows,
		map[string]string{protocol.HeadRequest: "h" + x, protocol.HeadWait: "0", protocol.HeadLockGroups: groups})
	return code
}

func TestLockGroupsTakeTurns(t *testing.T) {
	withSharing(t, func(t *testing.T, b *bench) {
		b.store.groups = true
		debitor := b.sharer()
		one := b.begin(time.Minute)
		two := b.begin(time.Minute)
		first := b.reserveInGroup(one, "3:a")
		second := b.reserveInGroup(two, "3:a")
		third := b.reserveShared(b.begin(time.Minute))
		fourth := b.reserveShared(b.begin(time.Minute))
		last := b.reserveInGroup(b.begin(time.Minute), "3:b")
		require.Zero(t, first.times()+third.times())
		b.ask(ours, commitOf(debitor))
		require.True(t, first.granted() && second.granted())
		require.Zero(t, b.registerInGroup(one, "t:1", "3:a"))
		require.Zero(t, b.registerInGroup(two, "t:1", "3:a"))
		b.ask(ours, commitOf(one))
		require.Zero(t, third.times())
		b.ask(ours, commitOf(two))
		require.True(t, third.granted() && fourth.granted())
		require.Zero(t, last.times())
	})
}

func TestLockGroupsAreExclusiveInDoubt(t *testing.T) {
	withSharing(t, func(t *testing.T, b *bench) {
		register := func(rows, groups string) protocol.ExceptionCode {
			return b.registerInGroup(b.begin(time.Minute), rows, groups)
		}
		require.Zero(t, register("t:2", "3:a"))
		b.store.groups = true
		require.NotZero(t, register("t:2", "3:a"), "it was locked without its group")
		require.NotZero(t, b.registerShared(b.begin(time.Minute), "t:2", "3"))

		require.Zero(t, register("t:1", "3:a"))
		for _, groups := range []string{"3:b", "3:", "3", ":a", "-3:a", "2:a", "4:a", "3:a,3:a", ",3:a", "3:a," + strings.Repeat("x", maxLockGroups)} {
			require.NotZero(t, register("t:1", groups), groups)
		}
		require.NotZero(t, register("t:1;t:1", "3:a"))
		require.NotZero(t, register("t:1;t:1", "3:b,7:a"))
		require.Zero(t, register("u:1;t:1", "3:b,7:a"))
	})
}
