package appbench

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"regexp"
	"testing"
	"time"

	"github.com/go-sql-driver/mysql"
	_ "github.com/jackc/pgx/v5/stdlib"
	"github.com/stretchr/testify/require"
	_ "modernc.org/sqlite"

	"github.com/qiao-tx/qiao/client"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
	"github.com/qiao-tx/qiao/server/servertest"
	"github.com/qiao-tx/qiao/tm"
)

var databases = []struct {
	name, driver string
	start        func(testing.TB) string
}{
	{"SQLite", "sqlite", testing.TB.TempDir},
	{"MariaDB", "mysql", testenv.MariaDB},
	{"MySQL", "mysql", testenv.MySQL},
	{"PostgreSQL", "pgx", testenv.PostgreSQL},
}

// tenOrders returns options that run exactly ten orders of each named workload, one at a time.
func tenOrders(t *testing.T, server Server, names ...string) Options {
	workloads, err := Select(Workloads(), names)
	require.NoError(t, err)
	for i := range workloads {
		workloads[i].Callers = 1
	}
	return Options{Server: server, Workloads: workloads, Duration: time.Nanosecond, MinOrders: 10,
		Timeout: time.Minute, Settle: time.Minute, Progress: io.Discard}
}

func allModes(t *testing.T) []Mode {
	return Modes(&client.Config{Addresses: []string{servertest.Start(t)}, ApplicationID: "bench"})
}

func TestEveryModeBalancesTheBooks(t *testing.T) {
	for _, database := range databases {
		t.Run(database.name, func(t *testing.T) {
			t.Parallel()
			o := tenOrders(t, Server{database.driver, database.start(t)}, "shop")
			o.Modes = allModes(t)
			report, err := Run(t.Context(), o)
			require.NoError(t, err)
			require.Equal(t, database.driver == "sqlite", len(report.Skipped) > 0, report.Skipped)
			for _, r := range report.Results {
				require.Empty(t, r.Failures, r.Mode)
				require.Equal(t, 10, r.Committed+r.Declined, r.Mode)
				require.Equal(t, r.baseline, r.Declined == 0, r.Mode)
				require.True(t, r.Balanced, r.Mode)
				require.Zero(t, r.UndoLeft, r.Mode)
			}
		})
	}
}

func decliningAfterSix(w Workload) Workload {
	generate := w.generate
	w.generate = func(id int64, random *rand.Rand) Order {
		order := generate(id, random)
		order.Declined = id > 6
		return order
	}
	return w
}

func TestWideOrdersBalanceAndHaveCosts(t *testing.T) {
	for _, database := range databases {
		t.Run(database.name, func(t *testing.T) {
			t.Parallel()
			o := tenOrders(t, Server{database.driver, database.start(t)}, "wide")
			o.Workloads[0], o.Turns = decliningAfterSix(o.Workloads[0]), 2
			var err error
			o.Modes, err = Select(allModes(t), []string{"none", "at", "xa"})
			require.NoError(t, err)
			report, err := Run(t.Context(), o)
			require.NoError(t, err)
			t.Log("\n" + report.Markdown())
			require.Len(t, report.Results, 3-len(report.Skipped))
			for _, r := range report.Results {
				require.Empty(t, r.Failures, r.Mode)
				require.Equal(t, r.baseline, r.Declined == 0, r.Mode)
				require.True(t, r.Balanced, r.Mode)
			}
			plain, at := report.Results[0], report.Results[1]
			require.Greater(t, *at.Allocations, *plain.Allocations)
			if database.driver == "sqlite" {
				require.Nil(t, at.Statements)
				require.Nil(t, at.DatabaseCPU)
				return
			}
			require.Empty(t, report.Skipped)
			require.InDelta(t, 9, *plain.Statements, 0.9, "five, and two BEGINs and COMMITs; pgx also pings")
			require.Equal(t, map[string]float64{"mysql": 5, "pgx": 0.5}[database.driver], *plain.Prepares)
			require.Greater(t, *at.Statements, *plain.Statements)
			require.Greater(t, *at.Bytes, *plain.Bytes)
		})
	}
}

