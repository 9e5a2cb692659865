package storetest

import (
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/storage"
)

// These subtests check row locks. A lock key such as "t:1,2;u:3" names rows 1 and 2
// of table t, and row 3 of table u. w.begin stores a transaction with one branch for
// each lock key, and w.apply stores a Batch, an atomic change of a transaction.

// testLockConflict checks that a row which another transaction has locked is refused, and that the error names the
// holding branch.
func testLockConflict(w *world) {
	holder := w.begin("t:1,2", "u:1")
	other := w.begin()
	w.beforeAndAfterReopen(func() {
		for row, branch := range map[string]int64{
			"t:1": holder.Branches[0].ID, "t:9,2": holder.Branches[0].ID, "v:1;u:1": holder.Branches[1].ID,
		} {
			b := &storage.Batch{XID: other.XID, Revision: other.Revision, Add: []storage.Branch{w.branch(row)}}
			var held *storage.LockHeld
			err := w.store.Apply(w.Context(), b)
			require.ErrorAs(w, err, &held)
			w.requireHeld(err, held.Key, holder, branch)
		}
	})

	// The same table and primary key in another resource is a different row.
	freeRow := w.branch("t:3")
	otherResource := w.branch("t:1")
	otherResource.ResourceID = resource + "2"
	w.apply(other, &storage.Batch{Add: []storage.Branch{freeRow, otherResource}})
}

// testLockConflictStatus checks that a lock conflict reports the holder's current status, not the status that it had
// when it took the lock.
func testLockConflictStatus(w *world) {
	holder := w.begin("t:1")
	global := holder.Global
	global.Status = protocol.StatusRollbacking
	holder = w.apply(holder, &storage.Batch{Global: &global})
	b := w.beginBatch()
	b.Add = []storage.Branch{w.branch("t:1")}
	w.beforeAndAfterReopen(func() {
		w.requireHeld(w.store.Apply(w.Context(), b), storage.NewRowKey(resource, "t", "1"), holder, holder.Branches[0].ID)
	})
}

// testLockConflictWritesNothing checks that no part of a Batch is written if one of its rows is locked.
func testLockConflictWritesNothing(w *world) {
	w.begin("t:1")
	other := w.begin("u:1")
	before := w.holders()
	stats := w.store.Stats()
	global := other.Global
	global.Status = protocol.StatusCommitting
	b := &storage.Batch{
		XID: other.XID, Revision: other.Revision, Global: &global,
		Add: []storage.Branch{w.branch("v:1"), w.branch("v:2;t:1")}, UnlockAll: true,
	}
	var held *storage.LockHeld
	require.ErrorAs(w, w.store.Apply(w.Context(), b), &held)
	begin := w.beginBatch()
	begin.Add = []storage.Branch{w.branch("t:1")}
	require.ErrorAs(w, w.store.Apply(w.Context(), begin), &held)
	w.beforeAndAfterReopen(func() {
		require.Equal(w, other, w.load(other.XID))
		gone := w.load(begin.XID)
		require.False(w, gone.Exists())
		require.Equal(w, before, w.holders())
		after := w.store.Stats()
		require.Equal(w, stats.Locks, after.Locks)
		require.Equal(w, stats.Branches, after.Branches)
		require.Equal(w, stats.Globals, after.Globals)
	})
}

// testLocksAreReentrant checks that several branches of one transaction can lock the same row. The row is free only
// when all of them have released it, in whichever order.
func testLocksAreReentrant(w *world) {
	row := storage.NewRowKey(resource, "t", "1")
	other := w.begin()
	for _, first := range []int{0, 1} {
		s := w.begin("t:1,2", "t:2,1")
		w.beforeAndAfterReopen(func() { require.Len(w, w.holders(), 2) })
		s = w.apply(s, &storage.Batch{Unlock: []int64{s.Branches[first].ID}})
		w.beforeAndAfterReopen(func() {
			w.requireHeld(w.store.CheckLocks(w.Context(), other.XID, []storage.RowKey{row}), row, s, s.Branches[1-first].ID)
			require.Len(w, w.holders(), 2)
		})
		// Unlocking a branch twice must not release rows that another branch still holds.
		s = w.apply(s, &storage.Batch{Unlock: []int64{s.Branches[first].ID}})
		require.Len(w, w.holders(), 2)
		w.apply(s, &storage.Batch{Remove: []int64{s.Branches[1-first].ID}})
		w.beforeAndAfterReopen(func() { require.Empty(w, w.holders()) })
	}
}

