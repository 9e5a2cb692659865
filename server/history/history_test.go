package history

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/server/operator"
	"github.com/qiao-tx/qiao/storage"
	"github.com/qiao-tx/qiao/storage/archive"
	"github.com/qiao-tx/qiao/storage/archive/sqlite"
)

const day = 24 * time.Hour

// testHistory is a History that the test flushes itself. Its archive counts reads and can be made to fail.
type testHistory struct {
	*History
	t      *testing.T
	path   string
	faults *faulty
}

type faulty struct {
	archive.Store
	reads int
	spare int64
	put   error
}

func (f *faulty) Read(ctx context.Context, id int64) ([]byte, error) {
	f.reads++
	return f.Store.Read(ctx, id)
}

func (f *faulty) Put(ctx context.Context, b *archive.Block) error {
	if f.put != nil {
		return f.put
	}
	return f.Store.Put(ctx, b)
}

func (f *faulty) Spare(context.Context) (int64, error) { return f.spare, nil }

func newTestHistory(t *testing.T) *testHistory {
	b := &testHistory{t: t, path: filepath.Join(t.TempDir(), "history ?#%.db")}
	b.faults = &faulty{Store: sqlite.New(b.path, 0, slog.New(slog.DiscardHandler)), spare: archive.Unlimited}
	t.Cleanup(func() { require.NoError(t, b.faults.Close()) })
	b.History = New(Config{Archive: b.faults, Keep: 7 * day, KeepFailed: 30 * day, MaxBytes: 1 << 30, Logger: slog.New(slog.DiscardHandler)})
	b.writer.opened = ago(100 * day)
	b.flush(false)
	return b
}

// restart simulates a crash: it discards everything in memory and reopens the archive.
func (b *testHistory) restart() {
	require.NoError(b.t, b.faults.Close())
	b.History = New(b.cfg)
	b.flush(false)
}

func ago(d time.Duration) int64 { return time.Now().Add(-d).UnixMilli() }

// finish records the orders with numbers in [from, to), three for each millisecond. Every hundredth order is rolled
// back.
func (b *testHistory) finish(from, to int, at int64) {
	for i := from; i < to; i++ {
		s := storage.State{
			Global:   storage.Global{ApplicationID: "shop", Group: "g", Name: "placeOrder(int)", BeganAt: at - 5},
			Branches: []storage.Branch{{ClientID: "shop:1.2.3.4:5"}, {ClientID: fmt.Sprintf("stock%d:1.2.3.4:6", i%2)}},
		}
		end := storage.Tombstone{Outcome: protocol.StatusCommitted}
		s.Global.Labels = s.Global.Labels.With(storage.LabelKey, fmt.Sprint("order-", i))
		if i%100 == 0 {
			end.Outcome, s.Global.Labels = protocol.StatusRollbacked, s.Global.Labels.With(storage.LabelCause, "Sold out")
		}
		b.Finished(&s, &storage.Batch{XID: fmt.Sprint("tc:1:", 1_000_000+i), At: at + int64(i/3), Finish: &end})
	}
}

// all searches with f, and returns the items of all pages.
func (b *testHistory) all(f operator.HistoryFilter) (all operator.History) {
	b.t.Helper()
	for f.Limit = operator.MaxPage; ; {
		page, err := b.Search(b.t.Context(), f)
		require.NoError(b.t, err)
		all.Items = append(all.Items, page.Items...)
		all.Coverage = page.Coverage
		f.Cursor = page.Next
		if page.Next == "" {
			return all
		}
	}
}

func (b *testHistory) has(order int) bool {
	return len(b.all(operator.HistoryFilter{Key: fmt.Sprint("order-", order)}).Items) == 1
}

func (b *testHistory) gaps() []operator.Gap {
	return b.all(operator.HistoryFilter{Key: "none"}).Coverage.Gaps
}

