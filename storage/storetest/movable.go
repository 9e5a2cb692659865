package storetest

import (
	"fmt"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/storage"
)

// movable returns the store as a storage.Movable, and fails the test if it does not implement that interface.
func (w *world) movable() storage.Movable {
	w.Helper()
	m, ok := w.store.(storage.Movable)
	if !ok {
		w.Fatalf("%T is no storage.Movable: its content could not be moved to another store", w.store)
	}
	return m
}

// testImportTransaction checks the import of an open transaction from another store.
// storage.Whole turns the transaction into one Batch (an atomic change), whose field
// Resume carries the revision (version number). The transaction must keep its
// revision, branches and locks, and accept further Batches.
func testImportTransaction(w *world) {
	w.movable()
	s := storage.State{XID: "10.1.2.3:8091:4503599627370497", Revision: 17, Global: storage.Global{
		ID: 4503599627370497, Status: protocol.StatusRollbackRetrying, ApplicationID: "orders", Group: "g", Name: "place order",
		BeganAt: startMillis, TimeoutMillis: 60_000, DueAt: startMillis + 7, Attempts: 3, Evidence: "why",
		Labels: storage.Labels("").With(storage.LabelKey, "订单 4711"),
	}}
	first := w.branch("t:1,2")
	second := w.branch("t:3")
	first.ID = s.Global.ID + 9
	second.ID = s.Global.ID + 4
	second.Locked = false
	first.RegisteredAt = second.RegisteredAt // branches keep the order of the slice, even with equal times and descending ids
	s.Branches = []storage.Branch{first, second}
	require.NoError(w, w.store.Apply(w.Context(), storage.Whole(&s)))
	w.beforeAndAfterReopen(func() {
		require.Equal(w, s, w.load(s.XID))
		require.Len(w, w.holders(), 2)
		w.requireHeld(w.store.CheckLocks(w.Context(), "", []storage.RowKey{storage.NewRowKey(resource, "t", "2")}),
			storage.NewRowKey(resource, "t", "2"), s, first.ID)
		due, err := w.store.Due(w.Context(), startMillis+7, 10)
		require.NoError(w, err)
		require.Equal(w, []string{s.XID}, due)
		last, err := w.store.LastID(w.Context())
		require.NoError(w, err)
		require.Equal(w, first.ID, last)
		require.ErrorIs(w, w.store.Apply(w.Context(), storage.Whole(&s)), storage.ErrMoved, "it came twice")
	})
	retried := s.Global
	retried.Attempts++
	next := w.apply(s, &storage.Batch{Global: &retried, Remove: []int64{second.ID}})
	require.EqualValues(w, 18, next.Revision)
	w.beforeAndAfterReopen(func() { require.Equal(w, next, w.load(s.XID)) })

	conflicting := w.beginBatch()
	conflicting.Resume = 5
	conflicting.Add = []storage.Branch{w.branch("t:2")}
	var held *storage.LockHeld
	require.ErrorAs(w, w.store.Apply(w.Context(), conflicting), &held, "another transaction comes with a lock that is held")
	// Resume is valid only in a Batch that begins a transaction.
	resumedAgain := &storage.Batch{XID: s.XID, Revision: next.Revision, Resume: 3, Global: &retried}
	require.ErrorIs(w, w.store.Apply(w.Context(), resumedAgain), storage.ErrInvalidBatch)
}

// testOutcomes checks that the outcomes of finished transactions can be listed, and imported from another store.
func testOutcomes(w *world) {
	list := func() map[int64]protocol.GlobalStatus {
		found := make(map[int64]protocol.GlobalStatus)
		require.NoError(w, w.movable().Outcomes(w.Context(), func(g storage.Outcome) bool {
			require.GreaterOrEqual(w, g.ExpiresAt, int64(startMillis+retention))
			require.LessOrEqual(w, g.ExpiresAt, int64(startMillis+retention+60_000))
			found[g.ID] = g.Outcome
			return true
		}))
		return found
	}
	require.Empty(w, list())
	s := w.begin("t:1")
	w.apply(s, finishBatch(protocol.StatusRollbacked))
	w.begin("t:2")
	imported := storage.Outcome{ID: 4503599627370497, Tombstone: storage.Tombstone{Outcome: protocol.StatusCommitted, ExpiresAt: startMillis + retention}}
	require.NoError(w, w.store.Apply(w.Context(), imported.Whole()))
	w.beforeAndAfterReopen(func() {
		require.Equal(w, map[int64]protocol.GlobalStatus{
			s.Global.ID: protocol.StatusRollbacked, imported.ID: protocol.StatusCommitted,
		}, list())
		require.Equal(w, protocol.StatusCommitted, w.load("10.9.9.9:8091:4503599627370497").Outcome, "it is found by its id")
		last, err := w.store.LastID(w.Context())
		require.NoError(w, err)
		require.Equal(w, imported.ID, last)
	})
	seen := 0
	require.NoError(w, w.movable().Outcomes(w.Context(), func(storage.Outcome) bool { seen++; return false }))
	require.Equal(w, 1, seen)
}

