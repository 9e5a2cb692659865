package replica_test

import (
	"io"
	"runtime"
	"runtime/debug"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/storage"
	"github.com/qiao-tx/qiao/storage/replica"
	"github.com/qiao-tx/qiao/storage/storetest"
)

// serverIDs is the start of a range of realistic ids. As text, they are longer than small numbers.
const serverIDs = 777<<storage.SequenceBits + 1<<49

// keepOpen begins n transactions and leaves them open. Each transaction has two branches, with one row lock each.
func keepOpen(b *testing.B, s storage.Store, n int) {
	b.Helper()
	var callers sync.WaitGroup
	next := make(chan int64)
	for range 1024 {
		callers.Go(func() {
			for i := range next {
				for _, batch := range storetest.Life(serverIDs + 3*i)[:3] {
					if err := s.Apply(b.Context(), batch); err != nil {
						b.Error(err)
					}
				}
			}
		})
	}
	for i := range int64(n) {
		next <- i
	}
	close(next)
	callers.Wait()
}

func heapBytes() float64 {
	var m runtime.MemStats
	runtime.GC()
	runtime.ReadMemStats(&m)
	return float64(m.HeapAlloc)
}

// BenchmarkMillion opens a directory with a million open transactions, of which the most recent are only in the log. It
// reports the time to open, and the memory per transaction.
func BenchmarkMillion(b *testing.B) {
	const count = 1_000_000
	config := replica.Config{Dir: b.TempDir(), ReserveBytes: -1}
	s, err := replica.Open(config)
	require.NoError(b, err)
	keepOpen(b, s, count)
	require.NoError(b, s.Close())
	defer debug.SetGCPercent(debug.SetGCPercent(400)) // as qiao server does
	for b.Loop() {
		before := heapBytes()
		began := time.Now()
		s, err := replica.Open(config)
		require.NoError(b, err)
		b.ReportMetric(time.Since(began).Seconds(), "s/open")
		require.EqualValues(b, count, s.Stats().Globals)
		b.ReportMetric((heapBytes()-before)/count, "B/transaction")
		require.NoError(b, s.Close())
	}
	b.ReportMetric(0, "ns/op")
}

// BenchmarkBackups measures the latency of Batches from 64 callers while 100,000 transactions are open, first without
// backups and then during continuous backups. It reports the median, the p99 and the maximum.
func BenchmarkBackups(b *testing.B) {
	s, err := replica.Open(replica.Config{Dir: b.TempDir(), ReserveBytes: -1})
	require.NoError(b, err)
	keepOpen(b, s, 100_000)
	id := int64(serverIDs + 1<<40)
	measure := func(what string, busy func()) {
		latencies := make([][]time.Duration, 64)
		done := make(chan struct{})
		var callers sync.WaitGroup
		for i := range latencies {
			from := id + int64(i)<<30
			callers.Go(func() {
				for n := int64(0); ; n += 3 {
					for _, batch := range storetest.Life(from + n) {
						began := time.Now()
						if err := s.Apply(b.Context(), batch); err != nil {
							b.Error(err)
						}
						latencies[i] = append(latencies[i], time.Since(began))
					}
					select {
					case <-done:
						return
					default:
					}
				}
			})
		}
		busy()
		close(done)
		callers.Wait()
		id += 1 << 40
		all := slices.Concat(latencies...)
		slices.Sort(all)
		for name, at := range map[string]int{"p50": len(all) / 2, "p99": len(all) * 99 / 100, "longest": len(all) - 1} {
			b.ReportMetric(all[at].Seconds()*1e3, what+"-"+name+"-ms")
		}
	}
	for b.Loop() {
		measure("without", func() { time.Sleep(5 * time.Second) })
		backups := 0
		measure("with", func() {
			for began := time.Now(); time.Since(began) < 5*time.Second; backups++ {
				saved, err := s.Save()
				require.NoError(b, err)
				_, err = saved.WriteTo(io.Discard)
				require.NoError(b, err)
				require.NoError(b, saved.Close())
			}
		})
		b.ReportMetric(float64(backups)/5, "backups/s")
	}
	b.ReportMetric(0, "ns/op")
	require.NoError(b, s.Close())
}
