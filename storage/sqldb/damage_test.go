package sqldb

import (
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/storage"
)

// If a transaction's rows have been edited into an invalid state, that transaction keeps its locks and waits until the
// rows are corrected. Its error names the column to correct. Other transactions are not affected.
func TestADamagedTransactionWaits(t *testing.T) {
	type edit struct{ column, damage, mend string }
	edits := []edit{
		{"branch_type in branch_table", "UPDATE branch_table SET branch_type='AT2' WHERE branch_id=101", "UPDATE branch_table SET branch_type='AT' WHERE branch_id=101"},
		{"revision in qiao_global", "UPDATE qiao_global SET revision=-1 WHERE transaction_id=100", "UPDATE qiao_global SET revision=1 WHERE transaction_id=100"},
		{"transaction_id in global_table", "UPDATE global_table SET transaction_id=7 WHERE transaction_id=100", "UPDATE global_table SET transaction_id=100 WHERE transaction_id=7"},
		{"lock_key in qiao_branch", "UPDATE qiao_branch SET lock_key='nonsense' WHERE branch_id=101", "UPDATE qiao_branch SET lock_key='t:1' WHERE branch_id=101"},
		// The old timestamp makes the row look as if a Java coordinator had abandoned it.
		{"status in global_table", "UPDATE global_table SET status=99, gmt_modified='2001-01-01 00:00:00' WHERE transaction_id=100", "UPDATE global_table SET status=1 WHERE transaction_id=100"},
	}
	// In MySQL, this value does not fit into the column.
	wide := edit{"status in branch_table", "UPDATE branch_table SET status=300 WHERE branch_id=101", "UPDATE branch_table SET status=1 WHERE branch_id=101"}
	onEach(t, func(t *testing.T, cfg Config) {
		edits := edits
		if cfg.Type == "postgresql" {
			edits = append(slices.Clone(edits), wide)
		}
		before := open(t, cfg)
		damaged := begin(t, before, 100, "t:1")
		fine := begin(t, before, 200, "t:2")
		require.NoError(t, before.Close())
		cfg.watchInterval = 10 * time.Millisecond
		s := open(t, cfg)
		write := func(statement string) {
			_, err := s.db.ExecContext(t.Context(), statement)
			require.NoError(t, err)
		}
		dueNow := func() []string { return due(t, s, time.Now()) }
		for _, edit := range edits {
			write(edit.damage)
			_, err := s.Load(t.Context(), damaged.XID)
			require.ErrorIs(t, err, storage.ErrDamaged)
			require.ErrorContains(t, err, damaged.XID)
			require.ErrorContains(t, err, edit.column)
			var all []storage.State
			require.ErrorIs(t, s.Scan(t.Context(), 0, func(state storage.State) bool {
				all = append(all, state)
				return true
			}), storage.ErrDamaged)
			require.Equal(t, []storage.State{fine}, all, edit.column)
			require.Equal(t, []string{fine.XID}, dueNow(), edit.column)
			var held *storage.LockHeld
			require.ErrorAs(t, s.Apply(t.Context(), lockingBatch(300, "t:1")), &held)
			require.Equal(t, damaged.XID, held.Holder.XID)
			outcomes := writeAsGroup(s, &storage.Batch{XID: damaged.XID, Revision: 1, UnlockAll: true},
				&storage.Batch{XID: fine.XID, Revision: fine.Revision, UnlockAll: true})
			require.ErrorIs(t, outcomes[0], storage.ErrDamaged)
			require.NoError(t, outcomes[1])
			fine = load(t, s, fine.XID)
			require.EqualValues(t, 1, s.Stats().Damaged)

			write(edit.mend)
			require.Eventually(t, func() bool { return slices.Contains(dueNow(), damaged.XID) }, time.Minute, 10*time.Millisecond)
			require.Equal(t, damaged.Branches, load(t, s, damaged.XID).Branches)
			require.Zero(t, s.Stats().Damaged)
		}
	})
}
