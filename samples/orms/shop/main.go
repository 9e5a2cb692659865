// Command shop is a small shop written with GORM. It has two services, each with its own database, and one global
// transaction spans both.
//
// With a coordinator on 127.0.0.1:8091, run "go run ./shop" in samples/orms.
package main

import (
	"context"
	"database/sql"
	"errors"
	"log"
	"path/filepath"

	"github.com/libtnb/sqlite"
	"gorm.io/gorm"

	"github.com/qiao-tx/qiao/client"
	"github.com/qiao-tx/qiao/datasource"
	"github.com/qiao-tx/qiao/tm"
)

func main() {
	if err := run(context.Background(), "127.0.0.1:8091", "."); err != nil {
		log.Fatal(err)
	}
}

// run places a few orders. The databases are SQLite files in dir.
func run(ctx context.Context, coordinator, dir string) error {
	c, err := client.Open(ctx, client.Config{Addresses: []string{coordinator}, ApplicationID: "shop"})
	if err != nil {
		return err
	}
	defer c.Close(ctx) // the error is ignored, because the process exits next
	orders, err := open(ctx, c, filepath.Join(dir, "orders.db"))
	if err != nil {
		return err
	}
	stock, err := open(ctx, c, filepath.Join(dir, "stock.db"))
	if err != nil {
		return err
	}

	s := &shop{tm: c.TM(), orders: orderService{orders}, stock: stockService{stock}}
	if err := s.prepare(ctx); err != nil {
		return err
	}
	baskets := []map[string]int{{"lamp": 1, "chair": 2}, {"lamp": 1000}, {"chair": 3}}
	for _, basket := range baskets {
		order, err := s.buy(ctx, "ann", basket)
		if err != nil {
			log.Printf("%v: refused: %v", basket, err)
			continue
		}
		log.Printf("%v: order %d for %d cents", basket, order.ID, order.Payment.Cents)
	}
	return nil
}

// open returns a GORM handle for a SQLite file that takes part in global transactions.
func open(ctx context.Context, c *client.Client, file string) (*gorm.DB, error) {
	// Qiao deletes the undo records of committed transactions in the background. The busy timeout lets the shop's
	// statements wait for those deletions instead of failing.
	dsn := file + "?_pragma=busy_timeout(10000)"
	if err := createUndoTable(ctx, dsn); err != nil {
		return nil, err
	}
	db, err := datasource.Open(ctx, c.RM(), datasource.Config{Driver: "sqlite", DSN: dsn})
	if err != nil {
		return nil, err
	}
	return gorm.Open(sqlite.New(sqlite.Config{Conn: db}), &gorm.Config{})
}

// createUndoTable creates the table in which AT mode stores its undo records. A real service would do this in its
// migrations.
func createUndoTable(ctx context.Context, dsn string) error {
	db, err := sql.Open("sqlite", dsn)
	if err != nil {
		return err
	}
	return errors.Join(datasource.CreateUndoTable(ctx, db, datasource.SQLite), db.Close())
}

// shop runs global transactions over the order service and the stock service.
type shop struct {
	tm     *tm.Manager
	orders orderService
	stock  stockService
}

// prepare creates the tables and their initial rows.
func (s *shop) prepare(ctx context.Context) error {
	ctx = datasource.AllowLocal(ctx) // these writes belong to no global transaction
	if err := s.orders.migrate(ctx); err != nil {
		return err
	}
	if err := s.stock.migrate(ctx); err != nil {
		return err
	}
	if err := s.orders.deposit(ctx, "ann", 100_00); err != nil {
		return err
	}
	return s.stock.db.WithContext(ctx).Save(&[]Product{{"lamp", 30_00, 10}, {"chair", 25_00, 10}}).Error
}

// buy takes the basket from the stock and places the order, in one global transaction. It changes both databases or
// neither.
func (s *shop) buy(ctx context.Context, customer string, basket map[string]int) (order *Order, err error) {
	err = s.tm.Run(ctx, tm.Options{Name: "buy"}, func(ctx context.Context) error {
		var items []Item
		for code, quantity := range basket {
			item, err := s.stock.take(ctx, code, quantity)
			if err != nil {
				return err
			}
			items = append(items, item)
		}
		order, err = s.orders.place(ctx, customer, items)
		return err
	})
	return order, err
}

// cancel undoes an order in both databases, or in neither.
func (s *shop) cancel(ctx context.Context, id uint) error {
	return s.tm.Run(ctx, tm.Options{Name: "cancel"}, func(ctx context.Context) error {
		order, err := s.orders.cancel(ctx, id)
		if err != nil {
			return err
		}
		for _, item := range order.Items {
			if err := s.stock.put(ctx, item.Product, item.Quantity); err != nil {
				return err
			}
		}
		return nil
	})
}
