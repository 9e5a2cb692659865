package memory

import (
	"bufio"
	"bytes"
	"context"
	"encoding/binary"
	"fmt"
	"io"
	"slices"
	"strconv"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"

	"github.com/qiao-tx/qiao/internal/testing/testenv"
	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/xid"
	"github.com/qiao-tx/qiao/storage"
)

func testXID(id int64) string { return xid.New("127.0.0.1:8091", id) }

func begin(id, at, dueAt int64) *storage.Batch {
	return &storage.Batch{XID: testXID(id), At: at, Global: &storage.Global{
		ID: id, Status: protocol.StatusBegin, Name: "order", BeganAt: at, TimeoutMillis: 60_000, DueAt: dueAt,
	}}
}

func register(id int64, revision uint64, branch int64, lockKey string) *storage.Batch {
	return &storage.Batch{XID: testXID(id), Revision: revision, Add: []storage.Branch{{
		ID: branch, Status: protocol.BranchRegistered, ResourceID: "jdbc:mysql://db:3306/a", LockKey: lockKey, Locked: true,
	}}}
}

func finish(id int64, revision uint64, at int64) *storage.Batch {
	return &storage.Batch{XID: testXID(id), Revision: revision, At: at,
		Finish: &storage.Tombstone{Outcome: protocol.StatusCommitted, ExpiresAt: at + 180_000}}
}

// randomBatch draws a random batch. The store accepts some of these batches, and refuses others.
func randomBatch(t *rapid.T, s *Store) *storage.Batch {
	id := rapid.Int64Range(1, 12).Draw(t, "id")
	state, err := s.Load(context.Background(), testXID(id))
	require.NoError(t, err)
	at := s.clock + rapid.Int64Range(0, 4_000).Draw(t, "elapsed")
	if state.Revision == 0 {
		return begin(id, at, rapid.Int64Range(0, 2_000).Draw(t, "due"))
	}
	branch := func() int64 { return id*100 + rapid.Int64Range(1, 4).Draw(t, "branch") }
	b := &storage.Batch{XID: state.XID, Revision: state.Revision, At: at}
	switch rapid.IntRange(0, 6).Draw(t, "kind") {
	case 0, 1, 2:
		rows := rapid.SampledFrom([]string{"t:1", "t:2", "t:1,2", "t:3;u:1", "u:1,1", "", "broken"}).Draw(t, "rows")
		b = register(id, state.Revision, branch(), rows)
		b.Add[0].Locked = rapid.Bool().Draw(t, "locked")
	case 3:
		b.Unlock = []int64{branch()}
	case 4:
		b.Remove = []int64{branch()}
	case 5:
		b.UnlockAll = true
		global := state.Global
		global.DueAt = rapid.Int64Range(0, 2_000).Draw(t, "due")
		b.Global = &global
	case 6:
		b.Finish = &storage.Tombstone{Outcome: protocol.StatusRollbacked, ExpiresAt: at + 10_000}
	}
	return b
}

func snapshotOf(t require.TestingT, s *Store) []byte {
	n, err := s.Snapshot()
	require.NoError(t, err)
	defer n.Release()
	var out bytes.Buffer
	require.NoError(t, n.Write(&out))
	return out.Bytes()
}

