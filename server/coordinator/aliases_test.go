package coordinator

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/ext"
	"github.com/qiao-tx/qiao/server/lockqueue"
)

func TestLocksConflictAcrossAliases(t *testing.T) {
	aliases := map[string][]string{"db": {"DB"}, "DB": {"db"}}
	cfg := Config{Sole: true, Aliases: func(id string) []string { return aliases[id] }}
	inBubbles(t, cfg, func(t *testing.T, b *bench) {
		holder := b.begin(time.Minute)
		other := b.begin(time.Minute)
		b.register(holder, protocol.TypeAT, "DB", "t:1,2")
		b.register(holder, protocol.TypeAT, "db", "t:2")
		b.register(other, protocol.TypeAT, "db", "t:3")
		query := b.ask(ours, &protocol.GlobalLockQuery{ResourceID: "db", LockKey: "t:1"})
		require.False(t, query.message().(*protocol.GlobalLockQueryResult).Lockable)
		refused := b.ask(ours, &protocol.BranchRegister{XID: other, ResourceID: "db", LockKey: "t:1"})
		require.Equal(t, protocol.ExceptionLockKeyConflict, refused.code())

		_, waiter := b.waitFor("t:1")
		require.Zero(t, waiter.times())
		b.ask(ours, commitOf(holder))
		require.Equal(t, protocol.ResultSuccess, waiter.message().(*protocol.BranchRegisterResult).Code)
	}, map[string]bool{"in memory": true, "distant": false})
}

// withAliases runs a test in which the resource ids "db" and "copy" are aliases of one database.
func withAliases(t *testing.T, test func(t *testing.T, b *bench)) {
	aliases := map[string][]string{"db": {"copy"}, "copy": {"db"}}
	cfg := Config{Sole: true, Aliases: func(id string) []string { return aliases[id] }}
	inBubbles(t, cfg, test, map[string]bool{"in memory": true, "distant": false})
}

func (b *bench) reserveInCopy(x string) *answer {
	return b.askWith(ours, &protocol.GlobalLockQuery{XID: x, ResourceID: "copy", LockKey: "t:1"},
		map[string]string{protocol.HeadReserve: "h" + x, protocol.HeadWait: "20000"})
}

func TestEveryCheckSeesTheLocksOfAnAlias(t *testing.T) {
	withAliases(t, func(t *testing.T, b *bench) {
		holder := b.begin(time.Minute)
		asker := b.begin(time.Minute)
		b.register(holder, protocol.TypeAT, "copy", "t:1")
		require.Equal(t, holder, b.checkDecided(asker, "t:1", ext.CheckDecided{}).Holder)
		tables := ext.CheckTables{Tables: []string{"t"}}
		query := b.askWith(ours, &protocol.GlobalLockQuery{XID: asker, ResourceID: "db", LockKey: tables.LockKey()}, tables.Head())
		require.Equal(t, holder, ext.ParseConflict(query.head()).Holder)
		reserved := b.reserve(asker, "t:1", "20000", "")
		require.Zero(t, reserved.times())
		b.ask(ours, commitOf(holder))
		require.True(t, reserved.granted())
	})
}

func TestAliasesHaveOneQueue(t *testing.T) {
	withAliases(t, func(t *testing.T, b *bench) {
		first, _ := b.queueFor("t:1")
		second := b.begin(time.Minute)
		inCopy := b.reserveInCopy(second)
		_, last := b.queueFor("t:1")
		require.Zero(t, inCopy.times())
		b.registerReserved(first, "t:1")
		b.ask(ours, commitOf(first))
		require.True(t, inCopy.granted())
		require.Zero(t, last.times())
		b.ask(ours, commitOf(second))
		require.True(t, last.granted())
	})
}

func TestDebitsShareARowAcrossAliases(t *testing.T) {
	withAliases(t, func(t *testing.T, b *bench) {
		b.store.shares = true
		code, _ := b.tryRegister(ours, b.begin(time.Minute), "copy", "t:1", map[string]string{protocol.HeadShared: "3"})
		require.Zero(t, code)
		b.sharer()
		require.Zero(t, b.reserveInCopy(b.begin(time.Minute)).times(), "a writer waits")
	})
}

func TestADecisionIsNotAwaitedOfLaterHoldersOfAnAlias(t *testing.T) {
	withAliases(t, func(t *testing.T, b *bench) {
		asker := b.begin(time.Minute)
		cursor := b.checkDecided(asker, "t:1", ext.CheckDecided{}).Cursor
		b.register(b.begin(time.Minute), protocol.TypeAT, "copy", "t:1")
		require.Empty(t, b.checkDecided(asker, "t:1", ext.CheckDecided{Cursor: cursor}).Holder)
	})
}

func TestHoldersOfLookalikeRowsDoNotWaitForEachOther(t *testing.T) {
	withAliases(t, func(t *testing.T, b *bench) {
		aliases := b.c.cfg.Aliases
		b.c.cfg.Aliases = nil // Skip the check of aliases, as if both transactions had registered at the same moment.
		one, two := b.holder("t:1"), b.begin(time.Minute)
		b.register(two, protocol.TypeAT, "copy", "t:1")
		b.c.cfg.Aliases = aliases
		require.True(t, b.reserve(one, "t:1", "20000", "").granted())
		b.registerReserved(one, "t:1")
		b.register(two, protocol.TypeAT, "copy", "t:1")
	})
}

func TestTheRollbackOfALookalikeRowIsAwaited(t *testing.T) {
	withAliases(t, func(t *testing.T, b *bench) {
		meetRollback := func(rows string) *answer {
			holder := b.begin(time.Minute)
			b.register(holder, protocol.TypeAT, "copy", rows)
			b.ask(ours, rollbackOf(holder))
			return b.askWith(ours, &protocol.BranchRegister{XID: b.begin(time.Minute), ResourceID: "db", LockKey: rows, ApplicationData: holding},
				map[string]string{protocol.HeadWait: "20000"})
		}
		waiter := meetRollback("t:1")
		require.Zero(t, waiter.times())
		b.rms.taken()[0].done()
		synctest.Wait()
		require.Zero(t, waiter.code())

		obstacle := meetRollback("t:2")
		elapse(lockqueue.RollbackGrace + time.Second)
		require.Equal(t, protocol.ExceptionLockKeyConflict, obstacle.code(), "it is the same row after all")
	})
}
