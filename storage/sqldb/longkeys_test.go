package sqldb

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/storage"
)

// The keys differ only after the part that fits into Seata's columns.
func TestLongKeysAreLockedInSeatasTables(t *testing.T) {
	onEach(t, func(t *testing.T, cfg Config) {
		useSeataSchema(t, cfg)
		s := open(t, cfg)
		table, prefix := strings.Repeat("t", 40), strings.Repeat("桥", 150)
		row := func(end string) storage.RowKey { return storage.NewRowKey("db", table, prefix+end) }
		first := begin(t, s, 100, table+":"+prefix+"a")
		second := begin(t, s, 200, table+":"+prefix+"b")

		holders := map[storage.RowKey]string{}
		require.NoError(t, s.ScanLocks(t.Context(), func(row storage.RowKey, l storage.Lock) bool { holders[row] = l.XID; return true }))
		require.Equal(t, map[storage.RowKey]string{row("a"): first.XID, row("b"): second.XID}, holders)
		require.NoError(t, s.CheckLocks(t.Context(), second.XID, []storage.RowKey{row("b"), row("c")}))

		takeFirstRow := &storage.Batch{XID: second.XID, Revision: 1, Add: []storage.Branch{
			{ID: 202, Type: protocol.TypeAT, ResourceID: "db", LockKey: table + ":" + prefix + "a", Locked: true},
		}}
		for _, err := range []error{s.CheckLocks(t.Context(), second.XID, []storage.RowKey{row("a")}), s.Apply(t.Context(), takeFirstRow)} {
			var held *storage.LockHeld
			require.ErrorAs(t, err, &held)
			require.Equal(t, row("a"), held.Key)
			require.Equal(t, first.XID, held.Holder.XID)
		}

		end := &storage.Tombstone{Outcome: protocol.StatusCommitted, ExpiresAt: 1 << 50}
		require.NoError(t, s.Apply(t.Context(), &storage.Batch{XID: first.XID, Revision: 1, Remove: []int64{101}, Finish: end}))
		require.NoError(t, s.Apply(t.Context(), takeFirstRow))
		require.Error(t, s.CheckLocks(t.Context(), "", []storage.RowKey{row("a")}))
	})
}
