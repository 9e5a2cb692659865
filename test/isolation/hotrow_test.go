package isolation

import (
	"context"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/client"
	"github.com/qiao-tx/qiao/datasource"
	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/xid"
	"github.com/qiao-tx/qiao/rm"
	"github.com/qiao-tx/qiao/server/servertest"
	"github.com/qiao-tx/qiao/tm"
)

// measureHotRow makes callers lock one row repeatedly for the duration d. It returns the committed transactions per second,
// and the CPU time per transaction. If polls is true, the callers retry at intervals of 10 to 100 ms, as they must with
// a coordinator that does not queue requests.
func measureHotRow(t testing.TB, c *client.Client, polls bool, callers int, d time.Duration) (rate float64, cpu time.Duration) {
	var committed atomic.Int64
	var all sync.WaitGroup
	used := processorTime()
	begin := time.Now()
	for range callers {
		all.Go(func() {
			for time.Since(begin) < d {
				err := c.TM().Run(t.Context(), tm.Options{Name: "hot", Timeout: time.Minute}, func(ctx context.Context) error {
					return lock(ctx, c.RM(), polls)
				})
				if err == nil {
					committed.Add(1)
				}
			}
		})
	}
	all.Wait()
	n := committed.Load()
	require.Positive(t, n)
	return float64(n) / time.Since(begin).Seconds(), (processorTime() - used) / time.Duration(n)
}

func lock(ctx context.Context, c rm.Coordinator, polls bool) error {
	r := rm.Registration{XID: xid.FromContext(ctx), Type: protocol.TypeAT, ResourceID: "db", LockKey: "t:1"}
	if !polls {
		r.Wait = 2 * time.Second
	}
	for interval := 10 * time.Millisecond; ; interval = min(2*interval, 100*time.Millisecond) {
		_, err := c.RegisterBranch(ctx, r)
		if err == nil || !polls {
			return err
		}
		time.Sleep(interval) // the benchmark measures the cost of this polling
	}
}

func processorTime() time.Duration {
	var u syscall.Rusage
	_ = syscall.Getrusage(syscall.RUSAGE_SELF, &u)
	return time.Duration(u.Utime.Nano() + u.Stime.Nano())
}

// noopResource is a resource that has nothing to do in phase two.
type noopResource struct{}

func (noopResource) ID() string                      { return "db" }
func (noopResource) BranchType() protocol.BranchType { return protocol.TypeAT }
func (noopResource) Commit(context.Context, rm.Branch) (protocol.BranchStatus, error) {
	return protocol.BranchPhaseTwoCommitted, nil
}
func (noopResource) Rollback(context.Context, rm.Branch) (protocol.BranchStatus, error) {
	return protocol.BranchPhaseTwoRollbacked, nil
}

// BenchmarkHotRow makes 64 callers compete for one row. It compares callers that wait at the coordinator with callers
// that poll.
func BenchmarkHotRow(b *testing.B) {
	s := start(b, servertest.Start(b), nil, datasource.Config{})
	require.NoError(b, s.client.RM().RegisterResource(b.Context(), noopResource{}))
	for name, polls := range map[string]bool{"asks again": true, "waits": false} {
		b.Run(name, func(b *testing.B) {
			var rate, cpu float64
			for b.Loop() {
				r, c := measureHotRow(b, s.client, polls, 64, time.Second)
				rate, cpu = rate+r, cpu+float64(c.Microseconds())
			}
			b.ReportMetric(rate/float64(b.N), "tx/s")
			b.ReportMetric(cpu/float64(b.N), "cpu-µs/tx")
		})
	}
}
