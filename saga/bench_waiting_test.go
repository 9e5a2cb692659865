//go:build unix

package saga_test

import (
	"context"
	"database/sql"
	"flag"
	"runtime"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"golang.org/x/sync/errgroup"

	"github.com/qiao-tx/qiao/internal/testing/testenv"
	"github.com/qiao-tx/qiao/saga"
	"github.com/qiao-tx/qiao/saga/sagalog"
)

var waitingSagas = flag.Int("waiting", 100_000, "how many sagas BenchmarkWaitingSagas starts")

// BenchmarkWaitingSagas measures how fast a replica takes over the waiting sagas of a dead replica, and how much CPU
// time and memory they use afterwards. No coordinator is involved. The CPU time does not include the database.
func BenchmarkWaitingSagas(b *testing.B) {
	b.Run("PostgreSQL", func(b *testing.B) { benchmarkWaiting(b, "pgx", testenv.PostgreSQL(b)) })
	b.Run("MariaDB", func(b *testing.B) { benchmarkWaiting(b, "mysql", testenv.MariaDB(b)) })
}

func benchmarkWaiting(b *testing.B, driver, dsn string) {
	const lease = 10 * time.Second
	db, err := sql.Open(driver, dsn)
	require.NoError(b, err)
	defer func() { _ = db.Close() }()
	require.NoError(b, sagalog.CreateTables(b.Context(), db))

	order := saga.Code("order", "1", func(c *saga.Context, _ int) (int, error) {
		_, err := saga.Step(c, "charge", func(context.Context) (int, error) { return 1, nil }, nil)
		if err != nil {
			return 0, err
		}
		return saga.Await[int](c, "packed", 0)
	})
	order.Timeout = 90 * 24 * time.Hour
	open := func(node string) (engine *saga.Engine, kill func()) {
		store, err := sagalog.OpenSQL(b.Context(), sagalog.Config{DB: db, Node: node, Lease: lease})
		require.NoError(b, err)
		engine, err = saga.Open(b.Context(), saga.Config{Store: store})
		require.NoError(b, err)
		require.NoError(b, engine.Register(b.Context(), order))
		return engine, func() {
			_ = store.Close() // first, so that the engine cannot release its sagas
			now, cancel := context.WithCancel(b.Context())
			cancel()
			_ = engine.Close(now)
		}
	}

	first, kill := open("first")
	var starts errgroup.Group
	starts.SetLimit(256)
	for range *waitingSagas {
		starts.Go(func() error {
			_, err := order.Start(b.Context(), first, 0, saga.StartOptions{})
			return err
		})
	}
	require.NoError(b, starts.Wait())
	require.Eventually(b, func() bool {
		var waits int
		err := db.QueryRow("SELECT COUNT(*) FROM seata_state_inst WHERE name = 'packed'").Scan(&waits)
		return err == nil && waits == *waitingSagas
	}, time.Hour, time.Second)
	kill()
	time.Sleep(lease) // wait until the lease has expired

	second, kill := open("second")
	defer kill()
	began := time.Now()
	recovered, err := second.Recover(b.Context())
	require.NoError(b, err)
	require.Equal(b, *waitingSagas, recovered)
	b.ReportMetric(float64(recovered)/time.Since(began).Seconds(), "takeovers/s")

	time.Sleep(lease) // let the sagas finish the reads with which they begin to wait
	runtime.GC()
	const idle = 125 * time.Second // Go collects garbage every two minutes, and scans each saga's stacks
	before := processorTime(b)
	time.Sleep(idle) // the time that is measured
	b.ReportMetric(100*(processorTime(b)-before).Seconds()/idle.Seconds(), "%cpu")
	var memory runtime.MemStats
	runtime.ReadMemStats(&memory)
	b.ReportMetric(float64(memory.HeapInuse+memory.StackInuse)/float64(recovered), "B/saga")
}

func processorTime(b *testing.B) time.Duration {
	var used syscall.Rusage
	require.NoError(b, syscall.Getrusage(syscall.RUSAGE_SELF, &used))
	return time.Duration(used.Utime.Nano() + used.Stime.Nano())
}