// testNotes checks that notes (small durable records beside the transactions) are listed by kind, and persist until an
// empty value deletes them.
func testNotes(w *world) {
	put := func(n storage.Note) { require.NoError(w, w.movable().PutNote(w.Context(), n)) }
	notes := func(kind string) []storage.Note {
		list, err := w.movable().Notes(w.Context(), kind)
		require.NoError(w, err)
		return list
	}
	groups := []storage.Group{{Name: "a", Namespace: "public", Cluster: "default"}, {Name: "b", Namespace: "public", Cluster: "west"}}
	first := storage.Note{Kind: storage.NoteMove, Key: "dir:/old", Value: "begun"}
	second := storage.Note{Kind: storage.NoteMove, Key: "dir:/older", Value: "Ω"}

	put(second)
	put(first)
	put(groups[1].Note())
	put(groups[0].Note())
	put(groups[0].Note())
	w.beforeAndAfterReopen(func() {
		require.Equal(w, []storage.Note{first, second}, notes(storage.NoteMove))
		require.Len(w, notes(storage.NoteGroup), 2)
		for i, n := range notes(storage.NoteGroup) {
			g, err := storage.ParseGroup(n)
			require.NoError(w, err)
			require.Equal(w, groups[i], g)
		}
	})
	require.Zero(w, w.store.Stats().Globals)
	first.Value = "other"
	put(first)
	second.Value = ""
	put(second)
	put(second)
	put(groups[0].Gone())
	w.beforeAndAfterReopen(func() {
		require.Equal(w, []storage.Note{first}, notes(storage.NoteMove))
		require.Equal(w, []storage.Note{groups[1].Note()}, notes(storage.NoteGroup))
	})
	put(groups[1].Gone())
	first.Value = ""
	put(first)
	require.Empty(w, notes(storage.NoteMove))
	require.Empty(w, notes(storage.NoteGroup))
	others, err := w.movable().Others(w.Context())
	require.NoError(w, err)
	require.Empty(w, others, "nobody else has it open")
}

// testNotesOfSteps checks that the notes in a Batch are written atomically with the rest of the Batch.
func testNotesOfSteps(w *world) {
	notes := func() []storage.Note {
		list, err := w.movable().Notes(w.Context(), storage.NoteAudit)
		require.NoError(w, err)
		return list
	}
	note := func(key, value string) storage.Note {
		return storage.Note{Kind: storage.NoteAudit, Key: key, Value: value}
	}
	s := w.begin("t:1")
	s = w.apply(s, &storage.Batch{UnlockAll: true, Notes: []storage.Note{note("1", "begun"), note("2", `{"reason":"\u00fc '"}`)}})
	want := []storage.Note{note("1", "begun"), note("2", `{"reason":"\u00fc '"}`)}
	w.beforeAndAfterReopen(func() {
		require.Equal(w, want, notes())
		require.Equal(w, s, w.load(s.XID))
	})

	stale := &storage.Batch{XID: s.XID, Revision: s.Revision - 1, UnlockAll: true, Notes: []storage.Note{note("1", ""), note("3", "refused")}}
	require.ErrorIs(w, w.store.Apply(w.Context(), stale), storage.ErrMoved)
	w.beforeAndAfterReopen(func() { require.Equal(w, want, notes()) })

	w.apply(s, &storage.Batch{
		Finish: &storage.Tombstone{Outcome: protocol.StatusRollbacked, ExpiresAt: startMillis + retention},
		Notes:  []storage.Note{note("1", ""), note("4", "ended")},
	})
	w.beforeAndAfterReopen(func() { require.Equal(w, []storage.Note{want[1], note("4", "ended")}, notes()) })
}

// testSwapNotes checks that SwapNote is a compare-and-swap. It replaces a note only if the caller passes the current
// value, and only one of several concurrent writers succeeds.
func testSwapNotes(w *world) {
	swap := func(old, value string) error {
		return w.movable().SwapNote(w.Context(), old, storage.Note{Kind: storage.NoteMove, Key: "k", Value: value})
	}
	value := func() string {
		notes, err := w.movable().Notes(w.Context(), storage.NoteMove)
		require.NoError(w, err)
		if len(notes) == 0 {
			return ""
		}
		return notes[0].Value
	}
	require.ErrorIs(w, swap("a", "b"), storage.ErrMoved, "there is none")
	require.NoError(w, swap("", "a"))
	require.NoError(w, swap("", "a"), "again, as the answer may have been lost")
	for _, other := range []string{"", "A", "a ", "b"} {
		require.ErrorIs(w, swap(other, "c"), storage.ErrMoved, "%q is another value", other)
		require.ErrorIs(w, swap(other, ""), storage.ErrMoved, "%q is another value", other)
	}
	w.beforeAndAfterReopen(func() { require.Equal(w, "a", value()) })

	const writers = 8
	outcomes := make(chan error, writers)
	for i := range writers {
		go func() { outcomes <- swap("a", fmt.Sprint("writer ", i)) }()
	}
	won := 0
	for range writers {
		if err := <-outcomes; err == nil {
			won++
		} else {
			require.ErrorIs(w, err, storage.ErrMoved)
		}
	}
	require.Equal(w, 1, won)
	require.NoError(w, swap(value(), ""))
	require.NoError(w, swap("gone", "")) // succeeds despite the wrong old value, because the note is already deleted
	w.beforeAndAfterReopen(func() { require.Empty(w, value()) })
}
