package storetest

import (
	"context"
	"errors"
	"slices"
	"strings"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/storage"
)

// These subtests check how a store keeps one transaction. A Batch is an atomic
// change of the transaction, and each Batch increments its revision. A finished
// transaction leaves a tombstone, which records its outcome for a while. A store
// returns ErrMoved for a Batch that expects a different state than the stored one.

func testBegin(w *world) {
	missing := w.load("127.0.0.1:8091:1")
	require.False(w, missing.Exists())
	s := w.begin()
	require.EqualValues(w, 1, s.Revision)
	w.beforeAndAfterReopen(func() { require.Equal(w, s, w.load(s.XID)) })
}

func testBeginTwice(w *world) {
	b := w.beginBatch()
	s := w.apply(storage.State{}, b)
	w.beforeAndAfterReopen(func() { require.ErrorIs(w, w.store.Apply(w.Context(), b), storage.ErrMoved) })
	w.apply(s, finishBatch(protocol.StatusCommitted))
	w.beforeAndAfterReopen(func() {
		require.ErrorIs(w, w.store.Apply(w.Context(), b), storage.ErrMoved, "an XID is used again while its tombstone lasts")
	})
}

// testRevisions checks that a Batch is refused with ErrMoved unless it names the transaction's current revision.
func testRevisions(w *world) {
	s := w.begin()
	global := s.Global
	global.Status = protocol.StatusCommitting
	decided := w.apply(s, &storage.Batch{Global: &global})
	for _, revision := range []uint64{0, s.Revision, decided.Revision + 1} {
		late := &storage.Batch{XID: s.XID, Revision: revision, Add: []storage.Branch{w.branch("t:1")}}
		require.ErrorIs(w, w.store.Apply(w.Context(), late), storage.ErrMoved)
	}
	unknown := &storage.Batch{XID: "127.0.0.1:8091:999", Revision: 1, Global: &global}
	require.ErrorIs(w, w.store.Apply(w.Context(), unknown), storage.ErrMoved)
	require.Equal(w, decided, w.load(s.XID))
	require.Empty(w, w.holders())
}

// testInvalidBatch checks that a Batch which does not fit its transaction is refused, and changes nothing.
func testInvalidBatch(w *world) {
	s := w.begin("t:1")
	duplicate := w.branch("t:2")
	duplicate.ID = s.Branches[0].ID
	for _, b := range []*storage.Batch{
		{Add: []storage.Branch{duplicate}},
		{Add: []storage.Branch{w.branch("t:3")}, Remove: []int64{999}},
		{Change: []storage.BranchChange{{ID: 999}}},
		{Finish: &storage.Tombstone{}},
	} {
		b.XID = s.XID
		b.Revision = s.Revision
		require.ErrorIs(w, w.store.Apply(w.Context(), b), storage.ErrInvalidBatch)
	}
	require.Equal(w, s, w.load(s.XID))
	require.Len(w, w.holders(), 1)
}

// testWholeState checks that every field of a transaction survives every kind of change.
func testWholeState(w *world) {
	b := w.beginBatch()
	b.Global.TimeoutMillis = 1_234
	b.Global.DueAt = startMillis + 5
	b.Global.Attempts = 3
	b.Global.Labels = b.Global.Labels.With(storage.LabelKey, "订单 '4711' 🌉")
	b.Global.Evidence = "row 7 was changed by others ('桥')"
	one := w.branch("t:1")
	two := w.branch("t:2;u:3")
	three := w.branch("")
	one.Type = protocol.TypeTCC
	one.Status = protocol.BranchPhaseOneDone
	one.ApplicationData = `{"actionContext":{}}`
	two.RequestKey = "host-1:17"
	b.Add = []storage.Branch{one, two, three}
	s := w.apply(storage.State{}, b)
	w.beforeAndAfterReopen(func() { require.Equal(w, s, w.load(s.XID)) })

	data := `{"k":2}`
	global := s.Global
	global.Status = protocol.StatusRollbacking
	global.DueAt = 0
	global.Evidence = ""
	global.Labels = global.Labels.With(storage.LabelCause, strings.Repeat("\x00桥", protocol.MaxCause/4))
	s = w.apply(s, &storage.Batch{
		At: startMillis + 1, Global: &global,
		Change: []storage.BranchChange{
			{ID: one.ID, Status: protocol.BranchPhaseTwoRollbacked, ApplicationData: &data},
			{ID: three.ID, Status: protocol.BranchPhaseOneFailed},
		},
		Unlock: []int64{two.ID},
	})
	w.beforeAndAfterReopen(func() { require.Equal(w, s, w.load(s.XID)) })
	for _, since := range []string{"1700000000000", "1700000099999", ""} {
		failing := s.Global
		failing.Labels = failing.Labels.Replace(storage.LabelFailing, since)
		s = w.apply(s, &storage.Batch{Global: &failing})
		w.beforeAndAfterReopen(func() { require.Equal(w, s, w.load(s.XID)) })
	}
	s = w.apply(s, &storage.Batch{Remove: []int64{one.ID, two.ID}, Add: []storage.Branch{w.branch("v:1")}, UnlockAll: true})
	w.beforeAndAfterReopen(func() { require.Equal(w, s, w.load(s.XID)) })
}