func TestEveryConditionSelects(t *testing.T) {
	b := newTestHistory(t)
	at := ago(time.Hour)
	b.finish(0, 3000, at)
	b.finish(1000, 2000, at) // Record duplicates, as after a lost response from the database.
	for i, f := range b.all(operator.HistoryFilter{}).Items {
		require.Equal(t, fmt.Sprint("order-", 2999-i), f.Key)
	}
	for want, filters := range map[int][]operator.HistoryFilter{
		0:    {{Key: "order"}, {Search: "der-17"}, {Name: "placeOrder"}, {Service: "stock"}, {Application: "stock0"}, {Group: "h"}, {Cause: "late"}},
		1:    {{Key: "order-17"}, {Search: "order-17"}, {Search: "17"}, {XID: "tc:1:1000017"}},
		30:   {{Failed: true}, {Cause: "SOLD"}, {Statuses: []string{"Rollbacked"}}, {Since: utc(at + 10), Until: utc(at + 20)}},
		1500: {{Service: "stock1"}},
		3000: {{Name: "placeOrder(int)"}, {Search: "placeorder"}, {Service: "shop"}},
	} {
		for _, f := range filters {
			require.Equal(t, want, len(b.all(f).Items), "%+v", f)
		}
	}
	_, err := b.Search(t.Context(), operator.HistoryFilter{Cursor: "x", Limit: 1})
	require.ErrorIs(t, err, ErrCursor)
}

func TestASearchByKeyReadsFewBlocks(t *testing.T) {
	b := newTestHistory(t)
	b.finish(0, 50_000, ago(time.Hour))
	b.flush(false)
	b.faults.reads = 0
	require.True(t, b.has(4711))
	require.Less(t, b.faults.reads, 6)
}

func TestAQuietServerMergesItsBlocks(t *testing.T) {
	b := newTestHistory(t)
	at := ago(time.Hour)
	for i := range maxParts + 10 {
		b.finish(i, i+1, at)
		b.flush(i == maxParts+9)
	}
	b.restart()
	blocks, _, err := b.writer.inventory(t.Context())
	require.NoError(t, err)
	require.Less(t, len(blocks[classCommitted]), 10)
	require.Len(t, b.all(operator.HistoryFilter{}).Items, maxParts+10)
}

func TestFailuresOutliveSuccessesByAge(t *testing.T) {
	b := newTestHistory(t)
	b.finish(0, 2, ago(31*day))
	b.finish(100, 102, ago(8*day))
	b.flush(false)
	b.restart()
	b.cfg.Keep = 90 * day // With a long retention, a search misses only the records that were deleted.
	require.Equal(t, []bool{false, false, true, false}, []bool{b.has(0), b.has(1), b.has(100), b.has(101)})
}

func TestSizeAndSpaceBoundIt(t *testing.T) {
	b := newTestHistory(t)
	at := ago(time.Hour)
	b.cfg.MaxBytes = 2 * minBytes
	b.finish(0, 80_000, at)
	b.flush(false)
	b.flush(false)
	require.Less(t, b.Stats().Bytes, b.cfg.MaxBytes)
	require.Equal(t, []bool{true, false, true}, []bool{b.has(0), b.has(1), b.has(79_999)})

	b.faults.spare = -1 << 30
	b.flush(true)
	require.ErrorIs(t, b.Stats().Err, errNoSpace)
	info, err := os.Stat(b.path)
	require.NoError(t, err)
	require.Less(t, info.Size(), int64(minBytes*3/2), "the disk gets its space back")

	b.restart()
	reach := b.all(operator.HistoryFilter{Key: "none"}).Coverage
	first := 3 * int(reach.CommittedSince.UnixMilli()-at)
	require.Equal(t, 80_000-first, len(b.all(operator.HistoryFilter{Since: reach.CommittedSince}).Items))
	require.True(t, reach.FailedSince.Before(utc(at)))
}

func TestWhatCannotBeWrittenIsAGap(t *testing.T) {
	b := newTestHistory(t)
	at := ago(time.Hour)
	b.maxQueue = 20_000
	b.faults.put = errors.New("no such table")
	b.archiveLock <- struct{}{} // Simulate an archive that hangs.
	b.finish(0, 1000, at)
	<-b.archiveLock
	b.flush(false)
	require.ErrorIs(t, b.Stats().Err, b.faults.put)
	b.faults.put = nil
	b.flush(false)
	stats := b.Stats()
	require.EqualValues(t, 1000, stats.Written+stats.Dropped)
	b.restart()
	require.Equal(t, []bool{true, true, false}, []bool{b.has(1), b.has(900), b.has(999)})
	require.Len(t, b.gaps(), 1)
	require.Equal(t, utc(at+333), b.gaps()[0].To)
}

