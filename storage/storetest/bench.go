package storetest

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/xid"
	"github.com/qiao-tx/qiao/storage"
)

// Life returns the five Batches (atomic changes) of a committed transaction with two
// branches: the begin, two registrations, the commit decision, and the end, which
// leaves a tombstone with the outcome. The transaction gets the given id, and its
// branches get id+1 and id+2.
func Life(id int64) []*storage.Batch {
	x := xid.New("127.0.0.1:8091", id)
	began := &storage.Global{
		ID: id, Status: protocol.StatusBegin, ApplicationID: "bench", Group: "default_tx_group", Name: "bench",
		BeganAt: 1_700_000_000_000, TimeoutMillis: 60_000, DueAt: 1_700_000_060_000,
	}
	register := func(revision uint64, branch int64) *storage.Batch {
		return &storage.Batch{XID: x, Revision: revision, Add: []storage.Branch{{
			ID: branch, Status: protocol.BranchRegistered, ResourceID: "jdbc:mysql://127.0.0.1:3306/bench",
			ClientID: "bench:127.0.0.1:50123", LockKey: fmt.Sprintf("account:%d", branch), Locked: true,
		}}}
	}
	decided := *began
	decided.Status = protocol.StatusCommitting
	return []*storage.Batch{
		{XID: x, At: id, Global: began}, register(1, id+1), register(2, id+2),
		{XID: x, Revision: 3, At: id, Global: &decided, UnlockAll: true},
		{XID: x, Revision: 4, At: id, Finish: &storage.Tombstone{Outcome: protocol.StatusCommitted, ExpiresAt: id + 180_000}},
	}
}

// Benchmark measures the throughput, latency and CPU cost of a store with 1 to 1024 concurrent callers. Each caller
// applies the Batches of [Life], and waits for one Batch before it sends the next. One benchmark operation is one
// Batch.
func Benchmark(b *testing.B, open func(b *testing.B) storage.Store) {
	for _, callers := range []int{1, 64, 256, 1024} {
		b.Run(fmt.Sprintf("callers=%d", callers), func(b *testing.B) {
			s := open(b)
			defer func() { require.NoError(b, s.Close()) }()
			var ids, remaining atomic.Int64
			remaining.Store(int64(b.N))
			latencies := make([][]time.Duration, callers)
			cpuBefore := cpuTime()
			b.ResetTimer()
			var wg sync.WaitGroup
			for caller := range callers {
				wg.Go(func() {
					var life []*storage.Batch
					for remaining.Add(-1) >= 0 {
						if len(life) == 0 {
							life = Life(ids.Add(3))
						}
						start := time.Now()
						if err := s.Apply(context.Background(), life[0]); err != nil {
							b.Error(err)
							return
						}
						latencies[caller] = append(latencies[caller], time.Since(start))
						life = life[1:]
					}
				})
			}
			wg.Wait()
			b.StopTimer()

			sorted := slices.Concat(latencies...)
			slices.Sort(sorted)
			b.ReportMetric(float64(b.N)/b.Elapsed().Seconds(), "batches/s")
			b.ReportMetric(float64(sorted[len(sorted)/2].Microseconds()), "p50-us")
			b.ReportMetric(float64(sorted[len(sorted)*99/100].Microseconds()), "p99-us")
			b.ReportMetric(float64((cpuTime()-cpuBefore).Nanoseconds())/1e3/float64(b.N), "cpu-us/batch")
			b.ReportMetric(float64(s.Stats().Batches)/float64(s.Stats().Entries), "batches/entry")
			b.ReportMetric(0, "ns/op") // 0 hides this default metric
		})
	}
}
