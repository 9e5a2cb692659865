package counter_test

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"

	"github.com/qiao-tx/qiao/internal/testing/testenv"
	"github.com/qiao-tx/qiao/tm"
)

var orders = flag.Int("orders", 0, "measure the rate of each pattern with so many orders of each buyer")

// Concurrent buyers order the same item, and a tenth of the payments are declined. No order may fail for any other
// reason. With the flag -orders, this test is the benchmark of docs/counters.md.
func TestPatterns(t *testing.T) {
	t.Run("MariaDB", func(t *testing.T) { runPatterns(newShop(t, "mysql", testenv.MariaDB(t))) })
	t.Run("PostgreSQL", func(t *testing.T) { runPatterns(newShop(t, "pgx", testenv.PostgreSQL(t))) })
}

func runPatterns(s *shop) {
	const soldOut, stock = "UPDATE stock SET note = 'out' WHERE id = 1 AND n = 0", 1_000_000
	buyers := 5
	each := 2
	payment := time.Duration(0)
	if *orders > 0 {
		buyers, each, payment = 16, *orders, 100*time.Millisecond
	}
	var plain float64
	for _, p := range []struct {
		name, counters string
		branches       [][]string
		n, m           int // the amounts by which one order changes the columns n and m
	}{
		{"a plain debit", "stock.n", [][]string{{take}}, -1, 0},
		{"debit and tally in one statement", "stock.n, stock.m up", [][]string{{sell}}, -1, 1},
		{"a merchant's account", "stock.m up", [][]string{{"UPDATE stock SET m = m + 25 WHERE id = 1"}}, 0, 25},
		{"a quota", "stock.m up", [][]string{{tally + " AND m < n"}}, 0, 1},
		{"debit, then sold out", "stock.n", [][]string{{take, soldOut}}, -1, 0},
		{"debit and tally in two statements", "stock.n, stock.m up", [][]string{{take, tally}}, -1, 1},
		{"debit and tally in two branches", "stock.n, stock.m up", [][]string{{take}, {tally}}, -1, 1},
	} {
		s.outside(fmt.Sprint("UPDATE stock SET m = 0, n = ", stock))
		s.cfg.Counters = p.counters
		s.open(s.client.RM())
		s.db.SetMaxIdleConns(buyers)
		var sold atomic.Int64
		var all sync.WaitGroup
		began := time.Now()
		for buyer := range buyers {
			branches := slices.Clone(p.branches)
			if buyer%2 == 1 {
				slices.Reverse(branches)
			}
			all.Go(func() {
				for i := range each {
					if s.buy(branches, payment, (buyer*3+i)%10 == 0) {
						sold.Add(1)
					}
				}
			})
		}
		all.Wait()
		count := int(sold.Load())
		rate := float64(count) / time.Since(began).Seconds()
		if plain == 0 {
			plain = rate
		}
		s.Logf("%-34s %4.0f orders/s %4.0f %%", p.name, rate, 100*rate/plain)
		s.begin().exec("SELECT n FROM stock WHERE id = 1 FOR UPDATE").commit() // waits for the last rollback
		assert.Equal(s, fmt.Sprint(stock+p.n*count, p.m*count), s.stock("n")+" "+s.stock("ROUND(m)"), p.name)
	}
}

// buy runs one order in a global transaction, and reports whether it committed.
func (s *shop) buy(branches [][]string, payment time.Duration, decline bool) bool {
	declined := errors.New("declined")
	err := s.client.TM().Run(s.Context(), tm.Options{Timeout: 5 * time.Minute}, func(ctx context.Context) (err error) {
		for _, statements := range branches {
			if len(statements) == 1 {
				_, err = s.db.ExecContext(ctx, statements[0])
			} else {
				err = order{shop: s, ctx: ctx}.tryTx(statements...)
			}
			if err != nil {
				return err
			}
		}
		time.Sleep(payment) // simulates the call to the payment service
		if decline {
			return declined
		}
		return nil
	})
	return !errors.Is(err, declined) && assert.NoError(s, err)
}