// checkIndexes compares the lock table, the due index and the counters with the stored transactions.
func checkIndexes(t *rapid.T, s *Store) {
	holders := map[storage.RowKey]int{}
	var branches, globals int64
	due := map[string]int64{}
	require.NoError(t, s.Scan(context.Background(), 0, func(state storage.State) bool {
		globals++
		branches += int64(len(state.Branches))
		if state.Global.DueAt != 0 {
			due[state.XID] = state.Global.DueAt
		}
		for _, b := range state.Branches {
			if !b.Locked {
				continue
			}
			require.NoError(t, storage.EachRow(b.LockKey, func(name, pk string) error {
				holders[storage.NewRowKey(b.ResourceID, name, pk)]++
				return nil
			}))
		}
		return true
	}))
	for row, n := range holders {
		resource, name, pk := row.Split()
		here := s.locks.tables[table{resource, name}]
		require.NotNil(t, here, row)
		if here.firstSetWith(pk) < 0 { // a bulk counts a row only once, even if its branch lists the row several times
			require.Equal(t, n, here.rows[pk].refCount, row)
		}
	}
	require.NoError(t, s.ScanLocks(context.Background(), func(row storage.RowKey, l storage.Lock) bool {
		state, err := s.Load(context.Background(), l.XID)
		require.NoError(t, err)
		branch := state.Branch(l.BranchID)
		require.NotNil(t, branch, "%s is locked by branch %d of %s", row, l.BranchID, l.XID)
		rows, err := storage.RowKeys(branch.ResourceID, branch.LockKey)
		require.NoError(t, err)
		require.Contains(t, rows, row)
		require.True(t, branch.Locked)
		return true
	}))
	stats := s.Stats()
	require.EqualValues(t, len(holders), stats.Locks)
	require.Equal(t, globals, stats.Globals)
	require.Equal(t, branches, stats.Branches)
	var held int64
	for _, h := range s.usage.byApplication {
		held += h.bytes
		globals -= int64(h.transactions)
	}
	require.Equal(t, s.usage.totalBytes, held)
	require.Zero(t, globals, "who holds them")

	xids, err := s.Due(context.Background(), 2_000, 100)
	require.NoError(t, err)
	require.Len(t, xids, len(due))
	for i := 1; i < len(xids); i++ {
		require.LessOrEqual(t, due[xids[i-1]], due[xids[i]])
	}
}

// Two stores that apply the same batches return the same results and write equal snapshots. A refused batch changes
// nothing, and no batch changes a snapshot that was taken earlier.
func TestEqualBatchesMakeEqualStores(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		one, two := New(), New()
		one.locks.bulkFrom = rapid.IntRange(1, 6).Draw(t, "bulks") // the second store keeps the same branches as ordinary locks
		var early *Snapshot
		var want []byte
		for range rapid.IntRange(1, 60).Draw(t, "batches") {
			if early == nil && rapid.IntRange(0, 9).Draw(t, "snapshot") == 0 {
				want = snapshotOf(t, one)
				var err error
				early, err = one.Snapshot()
				require.NoError(t, err)
			}
			b := randomBatch(t, one)
			check := one.Check(b)
			before := one.Stats()
			err := one.Apply(context.Background(), b)
			errs := []error{nil}
			two.ApplyAll([]*storage.Batch{b}, errs)
			require.Equal(t, err, errs[0])
			if check != nil {
				require.Error(t, err, "Check refused (%v) what Apply took", check)
			}
			if err != nil {
				require.Equal(t, before, one.Stats())
			}
			checkIndexes(t, one)
		}
		if early != nil {
			var got bytes.Buffer
			require.NoError(t, early.Write(&got))
			require.Equal(t, want, got.Bytes())
			early.Release()
		}
		image := snapshotOf(t, one)
		require.Equal(t, image, snapshotOf(t, two))
		three := New()
		require.NoError(t, three.Restore(bytes.NewReader(image)))
		require.Equal(t, image, snapshotOf(t, three))
		checkIndexes(t, three)
	})
}

func TestRestoreRefusesEveryTruncation(t *testing.T) {
	s := New()
	for _, b := range []*storage.Batch{
		begin(1, 5, 100), register(1, 1, 11, "t:1,2"), begin(2, 6, 0), finish(2, 1, 7), begin(3, 7, 9),
	} {
		require.NoError(t, s.Apply(context.Background(), b))
	}
	image := snapshotOf(t, s)
	for n := range image {
		err := New().Restore(bytes.NewReader(image[:n]))
		require.ErrorIs(t, err, ErrBadSnapshot, "%d of %d bytes", n, len(image))
	}
	require.ErrorIs(t, New().Restore(bytes.NewReader(append(image, 0))), ErrBadSnapshot)
}

