package coordinator

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/protocol"
)

func TestLocksConflictAcrossAliases(t *testing.T) {
	aliases := map[string][]string{"db": {"DB"}, "DB": {"db"}}
	cfg := Config{Sole: true, Aliases: func(id string) []string { return aliases[id] }}
	inBubbles(t, cfg, func(t *testing.T, b *bench) {
		holder, other := b.begin(time.Minute), b.begin(time.Minute)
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