func TestALogIsRecordedOnceAndASnapshotLeavesAGap(t *testing.T) {
	b := newTestHistory(t)
	at := ago(time.Hour)
	b.finish(0, 1, at)
	b.Applied(5)
	b.flush(false)
	b.restart()
	b.Restored(3)
	b.finish(0, 1, at)
	b.Applied(5)
	b.finish(1, 2, at)
	require.Empty(t, b.gaps())
	require.EqualValues(t, 1, b.Stats().Written)
	b.Restored(9)
	require.Len(t, b.gaps(), 1)
}

func TestACrashOnASharedStoreIsAGap(t *testing.T) {
	for _, next := range []string{"a:1", "b:1"} {
		for _, clean := range []bool{true, false} {
			b := newTestHistory(t)
			b.cfg.Node, b.cfg.Nodes = "a:1", func() []storage.Node { return nil }
			b.restart()
			b.flush(clean)
			b.cfg.Node = next
			b.restart()
			require.Equal(t, clean, len(b.gaps()) == 0)
		}
	}
}

func TestDamageIsReported(t *testing.T) {
	b := newTestHistory(t)
	b.finish(0, 2, ago(time.Hour))
	b.flush(false)
	block := b.writer.tails[classCommitted].parts[0]
	block.Data = []byte("\x01rubbish")
	require.NoError(t, b.faults.Put(t.Context(), &block))
	all := b.all(operator.HistoryFilter{})
	require.Len(t, all.Items, 1)
	require.Equal(t, operator.GapDamaged, all.Coverage.Gaps[0].Cause)

	require.NoError(t, b.faults.Close())
	require.NoError(t, os.WriteFile(b.path, make([]byte, 5000), 0o600))
	now := ago(0)
	b.finish(2, 3, now)
	b.flush(false)
	b.flush(false)
	require.FileExists(t, b.path+".damaged")
	require.True(t, b.has(2))
	require.False(t, b.all(operator.HistoryFilter{}).Coverage.FailedSince.Before(utc(now)))
}

func TestNodesFillEachOthersGaps(t *testing.T) {
	a := newTestHistory(t)
	b := newTestHistory(t)
	at := ago(time.Hour)
	a.finish(0, 20, at)
	a.Restored(7)
	b.finish(10, 40, at)
	var items []operator.Finished
	for f := (operator.HistoryFilter{Limit: 7}); items == nil || f.Cursor != ""; {
		one, err1 := a.Search(t.Context(), f)
		two, err2 := b.Search(t.Context(), f)
		require.NoError(t, errors.Join(err1, err2))
		page := Merge([]operator.History{one, two}, &f)
		require.NotEmpty(t, Merge([]operator.History{one}, &f).Coverage.Gaps)
		require.Empty(t, page.Coverage.Gaps)
		items = append(items, page.Items...)
		f.Cursor = page.Next
	}
	require.Len(t, items, 40)
}

// finishSaga records a saga with the key order-1.
func (b *testHistory) finishSaga(id int, at int64, outcome protocol.GlobalStatus, cause string) {
	labels := storage.Labels("").With(storage.LabelKey, "order-1").With(storage.LabelCause, cause)
	s := storage.State{Global: storage.Global{Name: "$Saga_order", BeganAt: at, Labels: labels}}
	b.Finished(&s, &storage.Batch{XID: fmt.Sprint("tc:1:", id), At: at, Finish: &storage.Tombstone{Outcome: outcome}})
}