// A snapshot lists even a large shard in small chunks, and batches that are applied between the chunks must not affect
// it. In this test, transactions finish, change and begin each time the snapshot yields.
func TestSnapshotLetsBatchesInBetween(t *testing.T) {
	const live = 10*scanChunkSize + 1
	s := New()
	var ids []int64
	for id := int64(1); len(ids) < live; id++ {
		if shardOf(id) == 0 {
			ids = append(ids, id)
			require.NoError(t, s.Apply(context.Background(), begin(id, 1, 0)))
		}
	}
	finished := ids[live-1] + 1
	require.NoError(t, s.Apply(context.Background(), begin(finished, 1, 0)))
	require.NoError(t, s.Apply(context.Background(), finish(finished, 1, 1)))
	want := snapshotOf(t, s)

	n, err := s.Snapshot()
	require.NoError(t, err)
	parts := 0
	next := 0
	newest := finished
	n.yield = func() {
		parts++
		require.True(t, s.mu.TryLock(), "the store is locked between two parts")
		s.mu.Unlock()
		for range min(100, live-next) {
			id := ids[next]
			next++
			b := finish(id, 1, 1)
			if id%3 == 0 {
				b = register(id, 1, -id, fmt.Sprintf("t:%d", id))
			}
			require.NoError(t, s.Apply(context.Background(), b))
		}
		for newest++; shardOf(newest) != 0; newest++ {
		}
		require.NoError(t, s.Apply(context.Background(), begin(newest, 1, 0)))
	}
	var got bytes.Buffer
	require.NoError(t, n.Write(&got))
	require.Equal(t, live, next)
	require.True(t, bytes.Equal(want, got.Bytes()))
	require.GreaterOrEqual(t, parts, live/scanChunkSize+live/statesPerYield)
	n.Release()
	require.NotEqual(t, want, snapshotOf(t, s))
}

func TestSnapshotLetsBatchesInBetweenTombstones(t *testing.T) {
	g := new(tombstones).newCohort(1)
	for id := range int64(10 * tombstonesPerYield) {
		g.add(id+1, protocol.StatusCommitted)
	}
	parts := 0
	require.NoError(t, g.write(bufio.NewWriter(io.Discard), func() { parts++ }))
	require.GreaterOrEqual(t, parts, 10)
}

func TestOneSnapshotAtATime(t *testing.T) {
	s := New()
	n, err := s.Snapshot()
	require.NoError(t, err)
	_, err = s.Snapshot()
	require.ErrorIs(t, err, ErrSnapshotTaken)
	n.Release()
	n, err = s.Snapshot()
	require.NoError(t, err)
	n.Release()
}

func TestBeginUnderAnotherCoordinatorsID(t *testing.T) {
	s := New()
	require.NoError(t, s.Apply(context.Background(), begin(7, 1, 0)))
	twin := begin(7, 1, 0)
	twin.XID = xid.New("10.0.0.2:8091", 7)
	err := s.Apply(context.Background(), twin)
	require.ErrorIs(t, err, storage.ErrInvalidBatch)
	assert.ErrorContains(t, err, testXID(7))

	wrong := begin(8, 1, 0)
	wrong.Global.ID = 9
	require.ErrorIs(t, s.Apply(context.Background(), wrong), storage.ErrInvalidBatch)
}

func TestTombstonesAreCapped(t *testing.T) {
	stones := tombstones{cap: 10}
	for id := int64(1); id <= 12; id++ {
		stones.add(id, storage.Tombstone{Outcome: protocol.StatusCommitted, ExpiresAt: id * cohortMillis}, id)
	}
	assert.Equal(t, 10, stones.count)
	assert.Zero(t, stones.find(2), "the oldest must go first")
	assert.Equal(t, protocol.StatusCommitted, stones.find(3))
	stones.expire(4 * cohortMillis)
	assert.Zero(t, stones.find(4))
	assert.Equal(t, protocol.StatusCommitted, stones.find(5))
}

// An operator may shorten the retention time because there are too many outcomes. The outcomes of the latest
// transactions then expire first, but must not be evicted first.
func TestTheLatestOutcomesStay(t *testing.T) {
	stones := tombstones{cap: 1000}
	for id := int64(1); id <= 2000; id++ {
		stones.add(id, storage.Tombstone{Outcome: protocol.StatusCommitted, ExpiresAt: 6*3_600_000 + id*100}, id)
	}
	for id := int64(2001); id <= 2200; id++ {
		stones.add(id, storage.Tombstone{Outcome: protocol.StatusCommitted, ExpiresAt: 180_000 + id*100}, id)
		require.Equal(t, protocol.StatusCommitted, stones.find(id))
	}
	require.Equal(t, protocol.StatusCommitted, stones.find(2001))
}

