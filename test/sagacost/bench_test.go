//go:build unix

package sagacost

import (
	"flag"
	"fmt"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

var (
	durationFlag = flag.Duration("duration", 3*time.Second, "how long BenchmarkSagas starts new sagas in each measurement")
	delaysFlag   = flag.String("delays", "0,1ms,40ms", "comma-separated delays that BenchmarkSagas adds to each round trip")
	callersFlag  = flag.String("callers", "1,32", "comma-separated numbers of concurrent callers for BenchmarkSagas")
)

// BenchmarkSagas compares Qiao's sagas with the minimal logged saga, and prints a Markdown table.
// Run it with -benchtime 1x, as "make sagas" does.
func BenchmarkSagas(b *testing.B) {
	delays := parseList(b, "-delays", *delaysFlag, time.ParseDuration, 0)
	callerCounts := parseList(b, "-callers", *callersFlag, strconv.Atoi, 1)
	b.Setenv("QIAO_TEST_FSYNC", "1") // by default, testenv starts its servers without fsync

	var rows []string
	for _, server := range servers {
		b.Run(server.name, func(b *testing.B) {
			for _, delay := range delays {
				for _, callers := range callerCounts {
					b.Run(fmt.Sprintf("delay=%v/callers=%d", delay, callers), func(b *testing.B) {
						minimal, qiao := compare(b, server, delay, callers)
						// These metrics show the progress of the run.
						b.ReportMetric(0, "ns/op")
						b.ReportMetric(minimal.rate, "minimal-sagas/s")
						b.ReportMetric(qiao.rate, "qiao-sagas/s")
						rows = append(rows, fmt.Sprintf("| %s | %g ms | %d | %.2f | %.2f | %.2f | %.1f | %.2f | %.2f |",
							server.name, float64(delay)/float64(time.Millisecond), callers,
							minimal.rate, qiao.rate, qiao.rate/minimal.rate,
							minimal.roundTripsPerSaga(), qiao.roundTripsPerSaga(), qiao.busiestPerSaga()))
					})
				}
			}
		})
	}
	if len(rows) == 0 {
		return
	}
	fmt.Println()
	fmt.Println("| Database | Delay | Callers | Minimal, sagas/s | Qiao, sagas/s | Ratio " +
		"| Minimal, log round trips per saga | Qiao, log round trips per saga | Of these, on the busiest connection |")
	fmt.Println("|---|--:|--:|--:|--:|--:|--:|--:|--:|")
	fmt.Println(strings.Join(rows, "\n"))
	fmt.Println()
}

// compare measures both kinds of saga, each in a new database, and checks their results.
func compare(b *testing.B, s server, delay time.Duration, callers int) (minimal, qiao measurement) {
	minimalShop := openShop(openDurableDatabase(b, s), callers)
	minimal = minimalShop.measure(minimalShop.minimalSaga(), delay)
	minimalShop.checkMinimalSagas()

	qiaoShop := openShop(openDurableDatabase(b, s), callers)
	qiao = qiaoShop.measure(qiaoShop.qiaoSaga(), delay)
	qiaoShop.checkQiaoSagas()
	return minimal, qiao
}

// measure warms up, and then places orders for the time given by -duration.
func (s *shop) measure(place placeFunc, delay time.Duration) measurement {
	// The warm-up begins without the delay, so that many sagas open connections and prepare statements in a short time.
	// It continues with the delay, because the delay changes the sizes of batches, and with them the statements.
	const warmUp = 500 * time.Millisecond
	s.placeOrders(place, 1, warmUp)
	s.setDelay(delay)
	defer s.setDelay(0)
	s.placeOrders(place, 1, warmUp)
	return s.placeOrders(place, 1, *durationFlag)
}

// openDurableDatabase opens a database, and fails the benchmark unless its server flushes every commit to disk.
func openDurableDatabase(b *testing.B, s server) *database {
	d := openDatabase(b, s)
	query := "SELECT current_setting('fsync') = 'on' AND current_setting('synchronous_commit') <> 'off'"
	if s.driver == "mysql" {
		query = "SELECT @@innodb_flush_log_at_trx_commit = 1 AND COALESCE(@@innodb_flush_method, '') <> 'nosync'"
	}
	var durable bool
	require.NoError(b, d.admin.QueryRowContext(b.Context(), query).Scan(&durable))
	if !durable {
		b.Fatalf("%s does not flush commits to disk: run the benchmark without tests (-run '^$'), or configure your own server so that this is true: %s", s.name, query)
	}
	return d
}

// parseList parses the comma-separated values of a flag.
func parseList[T int | time.Duration](b *testing.B, name, list string, parse func(string) (T, error), lowest T) []T {
	var values []T
	for text := range strings.SplitSeq(list, ",") {
		value, err := parse(strings.TrimSpace(text))
		if err != nil {
			b.Fatalf("%s: %v", name, err)
		}
		if value < lowest {
			b.Fatalf("%s: %v is too small: want %v or more", name, value, lowest)
		}
		values = append(values, value)
	}
	return values
}
