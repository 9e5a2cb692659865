package adoption_test

import (
	"context"
	"errors"
	"flag"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"gorm.io/gorm"

	"github.com/qiao-tx/qiao/datasource"
	"github.com/qiao-tx/qiao/server/servertest"
	"github.com/qiao-tx/qiao/tm"
)

var rounds = flag.Int("rounds", 10, "requests of each worker in TestOtherWritersUnderLoad")

var errDeclined = errors.New("the payment is declined")

type product struct{ ID, Stock, Price int }

type cartItem struct {
	ID       int
	Shopper  int `gorm:"uniqueIndex"`
	Quantity int
}

type sale struct{ ID, Quantity int }

func checkOut(db *gorm.DB, shopper int) error {
	var item cartItem
	if found := db.Find(&item, "shopper = ?", shopper); found.RowsAffected == 0 {
		return found.Error
	}
	if deleted := db.Delete(&item); deleted.Error != nil || deleted.RowsAffected == 0 {
		return deleted.Error
	}
	if err := db.Create(&sale{Quantity: item.Quantity}).Error; err != nil {
		return err
	}
	return db.Model(&product{ID: 1}).Update("stock", gorm.Expr("stock - ?", item.Quantity)).Error
}

// addToCart finds or creates the shopper's cart item, and increments its quantity. It starts again if a checkout
// deletes the row between the two statements.
func addToCart(db *gorm.DB, shopper int) error {
	for {
		var item cartItem
		if err := db.FirstOrCreate(&item, cartItem{Shopper: shopper}).Error; err != nil {
			return err
		}
		if updated := db.Model(&item).Update("quantity", item.Quantity+1); updated.Error != nil || updated.RowsAffected > 0 {
			return updated.Error
		}
	}
}

// raisePrice saves the whole row, including the stock that it has loaded, as an admin page does.
func raisePrice(db *gorm.DB) error {
	var p product
	if err := db.First(&p, 1).Error; err != nil {
		return err
	}
	p.Price++
	return db.Save(&p).Error
}

// This test follows the advice in docs/at.md: every writer of a shared table uses Run with retries.
func TestOtherWritersUnderLoad(t *testing.T) {
	onEachServer(t, func(t *testing.T, server string) {
		c, db := startService(t, servertest.Start(t), newDatabase(t, server))
		orm := openGORM(t, db, server)
		require.NoError(t, orm.AutoMigrate(&product{}, &cartItem{}, &sale{}))
		require.NoError(t, orm.WithContext(datasource.AllowLocal(t.Context())).Create(&product{ID: 1}).Error)

		var workers sync.WaitGroup
		var conflicts atomic.Int64
		start := func(name string, work func(db *gorm.DB, shopper int) error) (commits *atomic.Int64) {
			commits = new(atomic.Int64)
			for shopper := 1; shopper <= 2; shopper++ {
				workers.Go(func() {
					for range *rounds {
						err := c.TM().Run(t.Context(), tm.Options{Name: name, Retries: 3}, func(ctx context.Context) error {
							return work(orm.WithContext(ctx), shopper)
						})
						if !assert.NotErrorIs(t, err, tm.ErrHeuristic, name) {
							return
						}
						switch {
						case err == nil:
							commits.Add(1)
						case errors.Is(err, tm.ErrLockConflict): // a busy machine can use up the retries
							conflicts.Add(1)
						default:
							assert.ErrorIs(t, err, errDeclined, name)
						}
					}
				})
			}
			return commits
		}
		added := start("add-to-cart", addToCart)
		start("checkout", checkOut)
		start("checkout", func(db *gorm.DB, shopper int) error {
			if err := checkOut(db, shopper); err != nil {
				return err
			}
			return errDeclined
		})
		raised := start("admin", func(db *gorm.DB, _ int) error { return raisePrice(db) })
		restocked := start("cron", func(db *gorm.DB, _ int) error { return db.Exec("UPDATE products SET stock = stock + 1").Error })
		workers.Wait()

		sold := number(t, db, "SELECT COALESCE(SUM(quantity), 0) FROM sales")
		t.Logf("%d items sold; %d of %d requests used up their retries", sold, conflicts.Load(), 10**rounds)
		assert.Positive(t, min(added.Load(), raised.Load(), restocked.Load()))
		assert.Equal(t, added.Load()-sold, number(t, db, "SELECT COALESCE(SUM(quantity), 0) FROM cart_items"))
		assert.Equal(t, restocked.Load()-sold, number(t, db, "SELECT stock FROM products"))
		assert.Equal(t, raised.Load(), number(t, db, "SELECT price FROM products"))
	})
}

func TestFindOrCreateDuringADeclinedCheckout(t *testing.T) {
	onEachServer(t, func(t *testing.T, server string) {
		cfg := newDatabase(t, server)
		cfg.LockWait = 50 * time.Millisecond
		c, db := startService(t, servertest.Start(t), cfg)
		orm := openGORM(t, db, server)
		require.NoError(t, orm.AutoMigrate(&product{}, &cartItem{}, &sale{}))
		require.NoError(t, addToCart(orm.WithContext(datasource.AllowLocal(t.Context())), 1))

		err := c.TM().Run(t.Context(), tm.Options{}, func(ctx context.Context) error {
			require.NoError(t, checkOut(orm.WithContext(ctx), 1))
			err := c.TM().Run(t.Context(), tm.Options{}, func(ctx context.Context) error { return addToCart(orm.WithContext(ctx), 1) })
			assert.ErrorIs(t, err, tm.ErrLockConflict)
			return errDeclined
		})
		require.ErrorIs(t, err, errDeclined)
		require.EqualValues(t, 1, number(t, db, "SELECT COUNT(*) FROM cart_items"))
	})
}
