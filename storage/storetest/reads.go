package storetest

import (
	"math"
	"strconv"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/storage"
)

// testDue checks that Due lists transactions in the order of their due times, and follows changes of these times. A
// transaction whose due time is 0 is never due.
func testDue(w *world) {
	beginDueAt := func(dueAt int64) storage.State {
		b := w.beginBatch()
		b.Global.DueAt = dueAt
		return w.apply(storage.State{}, b)
	}
	due := func(now int64, limit int) []string {
		xids, err := w.store.Due(w.Context(), now, limit)
		require.NoError(w, err)
		return xids
	}
	third := beginDueAt(startMillis + 70_001)
	first := beginDueAt(startMillis + 1)
	second := beginDueAt(startMillis + 2)
	beginDueAt(0)
	w.beforeAndAfterReopen(func() {
		require.Empty(w, due(startMillis, 10))
		require.Equal(w, []string{first.XID}, due(startMillis+1, 10), "due now means not after now")
		require.Equal(w, []string{first.XID, second.XID}, due(startMillis+70_000, 10))
		require.Equal(w, []string{first.XID, second.XID, third.XID}, due(startMillis+100_000, 10))
		require.Equal(w, []string{first.XID, second.XID}, due(startMillis+100_000, 2))
		require.Empty(w, due(startMillis+100_000, 0))
	})
	reschedule := func(s storage.State, dueAt int64) storage.State {
		global := s.Global
		global.DueAt = dueAt
		return w.apply(s, &storage.Batch{Global: &global})
	}
	first = reschedule(first, startMillis+200_000)
	second = reschedule(second, 0)
	w.apply(third, finishBatch(protocol.StatusCommitted))
	w.beforeAndAfterReopen(func() { require.Equal(w, []string{first.XID}, due(startMillis+300_000, 10)) })
	reschedule(second, startMillis)
	require.Equal(w, []string{second.XID, first.XID}, due(startMillis+300_000, 10))
}

// testScan checks that Scan lists the open transactions in the order of their ids, starts after the given id, and stops
// when the callback returns false.
func testScan(w *world) {
	var live []storage.State
	for i := range 15 {
		s := w.begin("t:" + string(rune('a'+i)))
		if i%5 == 4 {
			w.apply(s, finishBatch(protocol.StatusCommitted))
			continue
		}
		live = append(live, s)
	}
	scan := func(after int64, limit int) []storage.State {
		var got []storage.State
		require.NoError(w, w.store.Scan(w.Context(), after, func(s storage.State) bool {
			got = append(got, s)
			return len(got) < limit
		}))
		return got
	}
	w.beforeAndAfterReopen(func() {
		require.Equal(w, live, scan(0, 100))
		require.Equal(w, live[:3], scan(0, 3))
		require.Equal(w, live[10:], scan(live[9].Global.ID, 100))
		require.Empty(w, scan(live[len(live)-1].Global.ID, 100))
		require.Empty(w, scan(math.MaxInt64, 100))
	})
	// Scan must finish even while new transactions keep beginning, because a node waits for a scan when it starts.
	calls := 0
	require.NoError(w, w.store.Scan(w.Context(), 0, func(storage.State) bool {
		calls++
		w.begin()
		return calls < 10*len(live)
	}))
	require.Len(w, live, calls)
}

func testScanLocks(w *world) {
	one := w.begin("t:1,2", "t:2")
	two := w.begin("t:3")
	w.beforeAndAfterReopen(func() {
		held := w.holders()
		require.Len(w, held, 3)
		lock := storage.Lock{XID: one.XID, BranchID: one.Branches[0].ID, Status: protocol.StatusBegin}
		require.Equal(w, lock, held[storage.NewRowKey(resource, "t", "1")])
		require.Equal(w, one.XID, held[storage.NewRowKey(resource, "t", "2")].XID)
		require.Equal(w, two.XID, held[storage.NewRowKey(resource, "t", "3")].XID)
	})
	calls := 0
	require.NoError(w, w.store.ScanLocks(w.Context(), func(storage.RowKey, storage.Lock) bool { calls++; return false }))
	require.Equal(w, 1, calls)
}

// testLastID checks that LastID covers every transaction id and branch id that was ever applied, even after the
// transaction has finished. This keeps the coordinator from reusing an id.
func testLastID(w *world) {
	last := func() int64 {
		id, err := w.store.LastID(w.Context())
		require.NoError(w, err)
		return id
	}
	require.Zero(w, last())
	s := w.begin()
	w.beforeAndAfterReopen(func() { require.Equal(w, s.Global.ID, last()) })
	s = w.apply(s, &storage.Batch{Add: []storage.Branch{w.branch("t:1")}})
	w.beforeAndAfterReopen(func() { require.Equal(w, s.Branches[0].ID, last()) })
	w.apply(s, finishBatch(protocol.StatusCommitted))
	w.beforeAndAfterReopen(func() { require.Equal(w, s.Branches[0].ID, last()) })

	refused := w.beginBatch()
	refused.XID = s.XID
	refused.Revision = 99
	require.ErrorIs(w, w.store.Apply(w.Context(), refused), storage.ErrMoved)
	w.beforeAndAfterReopen(func() { require.Equal(w, s.Branches[0].ID, last(), "a refused batch left its id") })
}

func testStats(w *world) {
	before := w.store.Stats() // the store may apply internal Batches at any time
	one := w.begin("t:1,2", "t:2")
	two := w.begin("t:3", "")
	w.apply(one, finishBatch(protocol.StatusCommitted))
	stats := w.store.Stats()
	require.GreaterOrEqual(w, stats.Batches-before.Batches, uint64(3))
	require.LessOrEqual(w, stats.Entries-before.Entries, stats.Batches-before.Batches)
	require.Greater(w, stats.Entries, before.Entries)
	w.beforeAndAfterReopen(func() {
		stats := w.store.Stats()
		want := storage.Stats{Globals: 1, Branches: 2, Locks: 1, Tombstones: 1, Batches: stats.Batches, Entries: stats.Entries}
		require.Equal(w, want, stats)
	})
	two = w.apply(two, &storage.Batch{Remove: []int64{two.Branches[1].ID}})
	require.EqualValues(w, len(two.Branches), w.store.Stats().Branches)
}

// testLongTimeout checks that the store preserves a timeout that is too large for Seata's 32-bit column, and that the
// transaction does not become due early.
func testLongTimeout(w *world) {
	const tenYears = 3653 * 24 * 3600 * 1000
	b := w.beginBatch()
	b.Global.TimeoutMillis = math.MaxInt32
	// The column holds its maximum, and a label holds the real timeout.
	b.Global.Labels = b.Global.Labels.With(storage.LabelTimeout, strconv.FormatInt(tenYears, 10))
	b.Global.DueAt = startMillis + tenYears
	s := w.apply(storage.State{}, b)
	s = w.apply(s, &storage.Batch{Add: []storage.Branch{w.branch("")}})
	w.beforeAndAfterReopen(func() {
		loaded := w.load(s.XID)
		require.EqualValues(w, startMillis+tenYears, loaded.Global.Deadline())
		due, err := w.store.Due(w.Context(), startMillis+tenYears-1, 10)
		require.NoError(w, err)
		require.Empty(w, due)
		due, err = w.store.Due(w.Context(), startMillis+tenYears, 10)
		require.NoError(w, err)
		require.Equal(w, []string{s.XID}, due)
	})
}
