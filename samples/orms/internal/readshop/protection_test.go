package readshop

import (
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"

	"github.com/qiao-tx/qiao/internal/testing/testenv"
)

// maxPastOrders limits the table that the workloads "count" and "long-list" read. It is well above the 500 rows that a
// query's check covers. An order holds its products' locks while it reads the table, so with the benchmark's 30,000 rows
// a busy machine can keep the next buyer waiting beyond the default LockWait.
const maxPastOrders = 3000

// maxJobs shortens the queue, which takes a while to fill.
const maxJobs = 200

// The default settings must protect each workload, without making its orders fail or run one at a time.
func TestEachWorkloadIsProtected(t *testing.T) {
	testenv.Integration(t)
	for _, db := range []database{mariaDB, postgreSQL} {
		t.Run(db.name, func(t *testing.T) {
			t.Parallel()
			coordinator := testenv.Qiao(t).Address()
			t.Run("payments-overlap", func(t *testing.T) { checkPaymentsOverlap(t, deploy(t, coordinator, db, mode{}, workload{})) })
			for _, w := range workloads {
				w.pastOrders = min(w.pastOrders, maxPastOrders)
				w.jobs = min(w.jobs, maxJobs)
				t.Run(w.name, func(t *testing.T) { checkWorkload(t, deploy(t, coordinator, db, mode{}, w)) })
			}
		})
	}
}

// checkPaymentsOverlap checks that a whole order can run during the payment call of another order. Both orders read the
// same setting, category and best sellers, but buy different products.
func checkPaymentsOverlap(t *testing.T, d *deployment) {
	for _, calls := range [][]string{shopCalls, {"best-sellers", "buy-in-tx", pay}} {
		order := func(user uint) checkout {
			return checkout{Number: int(d.numbers.Add(1)), UserID: user, Cart: []uint{user * categoryCount}, Quantity: paidQuantity}
		}
		var overlapped atomic.Bool
		assert.NoError(t, d.place(order(1), calls, func() {
			assert.NoError(t, d.place(order(2), calls, func() { overlapped.Store(true) }))
		}))
		assert.True(t, overlapped.Load(), "two orders were never in their payment calls at once: %v", calls)
	}
	d.settle()
}

func checkWorkload(t *testing.T, d *deployment) {
	run := func(orders int) *tally {
		var total tally
		var started atomic.Int64
		d.run(&total, 8, 5*time.Millisecond, func() bool { return started.Add(1) <= int64(orders) })
		return &total
	}
	orders, allowedFailures := 80, 0
	switch d.workload.name {
	case "hot-row", "hot-row-replicas":
		run(64) // orders may fail until the coordinator has learned that the row's readers save it
		orders = 40
	case "get-by-id", "rare-save":
		// Colliding saves must fail. The benchmark measures how often they do; this test has too few orders for a tight
		// limit.
		allowedFailures = orders / 3
	case "count", "long-list":
		orders = 16
	}
	total := run(orders)
	t.Logf("%d of %d orders failed", total.Failed, total.Orders)
	assert.LessOrEqual(t, total.Failed, allowedFailures, "failed orders, such as %q", total.Errors)
	assert.Zero(t, d.lostUpdates(), "lost updates")
	assert.Zero(t, d.dirtyValues(), "dirty values")
}
