package storetest

import (
	"fmt"
	"math/rand/v2"
	"runtime"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/storage"
)

// testManyBranches checks the locks of a transaction with many branches, for which stores use optimized code. The
// reported holder of a row must still be the first branch whose lock key includes the row.
func testManyBranches(w *world) {
	random := rand.New(rand.NewPCG(1, 2))
	lockKey := func() string { return fmt.Sprintf("t:%d,%d", random.IntN(70), random.IntN(70)) }
	keys := make([]string, 30)
	for i := range keys {
		keys[i] = lockKey()
	}
	s := w.begin(keys...)
	for range 60 {
		b := &storage.Batch{}
		last := len(s.Branches) - 1
		switch random.IntN(6) {
		case 0, 1:
			b.Add = []storage.Branch{w.branch(lockKey()), w.branch(lockKey())}
		case 2:
			b.Remove = []int64{s.Branches[last].ID}
		case 3:
			b.Remove = []int64{s.Branches[last].ID, s.Branches[last-1].ID}
		case 4:
			b.Remove = []int64{s.Branches[random.IntN(last)].ID}
		case 5:
			b.Change = []storage.BranchChange{{ID: s.Branches[last].ID, Status: protocol.BranchPhaseOneDone}}
		}
		s = w.apply(s, b)
		want := make(map[storage.RowKey]storage.Lock)
		// Go through the branches backwards, so that the first branch that locks a row ends up as its holder.
		for _, branch := range slices.Backward(s.Branches) {
			rows, err := storage.RowKeys(branch.ResourceID, branch.LockKey)
			require.NoError(w, err)
			for _, row := range rows {
				want[row] = storage.Lock{XID: s.XID, BranchID: branch.ID, Status: s.Global.Status}
			}
		}
		require.Equal(w, want, w.holders())
	}
	require.Equal(w, s, w.load(s.XID))
	w.apply(s, finishBatch(protocol.StatusRollbacked))
	require.Empty(w, w.holders())
}

// Meters maps the name of a cost, such as allocations, to a function that returns its running total.
type Meters map[string]func() uint64

// Allocations returns the number of heap allocations that the process has made. It can be used in [Meters].
func Allocations() uint64 { return memStats().Mallocs }

// AllocatedBytes returns the number of heap bytes that the process has allocated. It can be used in [Meters].
func AllocatedBytes() uint64 { return memStats().TotalAlloc }

func memStats() (m runtime.MemStats) {
	runtime.ReadMemStats(&m)
	return m
}

// PhaseTwoIsLinear checks that the cost of committing or rolling back branches one by one grows linearly with their
// number. By each of the meters, 400 branches may cost at most twenty times as much as 40. The store must be empty.
func PhaseTwoIsLinear(t *testing.T, store storage.Store, meters Meters) {
	w := &world{T: t, store: store}
	for _, status := range []protocol.GlobalStatus{protocol.StatusCommitting, protocol.StatusRollbacking} {
		few := w.measurePhaseTwo(status, 40, meters)
		many := w.measurePhaseTwo(status, 400, meters)
		for name := range meters {
			t.Logf("%s, %s: %d and %d", status, name, few[name], many[name])
			if many[name] > 20*few[name] {
				t.Errorf("%s, %s: ten times the branches cost more than twenty times as much", status, name)
			}
		}
	}
}

// measurePhaseTwo begins a transaction with n branches, and ends it one branch at a time, as the coordinator does. It returns
// the cost of ending it, for each meter.
func (w *world) measurePhaseTwo(status protocol.GlobalStatus, n int, meters Meters) map[string]uint64 {
	keys := make([]string, n)
	for i := range keys {
		keys[i] = fmt.Sprint("t:", i)
	}
	s := w.begin(keys...)
	cost := make(map[string]uint64)
	for name, read := range meters {
		cost[name] = read()
	}
	decided := s.Global
	commits := status == protocol.StatusCommitting
	decided.Status = status
	s = w.apply(s, &storage.Batch{Global: &decided, UnlockAll: commits})
	for len(s.Branches) > 1 {
		// A commit finishes the branches in the order of their registration, and a rollback in reverse order.
		done := s.Branches[len(s.Branches)-1].ID
		if commits {
			done = s.Branches[0].ID
		}
		s = w.apply(s, &storage.Batch{Global: &decided, Remove: []int64{done}})
	}
	w.apply(s, finishBatch(protocol.StatusFinished))
	for name, read := range meters {
		cost[name] = read() - cost[name]
	}
	return cost
}