// testTexts checks that strings from applications are returned byte for byte, including quotes, escapes and non-ASCII
// text.
func testTexts(w *world) {
	b := w.beginBatch()
	b.Global.Name = "下单 🌉"
	b.Global.Evidence = "it's \\ \"over\""
	for _, text := range []string{
		`{"id":1694991816469950466,"text":"桥 🌉","none":null,"lines":[],"at":"2024-02-29T23:59:59.999999999Z"}`,
		" spaces ", "' \" ` \\ \\\\ \\n \\u6865", "%_?$1{}:x", "\u2028\u0001\t\r\n", "é e\u0301", "null", "0", "",
	} {
		one := w.branch("")
		one.Type = protocol.TypeTCC
		one.ApplicationData = text
		b.Add = append(b.Add, one)
	}
	b.Add = append(b.Add, w.branch("订单:🌉,桥,it's,1694991816469950466;t:2024-02-29 23:59:59.0"))
	s := w.apply(storage.State{}, b)
	w.beforeAndAfterReopen(func() {
		require.Equal(w, s, w.load(s.XID))
		require.Len(w, w.holders(), 5)
	})
}

// testLoadedStateIsImmutable checks that later Batches do not modify a State that Load has already returned.
func testLoadedStateIsImmutable(w *world) {
	s := w.begin("t:1", "t:2")
	loaded := w.load(s.XID)
	copied := loaded
	copied.Branches = slices.Clone(loaded.Branches)
	w.apply(s, &storage.Batch{
		Change: []storage.BranchChange{{ID: s.Branches[0].ID, Status: protocol.BranchPhaseOneFailed}},
		Remove: []int64{s.Branches[1].ID},
	})
	require.Equal(w, copied, loaded)
}

// testFinish checks that a finished transaction keeps only its outcome, holds no locks, and accepts no further Batch.
func testFinish(w *world) {
	for _, outcome := range []protocol.GlobalStatus{protocol.StatusCommitted, protocol.StatusTimeoutRollbacked} {
		s := w.begin("t:1", "t:2")
		w.apply(s, finishBatch(outcome))
		w.beforeAndAfterReopen(func() {
			got := w.load(s.XID)
			require.True(w, got.Finished())
			require.Equal(w, outcome, got.Outcome)
			require.Equal(w, s.XID, got.XID)
			require.Empty(w, got.Branches)
			require.Empty(w, w.holders(), "a finished transaction holds locks")
			late := &storage.Batch{XID: s.XID, Revision: s.Revision + 1, Add: []storage.Branch{w.branch("t:9")}}
			require.ErrorIs(w, w.store.Apply(w.Context(), late), storage.ErrMoved)
		})
	}
}

// testTombstoneExpires checks that tombstones expire by the times in the Batches (Batch.At), not by the wall clock. A
// store may keep a tombstone up to a minute past its expiry.
func testTombstoneExpires(w *world) {
	s := w.begin()
	w.apply(s, finishBatch(protocol.StatusCommitted))
	later := w.begin()
	later = w.apply(later, &storage.Batch{At: startMillis + retention - 1, Global: &later.Global})
	w.beforeAndAfterReopen(func() { require.Equal(w, protocol.StatusCommitted, w.load(s.XID).Outcome) })
	// Let the tombstone expire, then set the clock back. That must neither expire anything nor bring the tombstone
	// back.
	later = w.apply(later, &storage.Batch{At: startMillis + retention + 60_000, Global: &later.Global})
	w.apply(later, &storage.Batch{At: startMillis, Global: &later.Global})
	w.beforeAndAfterReopen(func() {
		gone := w.load(s.XID)
		require.False(w, gone.Exists())
		require.Zero(w, w.store.Stats().Tombstones)
	})
}

// testCanceled checks calls with a canceled context. The Batch may or may not be
// written, but the error must match ErrUnavailable exactly if it was not. The store
// must remain usable.
func testCanceled(w *world) {
	ctx, cancel := context.WithCancel(w.Context())
	cancel()
	b := w.beginBatch()
	err := w.store.Apply(ctx, b)
	require.ErrorIs(w, err, context.Canceled)
	s := w.load(b.XID)
	require.Equal(w, errors.Is(err, storage.ErrUnavailable), !s.Exists(), "ErrUnavailable says that nothing was written")
	_, err = w.store.Load(ctx, b.XID)
	require.ErrorIs(w, err, context.Canceled)
	w.begin("t:1")
}

func testClosed(w *world) {
	s := w.begin("t:1")
	require.NoError(w, w.store.Close())
	w.closed = true
	require.ErrorIs(w, w.store.Apply(w.Context(), w.beginBatch()), storage.ErrClosed)
	_, err := w.store.Load(w.Context(), s.XID)
	require.ErrorIs(w, err, storage.ErrClosed)
	require.ErrorIs(w, w.store.CheckLocks(w.Context(), "", nil), storage.ErrClosed)
	_, err = w.store.Due(w.Context(), startMillis, 1)
	require.ErrorIs(w, err, storage.ErrClosed)
	require.ErrorIs(w, w.store.Scan(w.Context(), 0, func(storage.State) bool { return true }), storage.ErrClosed)
	require.ErrorIs(w, w.store.ScanLocks(w.Context(), func(storage.RowKey, storage.Lock) bool { return true }), storage.ErrClosed)
	_, err = w.store.LastID(w.Context())
	require.ErrorIs(w, err, storage.ErrClosed)
	if w.factory.Durable {
		w.open()
		require.Equal(w, s, w.load(s.XID))
	}
}