// Encrypted ids spread over the buckets of the index, beside the plain ids of Seata and of older nodes.
func TestScanOrdersEncryptedAndPlainIDs(t *testing.T) {
	const plain, worker = 1 << storage.EncryptedBits, 1 << storage.SequenceBits
	ids := []int64{5, 1<<41 - 1, 1 << 41, plain - 1, plain, plain + 5000, worker + 9, worker + 1<<45, worker + plain + 1}
	s := New()
	for _, id := range slices.Backward(ids) {
		require.NoError(t, s.Apply(t.Context(), begin(id, 1, 0)))
	}
	for i, after := range ids[:len(ids)-1] {
		var got []int64
		require.NoError(t, s.Scan(t.Context(), after, func(state storage.State) bool {
			got = append(got, state.Global.ID)
			return true
		}))
		require.Equal(t, ids[i+1:], got)
	}
}

func TestTombstonesKeepEveryOutcome(t *testing.T) {
	stones := tombstones{cap: 1 << 30}
	const n = cohortCap + 1000 // enough for a second cohort with the same expiry time
	for id := int64(1); id <= n; id++ {
		stones.add(id<<22, storage.Tombstone{Outcome: protocol.GlobalStatus(1 + id%15), ExpiresAt: 1}, id)
	}
	require.Len(t, stones.cohorts, 2)
	for id := int64(1); id <= n; id++ {
		if got := stones.find(id << 22); got != protocol.GlobalStatus(1+id%15) {
			t.Fatalf("transaction %d: %d", id, got)
		}
		if got := stones.find(id<<22 + 1); got != 0 {
			t.Fatalf("a tombstone of %d that never was: %d", id<<22+1, got)
		}
	}
}

func TestDueIndexLeavesNoGarbage(t *testing.T) {
	s := New()
	for id := int64(1); id <= 20_000; id++ {
		require.NoError(t, s.Apply(context.Background(), begin(id, id, id+60_000)))
		require.NoError(t, s.Apply(context.Background(), finish(id, 1, id)))
	}
	for _, index := range []buckets{s.due.buckets, s.idIndex} {
		assert.Empty(t, index.heads)
		assert.Empty(t, slices.Collect(index.keys.all()))
	}
}

func ExampleStore() {
	s := New()
	ctx := context.Background()
	_ = s.Apply(ctx, begin(1, 1, 0))
	_ = s.Apply(ctx, register(1, 1, 11, "product:1"))
	_ = s.Apply(ctx, begin(2, 1, 0))
	fmt.Println(s.Apply(ctx, register(2, 1, 12, "product:1")))
	// Output: row product:1 of jdbc:mysql://db:3306/a is locked by global transaction 127.0.0.1:8091:1, branch 11 (Begin)
}

// Each new bulk is compared with all existing bulks. To limit that cost, only a few of a transaction's many long
// branches become bulks.
func TestManyBulks(t *testing.T) {
	testenv.Integration(t)
	s := New()
	steps := lifecycle(7, 1)
	require.NoError(t, s.Apply(t.Context(), steps[0]))
	const branches, rows = 30, 5_000
	for i := range branches {
		key := "account:"
		for row := range rows {
			key += strconv.Itoa(1_000_000+i*rows+row) + ","
		}
		require.Greater(t, len(key), minBulkKeyBytes)
		require.NoError(t, s.Apply(t.Context(), &storage.Batch{XID: testXID(7), Revision: uint64(i) + 1, At: 1, Add: []storage.Branch{{
			ID: int64(i) + 8, ResourceID: "db", LockKey: key, Locked: true,
		}}}))
	}
	require.Len(t, s.locks.bulks, maxBulkComparisons+1)
	require.Equal(t, branches*rows, s.locks.count)
	require.NoError(t, s.Apply(t.Context(), &storage.Batch{XID: testXID(7), Revision: branches + 1, At: 1, Finish: steps[4].Finish}))
	require.Empty(t, s.locks.tables)
	require.Zero(t, s.locks.count)
}

// A transaction with very many rows can be arbitrarily large, so a huge length alone must not count as corruption.
func TestSnapshotsHaveNoLargestTransaction(t *testing.T) {
	image := binary.AppendUvarint([]byte{snapshotVersion, 0, 0}, 1<<40)
	err := New().Restore(bytes.NewReader(image))
	require.ErrorIs(t, err, ErrBadSnapshot)
	require.ErrorIs(t, err, io.ErrUnexpectedEOF, "what lacks is the content")
}