// testLocksAreReleased checks each of the ways in which a Batch can release locks.
func testLocksAreReleased(w *world) {
	for name, release := range map[string]func(storage.State) *storage.Batch{
		"unlock": func(s storage.State) *storage.Batch {
			return &storage.Batch{Unlock: []int64{s.Branches[0].ID, s.Branches[1].ID}}
		},
		"unlock all": func(storage.State) *storage.Batch { return &storage.Batch{UnlockAll: true} },
		"remove": func(s storage.State) *storage.Batch {
			return &storage.Batch{Remove: []int64{s.Branches[1].ID, s.Branches[0].ID}}
		},
		"finish": func(storage.State) *storage.Batch { return finishBatch(protocol.StatusRollbacked) },
	} {
		s := w.begin("t:1", "t:2,3")
		w.apply(s, release(s))
		w.beforeAndAfterReopen(func() { require.Empty(w, w.holders(), name) })
		other := w.begin("t:1,2,3")
		w.apply(other, finishBatch(protocol.StatusCommitted))
	}
}

func testUnlockedBranchesLockNothing(w *world) {
	b := w.beginBatch()
	free := w.branch("t:1")
	free.Locked = false
	b.Add = []storage.Branch{free}
	w.apply(storage.State{}, b)
	w.beforeAndAfterReopen(func() { require.Empty(w, w.holders()) })
	w.begin("t:1")
}

// testStraySeparators checks unusual lock keys. Extra separators, as in "t:1,,2;u:", do not count as rows. A table with
// an empty name, as in ":1", does have rows that can be locked.
func testStraySeparators(w *world) {
	s := w.begin("t:;", "t:1,,2;u:", ":1")
	w.beforeAndAfterReopen(func() {
		require.Equal(w, s, w.load(s.XID))
		require.Len(w, w.holders(), 3)
	})
	other := w.begin("t:;", "u:")
	row := storage.NewRowKey(resource, "", "1")
	w.requireHeld(w.store.CheckLocks(w.Context(), other.XID, []storage.RowKey{row}), row, s, s.Branches[2].ID)
	w.apply(s, &storage.Batch{UnlockAll: true})
	w.beforeAndAfterReopen(func() { require.Empty(w, w.holders()) })
}

func testBadLockKey(w *world) {
	b := w.beginBatch()
	b.Add = []storage.Branch{w.branch("no table")}
	require.ErrorIs(w, w.store.Apply(w.Context(), b), storage.ErrBadLockKey)
	gone := w.load(b.XID)
	require.False(w, gone.Exists())
}

func testCheckLocks(w *world) {
	s := w.begin("t:1,2")
	other := w.begin()
	free := storage.NewRowKey(resource, "t", "3")
	row := storage.NewRowKey(resource, "t", "2")
	w.beforeAndAfterReopen(func() {
		require.NoError(w, w.store.CheckLocks(w.Context(), other.XID, []storage.RowKey{free}))
		require.NoError(w, w.store.CheckLocks(w.Context(), s.XID, []storage.RowKey{free, row}))
		w.requireHeld(w.store.CheckLocks(w.Context(), other.XID, []storage.RowKey{free, row}), row, s, s.Branches[0].ID)
		w.requireHeld(w.store.CheckLocks(w.Context(), "", []storage.RowKey{row}), row, s, s.Branches[0].ID)
	})
}

// testCheckTables checks that storage.CheckTables finds other transactions' locks on any row of a table. Table names
// are compared without their case, quotes and schema.
func testCheckTables(w *world) {
	s := w.begin("t:1,2;Shop.`Item`:3")
	other := w.begin("u:1")
	check := func(xid, resource string, tables ...string) error {
		return storage.CheckTables(w.Context(), w.store, xid, resource, tables, nil /* ignores */)
	}
	w.beforeAndAfterReopen(func() {
		require.NoError(w, check(other.XID, resource, "x", "u", "shop"))
		require.NoError(w, check(other.XID, "another", "t"))
		require.NoError(w, check(s.XID, resource, "t", "item"), "its own rows")
		w.requireHeld(check(other.XID, resource, "x", "item"), storage.NewRowKey(resource, "Shop.`Item`", "3"), s, s.Branches[0].ID)
		require.ErrorAs(w, check("", resource, "public.T"), new(*storage.LockHeld))
	})
	w.apply(s, &storage.Batch{UnlockAll: true})
	require.NoError(w, check(other.XID, resource, "t", "item"))
}