// The hand-written modes, floor and tcc, work only if each statement has the correct row and inverse.
func TestEveryKindOfOrderCommitsAndCancels(t *testing.T) {
	t.Parallel()
	o := tenOrders(t, Server{"sqlite", t.TempDir()}, "small-pool", "two-rows", "tpcc", "wide")
	for i, w := range o.Workloads {
		o.Workloads[i] = decliningAfterSix(w)
	}
	var err error
	o.Modes, err = Select(allModes(t), []string{"floor", "tcc"})
	require.NoError(t, err)
	report, err := Run(t.Context(), o)
	require.NoError(t, err)
	for _, r := range report.Results {
		require.True(t, r.Balanced && r.Failed == 0, report.Markdown())
	}
}

func TestAMissingRollbackUnbalancesTheBooks(t *testing.T) {
	t.Parallel()
	o := tenOrders(t, Server{"sqlite", t.TempDir()}, "flash-sale")
	o.Modes = []Mode{{Name: "broken", Open: openPlain}}
	o.Settle = 0
	report, err := Run(t.Context(), o)
	require.NoError(t, err)
	require.ErrorContains(t, report.Err(), "stock changed by -10, but the committed orders amount to -9")
	require.Contains(t, report.Markdown(), "WRONG")
}

func TestAnInterruptedRunLeavesTheServerAsItWas(t *testing.T) {
	for _, database := range databases[1:] {
		t.Run(database.name, func(t *testing.T) {
			t.Parallel()
			server := Server{database.driver, database.start(t)}
			db, err := sql.Open(server.Driver, server.DSN)
			require.NoError(t, err)
			defer db.Close()
			require.NoError(t, counterTable("stock", 1).create(t.Context(), db))

			ctx, interrupt := context.WithCancel(t.Context())
			defer interrupt()
			var scratch [2]string
			o := tenOrders(t, server, "flash-sale")
			o.Modes = []Mode{{Name: "interrupted", Open: func(_ context.Context, s Setup) (Service, error) {
				scratch = s.DSN
				p, err := s.Open(sql.Open)
				return Service{Close: p.Close, Place: func(ctx context.Context, o Order) error {
					interrupt()
					return o.Run(ctx, p)
				}}, err
			}}}
			_, err = Run(ctx, o)
			require.ErrorIs(t, err, context.Canceled)

			var n int
			require.NoError(t, db.QueryRow("SELECT n FROM stock").Scan(&n))
			require.Equal(t, 1_000_000_000, n)
			require.Error(t, db.QueryRow("SELECT COUNT(*) FROM undo_log").Scan(&n))
			for _, dsn := range scratch {
				name := regexp.MustCompile(`qiao_bench_\w+`).FindString(dsn)
				require.NotEmpty(t, name)
				query := "SELECT COUNT(*) FROM information_schema.schemata WHERE schema_name = '" + name + "'"
				require.NoError(t, db.QueryRow(query).Scan(&n))
				require.Zero(t, n)
			}
		})
	}
}

func TestFailuresAreCountedByCause(t *testing.T) {
	var r Result
	counts := tally{result: &r}
	conflict := fmt.Errorf("commit: %w", tm.ErrLockConflict)
	for _, err := range []error{
		nil, ErrDeclined, conflict, conflict, errors.Join(conflict, &mysql.MySQLError{Number: 1213}),
		errors.Join(ErrDeclined, tm.ErrHeuristic), os.ErrClosed,
	} {
		counts.record(Order{}, time.Now(), err)
	}
	byCause := map[string]int{}
	for _, f := range r.Failures {
		byCause[f.Cause] = f.Count
	}
	require.Equal(t, map[string]int{"lock conflict": 2, "database deadlock": 1, "rollback error": 1, "other": 1}, byCause)
	require.Equal(t, []int{1, 1, 5}, []int{r.Committed, r.Declined, r.Failed})
}
