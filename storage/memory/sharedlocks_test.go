package memory

import (
	"bytes"
	"context"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/storage"
)

type heldLock struct {
	xid    string
	row    storage.RowKey
	shared bool
	group  string
}

func locksOf(x string, branches []storage.Branch) (all []heldLock) {
	for _, b := range branches {
		_ = storage.EachRowAt(b.LockKey, func(name, pk string, offset int) error {
			if group, shared := b.SharedAt(offset); b.Locked {
				all = append(all, heldLock{x, storage.NewRowKey(b.ResourceID, name, pk), shared, group})
			}
			return nil
		})
	}
	return all
}

func (c heldLock) conflicts(other heldLock) bool {
	return c.row == other.row && c.xid != other.xid && !(c.shared && other.shared && c.group == other.group)
}

// ungrouped returns the locks without their groups, because a branch that holds a row in several groups is listed only
// once.
func ungrouped(locks []heldLock) (all []heldLock) {
	for _, l := range locks {
		all = append(all, heldLock{l.xid, l.row, l.shared, ""})
	}
	return all
}

// The lock table always agrees with the stored branches, also after a snapshot is restored.
func TestSharedLocksFollowTheBranches(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		ctx := context.Background()
		s := New()
		var held []heldLock
		for id := range int64(4) {
			require.NoError(t, s.Apply(ctx, begin(id+1, 0, 0)))
		}
		for branch := range int64(40) {
			s.locks.bulkFrom = 5
			state, err := s.Load(ctx, testXID(rapid.Int64Range(1, 4).Draw(t, "id")))
			require.NoError(t, err)
			key := rapid.SampledFrom([]string{"t:1", "t:2", "t:1,2", "t:1,1", "t:2;u:1"}).Draw(t, "rows")
			b := register(state.Global.ID, state.Revision, 100-branch, key)
			b.Add[0].Shared = rapid.SampledFrom([]int{len(key), 3, 0}).Draw(t, "shared")
			b.Add[0].Groups = rapid.SampledFrom([]protocol.LockGroups{"", "", "7:a", "7:a", "3:a", "3:a,7:b"}).Draw(t, "groups")
			if len(state.Branches) > 0 && rapid.Bool().Draw(t, "removes") {
				b.Add, b.Remove = nil, []int64{rapid.SampledFrom(state.Branches).Draw(t, "branch").ID}
			}
			refused := false
			for _, c := range locksOf(b.XID, b.Add) {
				refused = refused || slices.ContainsFunc(held, c.conflicts)
				c.shared = false
				require.Equal(t, slices.ContainsFunc(held, c.conflicts), s.CheckLocks(ctx, c.xid, []storage.RowKey{c.row}) != nil)
			}
			require.Equal(t, refused, s.Apply(ctx, b) != nil)
			if branch == 20 {
				require.NoError(t, s.Restore(bytes.NewReader(snapshotOf(t, s))))
			}
			held = nil
			require.NoError(t, s.Scan(ctx, 0, func(state storage.State) bool {
				held = append(held, locksOf(state.XID, state.Branches)...)
				return true
			}))
			var listed []heldLock
			require.NoError(t, s.ScanLocks(ctx, func(row storage.RowKey, l storage.Lock) bool {
				listed = append(listed, heldLock{l.XID, row, l.Shared, l.Group})
				return true
			}))
			require.Subset(t, ungrouped(held), ungrouped(listed))
			require.Subset(t, ungrouped(listed), ungrouped(held))
			require.EqualValues(t, len(listed), s.Stats().Locks)
			require.Equal(t, len(held) == 0, len(s.locks.tables) == 0)
		}
	})
}

// A query ignores a shared lock whose reported holder began after the query. A new leader may have a lower worker id.
func TestAConflictNamesTheEarliestSharerOfAnyLeader(t *testing.T) {
	const earlier, later = 2<<storage.SequenceBits | 10, 1<<storage.SequenceBits | 20
	s := New()
	var row storage.RowKey
	for _, id := range []int64{earlier, later} {
		require.NoError(t, s.Apply(t.Context(), begin(id, 0, 0)))
		b := register(id, 1, id+1, "t:1")
		b.Add[0].Shared = len("t:1")
		require.NoError(t, s.Apply(t.Context(), b))
		row = storage.NewRowKey(b.Add[0].ResourceID, "t", "1")
	}
	var held *storage.LockHeld
	require.ErrorAs(t, s.CheckLocks(t.Context(), "", []storage.RowKey{row}), &held)
	require.Equal(t, testXID(earlier), held.Holder.XID)
}
