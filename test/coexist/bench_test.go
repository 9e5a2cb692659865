//go:build linux

package coexist

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"
)

// giveUpAfter bounds each wait of a neighbour in the benchmark.
const giveUpAfter = 10 * time.Second

// BenchmarkNeighbours prints the table for docs/benchmarks.md.
func BenchmarkNeighbours(b *testing.B) {
	rows := []string{
		"| Database | Load | Mode | Backup | `--single-transaction` | Migration | With `NOWAIT` | Connections in use |",
		"|---|---|---|--:|--:|--:|--:|--:|",
	}
	for _, server := range servers() {
		for _, load := range []load{lowRate, highRate} {
			for _, mode := range []mode{plain, at, xa} {
				b.Run(fmt.Sprintf("%s/%s/%s", server.name, load.name, mode), func(b *testing.B) {
					s := openShop(b, server)
					s.run(mode, load)
					rows = append(rows, fmt.Sprintf("| %s | %s | %s | %s |", server.name, load.name, mode, strings.Join(s.measure(), " | ")))
				})
			}
		}
	}
	fmt.Println(strings.Join(rows, "\n"))
}

func (s *shop) measure() []string {
	backup := s.medianWait(func(ctx context.Context) error { return s.dump(ctx) })
	snapshot := ""
	countSessions := "SELECT COUNT(*) - 1 FROM pg_stat_activity WHERE backend_type = 'client backend'"
	if s.driver == "mysql" {
		snapshot = s.medianWait(func(ctx context.Context) error { return s.dump(ctx, "--single-transaction") })
		countSessions = "SELECT COUNT(*) - 1 FROM information_schema.processlist WHERE db = DATABASE()"
	}
	var sessions string
	if err := s.admin.QueryRow(countSessions).Scan(&sessions); err != nil {
		s.Fatal(err)
	}
	const attempts = 100
	refused := 0
	for range attempts {
		time.Sleep(37 * time.Millisecond) // so that the attempt is not synchronized with the orders
		if s.migrateWithoutWaiting(s.Context()) != nil {
			refused++
		}
	}
	return []string{backup, snapshot, s.medianWait(s.migrate), fmt.Sprintf("%d %% fail", 100*refused/attempts), sessions}
}

// medianWait runs a neighbour five times, and returns its median duration, formatted for the table.
func (s *shop) medianWait(neighbour func(context.Context) error) string {
	waits := make([]time.Duration, 5)
	for i := range waits {
		s.awaitOrders(20)
		ctx, cancel := context.WithTimeout(s.Context(), giveUpAfter)
		began := time.Now()
		if err := neighbour(ctx); err != nil && ctx.Err() == nil {
			s.Fatal(err)
		}
		waits[i] = time.Since(began)
		cancel()
	}
	slices.Sort(waits)
	if median := waits[len(waits)/2]; median < giveUpAfter {
		return fmt.Sprintf("%.2f s", median.Seconds())
	}
	return fmt.Sprintf("over %.0f s", giveUpAfter.Seconds())
}
