package main

import (
	"context"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"gorm.io/gorm"
	"gorm.io/gorm/logger"

	"github.com/qiao-tx/qiao/datasource"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
	"github.com/qiao-tx/qiao/samples/orms/ormtest"
	"github.com/qiao-tx/qiao/samples/orms/withgorm"
	"github.com/qiao-tx/qiao/server/servertest"
)

// The sample program must run unchanged, and must also run a second time on the same database files.
func TestTheProgram(t *testing.T) {
	coordinator := servertest.Start(t)
	dir := t.TempDir()
	for range 2 {
		require.NoError(t, run(t.Context(), coordinator, dir))
	}
}

func TestShop(t *testing.T) {
	testenv.Together(t, map[string]func(*testing.T){
		"MariaDB and PostgreSQL": func(t *testing.T) { testShop(t, ormtest.MariaDB, ormtest.PostgreSQL) },
		"SQLite and MySQL":       func(t *testing.T) { testShop(t, ormtest.SQLite, ormtest.MySQL) },
		"PostgreSQL and SQLite":  func(t *testing.T) { testShop(t, ormtest.PostgreSQL, ormtest.SQLite) },
	})
}

func testShop(t *testing.T, forOrders, forStock string) {
	e := ormtest.New(t)
	orders := e.Database(t, forOrders)
	stock := e.Database(t, forStock)
	s := &shop{tm: e.TM(), orders: orderService{handle(t, orders, forOrders)}, stock: stockService{handle(t, stock, forStock)}}
	require.NoError(t, s.prepare(t.Context()))

	var order *Order
	require.NoError(t, e.Run(t, func(ctx context.Context) (err error) {
		order, err = s.buy(ctx, "ann", map[string]int{"lamp": 1, "chair": 2})
		return err
	}, orders, stock))
	assert.Equal(t, int64(80_00), order.Payment.Cents)
	s.assertTotals(t, 20_00, 9, 8)

	// An order that is sold out or cannot be paid must leave both databases unchanged.
	var paid, left string
	remember := func() { paid, left = orders.Rows(t), stock.Rows(t) }
	remember()
	for want, basket := range map[error]map[string]int{errSoldOut: {"lamp": 10}, errNoMoney: {"chair": 1}} {
		err := e.Run(t, func(ctx context.Context) error {
			_, err := s.buy(ctx, "ann", basket)
			return err
		}, orders, stock)
		require.ErrorIs(t, err, want)
		assert.Equal(t, paid, orders.Rows(t))
		assert.Equal(t, left, stock.Rows(t))
	}

	require.NoError(t, e.Run(t, func(ctx context.Context) error { return s.cancel(ctx, order.ID) }, orders, stock))
	s.assertTotals(t, 100_00, 10, 10)
}

// assertTotals checks Ann's balance and the numbers of lamps and chairs in stock.
func (s *shop) assertTotals(t *testing.T, cents int64, lamps, chairs int) {
	t.Helper()
	var account Account
	require.NoError(t, s.orders.db.Take(&account, "customer = ?", "ann").Error)
	var products []Product
	require.NoError(t, s.stock.db.Order("code").Find(&products).Error)
	assert.Equal(t, cents, account.Cents)
	assert.Equal(t, []Product{{"chair", 25_00, chairs}, {"lamp", 30_00, lamps}}, products)
}

func handle(t *testing.T, d *ormtest.Database, server string) *gorm.DB {
	t.Helper()
	db, err := withgorm.Open(d.DB, server)
	require.NoError(t, err)
	db.Logger = logger.Discard
	return db
}

// When customers buy at the same time, the goods that they receive must match their payments.
func TestManyCustomers(t *testing.T) {
	e := ormtest.New(t)
	orders := e.Database(t, ormtest.PostgreSQL)
	stock := e.Database(t, ormtest.MariaDB)
	s := &shop{tm: e.TM(), orders: orderService{handle(t, orders, ormtest.PostgreSQL)}, stock: stockService{handle(t, stock, ormtest.MariaDB)}}
	require.NoError(t, s.prepare(t.Context()))
	var (
		customers sync.WaitGroup
		mu        sync.Mutex
		sold      int
	)
	for _, name := range []string{"bob", "carl", "dora", "eve"} {
		require.NoError(t, s.orders.deposit(datasource.AllowLocal(t.Context()), name, 100_00))
		customers.Go(func() {
			for range 5 {
				if _, err := s.buy(t.Context(), name, map[string]int{"chair": 1}); err == nil {
					mu.Lock()
					sold++
					mu.Unlock()
				}
			}
		})
	}
	customers.Wait()
	// Wait for the undo records to disappear, because the coordinator may still be retrying a failed rollback.
	for _, d := range []*ormtest.Database{orders, stock} {
		require.Eventually(t, func() bool {
			var n int
			return d.DB.QueryRowContext(t.Context(), "SELECT COUNT(*) FROM undo_log").Scan(&n) == nil && n == 0
		}, time.Minute, 5*time.Millisecond, "undo records")
	}
	var left Product
	require.NoError(t, s.stock.db.Take(&left, "code = ?", "chair").Error)
	assert.Equal(t, 10-sold, left.Quantity)
	var paid int64
	require.NoError(t, s.orders.db.Model(&Payment{}).Select("COALESCE(SUM(cents), 0)").Scan(&paid).Error)
	assert.Equal(t, int64(sold)*25_00, paid)
}