func TestASearchByKeyListsAbandonedStartsLast(t *testing.T) {
	const sagas = 12
	a := newTestHistory(t)
	b := newTestHistory(t)
	at := ago(2 * day)
	var started, abandoned, byTime []string
	for i := range sagas {
		xid := fmt.Sprint("tc:1:", i)
		outcome := protocol.StatusRollbacked
		cause := "the saga did not start"
		switch i {
		case 0, 7:
			outcome = protocol.StatusCommitted
			cause = ""
		case 4:
			cause = "sold out"
		}
		for _, node := range [][]*testHistory{{a}, {b}, {a, b}}[i%3] {
			node.finishSaga(i, at+int64(i)*2*blockSpan, outcome, cause)
			node.flush(false)
		}
		byTime = slices.Insert(byTime, 0, xid)
		if cause == "the saga did not start" {
			abandoned = slices.Insert(abandoned, 0, xid)
		} else {
			started = slices.Insert(started, 0, xid)
		}
	}
	list := func(f operator.HistoryFilter) (xids []string) {
		for range sagas {
			one, err1 := a.Search(t.Context(), f)
			two, err2 := b.Search(t.Context(), f)
			require.NoError(t, errors.Join(err1, err2))
			page := Merge([]operator.History{one, two}, &f)
			for _, item := range page.Items {
				xids = append(xids, item.XID)
			}
			f.Cursor = page.Next
			if f.Cursor == "" {
				return xids
			}
		}
		return append(xids, "and further pages")
	}
	for _, limit := range []int{1, 2, 3, 4, sagas, 50} {
		require.Equal(t, slices.Concat(started, abandoned), list(operator.HistoryFilter{Key: "order-1", Limit: limit}), limit)
		require.Equal(t, slices.Concat(started, abandoned), list(operator.HistoryFilter{Search: "1", Limit: limit}), limit)
		require.Equal(t, abandoned, list(operator.HistoryFilter{Key: "order-1", Cause: "did not", Limit: limit}), limit)
		require.Equal(t, []string{"tc:1:0", "tc:1:2", "tc:1:1"}, list(operator.HistoryFilter{Key: "order-1", Until: utc(at + 6*blockSpan), Limit: limit}), limit)
		require.Equal(t, byTime, list(operator.HistoryFilter{Limit: limit}), limit)
	}
}

// The fixture contains the orders 0 to 2 of testHistory.finish. It must never be rewritten.
func TestFormat1Opens(t *testing.T) {
	b := newTestHistory(t)
	b.cfg.Keep = 100 * 365 * day
	require.NoError(t, b.faults.Close())
	fixture, err := os.ReadFile("testdata/format1.sqlite")
	require.NoError(t, err)
	require.NoError(t, os.WriteFile(b.path, fixture, 0o600))
	b.restart()
	require.Equal(t, []operator.Finished{{
		XID: "tc:1:1000000", Status: "Rollbacked", Application: "shop", Group: "g", Name: "placeOrder(int)", Key: "order-0",
		Cause: "Sold out", Began: utc(1_699_999_999_995), Ended: utc(1_700_000_000_000), Services: []string{"shop", "stock0"},
	}}, b.all(operator.HistoryFilter{Key: "order-0"}).Items)
}

func TestMutatedRecordsDoNotPanic(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	r := record{began: 1, ended: 1 << 40, xid: "tc:1:2", name: "n", labels: "qiao:key=a%20b", participants: "a:b"}
	require.True(t, eachRecord(r.appendTo(nil), func(got *record) { require.Equal(t, r, *got) }))
	for range 20_000 {
		raw := r.appendTo(r.appendTo(nil))
		raw[random.IntN(len(raw))] = byte(random.Int())
		eachRecord(raw[:random.IntN(len(raw)+1)], func(r *record) { r.export() })
	}
}

func TestRecordingSearchingAndClosingAtOnce(t *testing.T) {
	b := newTestHistory(t)
	at := ago(time.Hour)
	b.Open()
	var all sync.WaitGroup
	for part := range 4 {
		all.Go(func() { b.finish(part*4000, (part+1)*4000, at) })
	}
	for range 10 {
		b.has(1)
	}
	all.Wait()
	b.Close()
	<-b.stopped
	require.EqualValues(t, 16_000, b.Stats().Written)
}

func TestALostAnswerOfTheStoreIsAGap(t *testing.T) {
	b := newTestHistory(t)
	at := ago(time.Hour)
	b.InDoubt(&storage.Batch{At: at})
	require.Equal(t, []operator.Gap{newGap(at, at, operator.GapUnwritten)}, b.gaps())
}
