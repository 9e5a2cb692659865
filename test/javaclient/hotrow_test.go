//go:build linux

package javaclient

import (
	"flag"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

var (
	hotFor      = flag.Duration("hot-for", 10*time.Second, "how long the benchmarks run each mix")
	hotPayment  = flag.Duration("hot-payment", 10*time.Millisecond, "the time from an order's write to its decision, on one row")
	hotCallers  = flag.Int("hot-callers", 16, "the callers in Java")
	hotGo       = flag.Int("hot-go-callers", 8, "the callers in Go")
	hotStyles   = flag.String("hot-styles", "autocommit,transactional,for-update,by-owner", "how Java writes the row")
	hotORM      = flag.String("hot-orm", "mybatis", "mybatis or jpa")
	hotDatabase = flag.String("hot-database", "MariaDB", "MariaDB, MySQL or PostgreSQL")
	hotSeata    = flag.String("hot-seata", newestSeata, "the version of Seata's client")
	hotRounds   = flag.Int("hot-rounds", 10, "the turns that both services take on rows of their own")
)

// startBoth starts the Spring service without Qiao's starter and with it, both with default settings, and warms them up.
func startBoth(b *testing.B) (s *stock, plain, starter seller) {
	s = openStock(b, stack{*hotORM, *hotDatabase, *hotSeata})
	const quiet = "-Dlogging.level.root=off"
	plain, starter = s.inJava(s.startJava(b, false, quiet)), s.inJava(s.startJava(b, true, quiet))
	for style := range strings.SplitSeq(*hotStyles, ",") {
		for _, service := range []seller{plain, starter} {
			require.Empty(b, s.sell(b.Context(), service, onOwnRows(style, lasting(*hotFor/2))).failures)
		}
	}
	return s, plain, starter
}

func lasting(d time.Duration) func() bool {
	end := time.Now().Add(d)
	return func() bool { return time.Now().Before(end) }
}

func onOwnRows(style string, more func() bool) load {
	return load{*hotCallers, func(caller int) (order, bool) { return order{style: style, account: caller}, more() }}
}

// BenchmarkHotRow has a Spring service debit one row, alone and beside Go.
func BenchmarkHotRow(b *testing.B) {
	s, plain, starter := startBoth(b)
	sell := func(place seller, callers int, style string) sales {
		return s.sell(b.Context(), place, onOneRow(callers, style, *hotPayment, lasting(*hotFor)))
	}
	fmt.Printf("%s; Go alone %s\n", s.stack, sell(s.inGo, *hotGo, "transactional"))
	for style := range strings.SplitSeq(*hotStyles, ",") {
		for i, service := range []seller{plain, starter} {
			alone := sell(service, *hotCallers, style)
			ofGo := make(chan sales)
			go func() { ofGo <- sell(s.inGo, *hotGo, "transactional") }()
			beside := sell(service, *hotCallers, style)
			fmt.Printf("%-13s %-7s  alone %-28s beside Go %-28s Go %s\n", style, []string{"Seata", "starter"}[i], alone, beside, <-ofGo)
			s.checkBooks(b)
		}
	}
}

// BenchmarkOwnRows shows what the starter costs without contention. The services take turns, since the machine's speed varies.
func BenchmarkOwnRows(b *testing.B) {
	s, plain, starter := startBoth(b)
	for style := range strings.SplitSeq(*hotStyles, ",") {
		rate := func(service seller) float64 {
			result := s.sell(b.Context(), service, onOwnRows(style, lasting(*hotFor/5)))
			require.Empty(b, result.failures)
			s.checkBooks(b)
			return result.rate()
		}
		var rates, ratios []float64
		for range *hotRounds {
			without := rate(plain)
			rates = append(rates, without)
			ratios = append(ratios, rate(starter)/without)
		}
		slices.Sort(rates)
		slices.Sort(ratios)
		median := len(ratios) / 2
		fmt.Printf("%-13s Seata %.0f/s; with the starter %.2f of that (median of %d, from %.2f to %.2f)\n",
			style, rates[median], ratios[median], len(ratios), ratios[0], ratios[len(ratios)-1])
	}
}
