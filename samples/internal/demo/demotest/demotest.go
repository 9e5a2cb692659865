// Package demotest contains the tests that every framework sample must pass. A sample's own test calls [Run].
package demotest

import (
	"context"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/internal/testing/testenv"
	"github.com/qiao-tx/qiao/samples/internal/demo"
	"github.com/qiao-tx/qiao/server/servertest"
	"github.com/qiao-tx/qiao/tm"
)

// Open starts a coordinator, and returns an Env with three new databases. The database function creates an empty
// database and returns its DSN. The Env is closed when the test ends.
func Open(t *testing.T, driver string, database func(testing.TB) string) *demo.Env {
	dsn := map[string]string{"orders": database(t), "stock": database(t), "accounts": database(t)}
	env, err := demo.Open(t.Context(), servertest.Start(t), driver, func(name string) string { return dsn[name] })
	require.NoError(t, err)
	t.Cleanup(func() { assert.NoError(t, env.Close(context.Background())) })
	return env
}

// Run tests a sample. It checks the output of the sample's program on SQLite, and then tests concurrent and failing
// orders against the sample's services on MariaDB.
func Run(t *testing.T, start demo.Start) {
	t.Run("program", func(t *testing.T) {
		var out strings.Builder
		require.NoError(t, demo.Run(t.Context(), &out, start))
		assert.Equal(t, `ann orders 2 lamps: status 200, {Sold:2 InStock:98 Money:980}
carl orders 3 lamps: status 422, {Sold:2 InStock:98 Money:980}
ann orders 500 lamps: status 422, {Sold:2 InStock:98 Money:980}
`, out.String())
	})
	tests := map[string]func(*testing.T, shop){
		"concurrent orders": concurrentOrders,
		"locked row":        lockedRow,
		"refusals":          refusals,
		"last step":         lastStepFails,
	}
	for name, test := range tests {
		t.Run(name, func(t *testing.T) {
			env := Open(t, "mysql", testenv.MariaDB)
			url, stop, err := start(t.Context(), env)
			require.NoError(t, err)
			defer stop()
			test(t, shop{env, url})
		})
	}
}

// shop is a running sample, with the URL that accepts its orders.
type shop struct {
	*demo.Env
	url string
}

// order places an order, checks that the HTTP status is in want, and returns the status.
func (s shop) order(t *testing.T, customer string, lamps int, want ...int) int {
	status, body, err := demo.Order(t.Context(), s.url, customer, lamps)
	assert.NoError(t, err)
	assert.Contains(t, want, status, body)
	return status
}

// awaitSold waits until all three databases agree that exactly n lamps were sold.
func (s shop) awaitSold(t *testing.T, n int) {
	assert.EventuallyWithT(t, func(c *assert.CollectT) {
		books, err := s.Books(t.Context())
		require.NoError(c, err)
		assert.Equal(c, demo.Books{Sold: n, InStock: 100 - n, Money: 1000 - n*demo.Price}, books)
	}, time.Minute, 10*time.Millisecond)
}

// concurrentOrders mixes orders that can commit with orders that must roll back, and checks that the databases agree.
func concurrentOrders(t *testing.T, s shop) {
	var sold atomic.Int32
	var customers sync.WaitGroup
	for range 8 {
		customers.Go(func() {
			for range 3 {
				if s.order(t, "ann", 1, http.StatusOK, http.StatusConflict) == http.StatusOK {
					sold.Add(1)
				}
				s.order(t, "carl", 1, http.StatusUnprocessableEntity, http.StatusConflict)
			}
		})
	}
	customers.Wait()
	assert.Positive(t, sold.Load())
	s.awaitSold(t, int(sold.Load()))
}

// lockedRow checks that an order waits for a locked row, and then fails with a conflict. The frameworks' default
// timeouts would end that wait too early, so each sample has to raise them.
func lockedRow(t *testing.T, s shop) {
	require.NoError(t, s.Client.TM().Run(t.Context(), tm.Options{}, func(ctx context.Context) error {
		_, err := s.Stock.ExecContext(ctx, "UPDATE stock SET quantity = 99 WHERE item = 'lamp'")
		require.NoError(t, err)
		began := time.Now()
		s.order(t, "ann", 1, http.StatusConflict)
		assert.Greater(t, time.Since(began), 5*time.Second, "two attempts wait 3 s each")
		_, err = s.Stock.ExecContext(ctx, "UPDATE stock SET quantity = 100 WHERE item = 'lamp'")
		return err
	}))
	s.order(t, "ann", 1, http.StatusOK)
	s.awaitSold(t, 1)
}

// refusals checks that a series of refused orders does not open a circuit breaker.
func refusals(t *testing.T, s shop) {
	s.order(t, "ann", -1, http.StatusBadRequest)
	for range 30 {
		s.order(t, "carl", 1, http.StatusUnprocessableEntity)
	}
	s.order(t, "ann", 1, http.StatusOK)
	s.awaitSold(t, 1)
}

// lastStepFails makes the INSERT of the order fail. That is the last step, so its failure must roll back the work of
// both the RPC and the HTTP call.
func lastStepFails(t *testing.T, s shop) {
	_, err := s.Orders.ExecContext(t.Context(), "ALTER TABLE orders ADD CHECK (quantity > 1)")
	require.NoError(t, err)
	s.order(t, "ann", 1, http.StatusInternalServerError)
	s.awaitSold(t, 0)
}
