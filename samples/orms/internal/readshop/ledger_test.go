package readshop

import (
	"errors"
	"maps"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/internal/testing/testenv"
)

// ledger records the reads and writes of all requests, to detect dirty values and lost updates afterwards.
type ledger struct {
	canRollBack bool // false for plain SQL, where the writes of a declined order stay

	mu         sync.Mutex
	rolledBack []int       // request numbers
	readsOf    map[int]int // request number -> how often other requests read a row that it saved
	oddStocks  int
	sold       map[uint]int // product ID -> quantity
	taxRaises  int
	jobsDone   map[uint]int // job ID -> how often it was done
}

func newLedger(canRollBack bool) *ledger {
	return &ledger{canRollBack: canRollBack, readsOf: map[int]int{}, sold: map[uint]int{}, jobsDone: map[uint]int{}}
}

func (l *ledger) record(c checkout, calls []string, err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.recordReads(c)
	if err != nil && (l.canRollBack || !errors.Is(err, errDeclined)) {
		l.rolledBack = append(l.rolledBack, c.Number)
		return
	}
	for _, call := range calls {
		switch {
		case call == "raise-tax":
			l.taxRaises++
		case call == "claim-job":
			l.jobsDone[c.Job.ID]++
		case strings.HasPrefix(call, "buy"):
			for _, id := range c.Cart {
				l.sold[id] += c.Quantity
			}
		}
	}
}

func (l *ledger) recordReads(c checkout) {
	writers := []int{c.Tax.SavedBy, c.Job.SavedBy}
	for _, product := range slices.Concat(c.Products, c.Displayed) {
		writers = append(writers, product.SavedBy)
		if l.canRollBack && product.SavedBy == 0 && product.Stock%paidQuantity != 0 {
			l.oddStocks++
		}
	}
	for _, order := range c.History {
		writers = append(writers, order.SavedBy)
	}
	for _, order := range c.Preorders {
		writers = append(writers, order.SavedBy)
	}
	for _, writer := range writers {
		if writer != c.Number {
			l.readsOf[writer]++
		}
	}
}

// dirtyValues counts dirty reads: rows that a query returned with another request's change, which was later rolled
// back. The results of count-orders and list-orders are not checked.
func (d *deployment) dirtyValues() int {
	d.ledger.mu.Lock()
	defer d.ledger.mu.Unlock()
	count := d.ledger.oddStocks
	for _, number := range d.ledger.rolledBack {
		count += d.ledger.readsOf[number]
	}
	return count
}

// lostUpdates compares the final stock, tax setting and jobs with the sum of the committed requests, and returns the
// difference as a number of updates. A job counts if it was done twice, or if its state is wrong.
func (d *deployment) lostUpdates() int {
	d.settle()
	var final checkout
	require.NoError(d.t, loadTax(d.db, &final))
	require.NoError(d.t, d.db.Find(&final.Products).Error)
	var doneJobs []uint
	require.NoError(d.t, d.db.Model(&Job{}).Where("state = 'done'").Pluck("id", &doneJobs).Error)
	d.ledger.mu.Lock()
	defer d.ledger.mu.Unlock()
	count := distance(final.Tax.Value, d.ledger.taxRaises)
	surplus := maps.Clone(d.ledger.jobsDone)
	for _, id := range doneJobs {
		surplus[id]--
	}
	for _, times := range surplus {
		count += distance(times, 0)
	}
	for _, product := range final.Products {
		units := distance(product.Stock, initialStock-d.ledger.sold[product.ID])
		count += (units + paidQuantity - 1) / paidQuantity
	}
	return count
}

func distance(a, b int) int { return max(a-b, b-a) }

// This test provokes each anomaly by running a second request during the payment call of the first.
func TestDetectorsFireWithoutCommittedReads(t *testing.T) {
	testenv.Integration(t)
	coordinator := testenv.Qiao(t).Address()
	for _, db := range []database{mariaDB, postgreSQL} {
		t.Run(db.name, func(t *testing.T) {
			d := deploy(t, coordinator, db, mode{uncheckedReads: true}, workload{jobs: 2})
			request := func(quantity int) checkout {
				return checkout{Number: int(d.numbers.Add(1)), UserID: 1, Cart: []uint{1}, Quantity: quantity}
			}
			second := func(calls ...string) func() {
				return func() { assert.NoError(t, d.place(request(paidQuantity), calls, func() {})) }
			}
			writes := []string{"browse", "buy", "raise-tax", pay}

			require.NoError(t, d.place(request(paidQuantity), writes, second("browse")))
			require.Zero(t, d.dirtyValues(), "the writer committed")

			require.ErrorIs(t, d.place(request(declinedQuantity), writes, second("browse")), errDeclined)
			require.Equal(t, 3, d.dirtyValues(), "the stock, the history and the setting")
			require.Zero(t, d.lostUpdates())

			require.NoError(t, d.place(request(paidQuantity), []string{"load-tax", pay, "raise-tax"}, second(loadAndSave...)))
			require.Equal(t, 1, d.lostUpdates())

			require.NoError(t, d.db.Model(&Product{}).Where("id = 1").Update("stock", initialStock).Error)
			require.Equal(t, 2, d.lostUpdates(), "the only sale was overwritten too")

			job := []string{"claim-job", pay}
			require.ErrorIs(t, d.place(request(declinedQuantity), job, second("claim-job")), errDeclined)
			require.Equal(t, 2, d.lostUpdates(), "the declined job is new again, and the other one is done")
			require.NoError(t, d.db.Model(&Job{}).Where("id = 2").Update("state", "new").Error)
			second("claim-job")()
			second("claim-job")()
			require.Equal(t, 3, d.lostUpdates(), "job 2 was done twice")
		})
	}
}
