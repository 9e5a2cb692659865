package main

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"io"
	"path/filepath"
	"time"

	"dubbo.apache.org/dubbo-go/v3/client"
	_ "modernc.org/sqlite" // the driver "sqlite"

	"github.com/qiao-tx/qiao"
)

// run executes the whole example: it starts the services, places orders as a customer would, and checks the databases.
func run(ctx context.Context, out io.Writer, rpc, coordinator, dir string) (err error) {
	if rpc != "dubbo" && rpc != "triple" {
		return fmt.Errorf("--rpc %q: want dubbo or triple", rpc)
	}
	q, err := qiao.Connect(ctx, "dubbo-sample", coordinator)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, q.Close(context.WithoutCancel(ctx))) }()

	db, err := createDatabases(ctx, q, dir)
	if err != nil {
		return err
	}
	n, err := startServices(ctx, q, db, rpc)
	if err != nil {
		return err
	}
	orders, err := n.dial(ordersInterface)
	if err != nil {
		return err
	}
	if err := placeOrders(ctx, out, orders); err != nil {
		return err
	}
	if err := awaitShipping(ctx, db.orders); err != nil {
		return fmt.Errorf("wait for the shipping saga: %w", err)
	}
	return audit(ctx, out, db)
}

// createDatabases creates an SQLite database for each service, with only the application's own tables.
func createDatabases(ctx context.Context, q *qiao.App, dir string) (db databases, err error) {
	create := func(name string, statements ...string) (*sql.DB, error) {
		dsn := "file:" + filepath.Join(dir, name+".db") + "?_pragma=journal_mode(wal)&_pragma=busy_timeout(10000)"
		db, err := q.OpenDB(ctx, "sqlite", dsn)
		if err != nil {
			return nil, err
		}
		for _, statement := range statements {
			if _, err := db.ExecContext(qiao.AllowLocal(ctx), statement); err != nil {
				return nil, fmt.Errorf("create the database %s: %w", name, err)
			}
		}
		return db, nil
	}
	db.orders, err = create("orders", "CREATE TABLE orders (number TEXT PRIMARY KEY, n INTEGER NOT NULL, state TEXT NOT NULL)")
	if err != nil {
		return db, err
	}
	db.stock, err = create("stock", "CREATE TABLE stock (item TEXT PRIMARY KEY, n INTEGER NOT NULL)",
		"INSERT INTO stock VALUES ('hat', 10)")
	if err != nil {
		return db, err
	}
	db.points, err = create("points", "CREATE TABLE points (customer TEXT PRIMARY KEY, pending INTEGER NOT NULL, total INTEGER NOT NULL)",
		"INSERT INTO points VALUES ('ann', 0, 0)")
	return db, err
}

// placeOrders sends order 1 twice, as dubbo-go does after a timeout. It then sends order 2, which is rolled back because
// the stock is too low.
func placeOrders(ctx context.Context, out io.Writer, orders *client.Connection) error {
	var receipt string
	for _, label := range []string{"order 1", "order 1 again"} {
		if err := call(ctx, orders, &receipt, "Place", "1", int32(7)); err != nil {
			return fmt.Errorf("%s: %w", label, err)
		}
		fmt.Fprintf(out, "%s: %s\n", label, receipt)
	}
	err := call(ctx, orders, &receipt, "Place", "2", int32(7))
	if err == nil {
		return errors.New("order 2 was placed, though the stock had only 3 pieces left")
	}
	fmt.Fprintf(out, "order 2: rolled back: %v\n", err)
	return nil
}

// awaitShipping waits until all orders are shipped. Their sagas run in the background.
func awaitShipping(ctx context.Context, orders *sql.DB) error {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	for {
		var unshipped int
		err := orders.QueryRowContext(ctx, "SELECT COUNT(*) FROM orders WHERE state <> 'shipped'").Scan(&unshipped)
		if err != nil || unshipped == 0 {
			return err
		}
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-time.After(10 * time.Millisecond):
		}
	}
}

// audit checks that the three databases agree: the shipped quantity has left the stock, and has earned the same number
// of points.
func audit(ctx context.Context, out io.Writer, db databases) error {
	var ordered, shipped, left, pending, total int
	err := errors.Join(
		db.orders.QueryRowContext(ctx, "SELECT SUM(n), SUM(n * (state = 'shipped')) FROM orders").Scan(&ordered, &shipped),
		db.stock.QueryRowContext(ctx, "SELECT n FROM stock").Scan(&left),
		db.points.QueryRowContext(ctx, "SELECT pending, total FROM points").Scan(&pending, &total))
	if err != nil {
		return err
	}
	fmt.Fprintf(out, "books: ordered %d, left in stock %d of 10, points %d, reserved %d, shipped %d\n", ordered, left, total, pending, shipped)
	if ordered != 7 || left != 3 || total != 7 || pending != 0 || shipped != 7 {
		return errors.New("consistent: no")
	}
	fmt.Fprintln(out, "consistent: yes")
	return nil
}
