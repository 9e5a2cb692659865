package main

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"io"
	"path/filepath"
	"time"

	dubboclient "dubbo.apache.org/dubbo-go/v3/client"
	_ "modernc.org/sqlite" // the driver "sqlite"

	"github.com/qiao-tx/qiao/client"
	qiaodubbo "github.com/qiao-tx/qiao/client/dubbo"
	"github.com/qiao-tx/qiao/datasource"
	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/protocol/xid"
	"github.com/qiao-tx/qiao/rm"
	"github.com/qiao-tx/qiao/tm"
)

const callTimeout = 5 * time.Second

// orderService is the order service. It begins the global transactions, and calls the stock and points services.
type orderService struct {
	tm            *tm.Manager
	db            *sql.DB
	stock, points *dubboclient.Connection
	out           io.Writer
}

// place inserts an order, reserves its points and takes its pieces from the stock, in one global transaction. An error
// in any step rolls back the earlier steps.
func (o *orderService) place(ctx context.Context, id, quantity int32) error {
	return o.tm.Run(ctx, tm.Options{Name: "place-order"}, func(ctx context.Context) error {
		fmt.Fprintf(o.out, "order %d of %d pieces: transaction %s\n", id, quantity, xid.FromContext(ctx))
		if _, err := o.db.ExecContext(ctx, "INSERT INTO orders (id, item, n) VALUES (?, 'hat', ?)", id, quantity); err != nil {
			return err
		}
		var granted bool
		// Like a Java consumer, pass an empty action context. The provider fills it in.
		if err := o.call(ctx, o.points, &granted, "Prepare", &qiaodubbo.BusinessActionContext{}, "ann", quantity); err != nil {
			return err
		}
		var left int32
		if err := o.call(ctx, o.stock, &left, "Take", "hat", quantity); err != nil {
			return err
		}
		fmt.Fprintf(o.out, "  written; points reserved; %d left in stock\n", left)
		return nil
	})
}

// call invokes a Dubbo method. It passes the timeout with each call, because with the dubbo protocol dubbo-go ignores
// other timeout settings here.
func (o *orderService) call(ctx context.Context, c *dubboclient.Connection, reply any, method string, args ...any) error {
	return c.CallUnary(ctx, args, reply, method, dubboclient.WithCallRequestTimeout(callTimeout))
}

// setupStatements holds the statements that set up each service's database.
var setupStatements = map[string][]string{
	"orders": {"CREATE TABLE orders (id INTEGER PRIMARY KEY, item TEXT NOT NULL, n INTEGER NOT NULL)"},
	"stock":  {"CREATE TABLE stock (item TEXT PRIMARY KEY, n INTEGER NOT NULL)", "INSERT INTO stock VALUES ('hat', 10)"},
	"points": {"CREATE TABLE points (customer TEXT PRIMARY KEY, pending INTEGER NOT NULL, total INTEGER NOT NULL)",
		"INSERT INTO points VALUES ('ann', 0, 0)"},
}

// run executes the whole example. It places two orders; the second is rolled back because the stock is too low.
func run(ctx context.Context, out io.Writer, rpc, coordinator, dir string) (err error) {
	if rpc != "dubbo" && rpc != "triple" {
		return fmt.Errorf("--rpc %q: want dubbo or triple", rpc)
	}

	qiaodubbo.Register(qiaodubbo.Config{})
	c, err := client.Open(ctx, client.Config{Addresses: []string{coordinator}, ApplicationID: "dubbo-sample", Preset: 2})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, c.Close(context.WithoutCancel(ctx))) }()

	// The ordinary connections in plainDBs do not take part in global transactions.
	plainDBs := make(map[string]*sql.DB)
	for name, ddl := range setupStatements {
		db, err := createDatabase(ctx, filepath.Join(dir, name+".db"), ddl)
		if err != nil {
			return fmt.Errorf("create database %s: %w", name, err)
		}
		defer db.Close()
		plainDBs[name] = db
	}
	o, err := startServices(ctx, out, rpc, c, dir, plainDBs["points"])
	if err != nil {
		return err
	}

	if err := o.place(ctx, 1, 7); err != nil {
		return fmt.Errorf("order 1: %w", err)
	}
	err = o.place(ctx, 2, 7)
	if err == nil {
		return errors.New("order 2 was placed, though the stock had only 3 pieces left")
	}
	fmt.Fprintf(out, "  rolled back: %v\n", err)
	return audit(ctx, out, plainDBs)
}

// startServices starts the stock and points services, and returns an order service that is connected to them.
func startServices(ctx context.Context, out io.Writer, rpc string, c *client.Client, dir string, pointsDB *sql.DB) (*orderService, error) {
	o := &orderService{tm: c.TM(), out: out}
	var err error
	o.db, err = openATDatabase(ctx, c.RM(), dir, "orders")
	if err != nil {
		return nil, err
	}
	stockDB, err := openATDatabase(ctx, c.RM(), dir, "stock")
	if err != nil {
		return nil, err
	}
	points, err := newPoints(ctx, c.RM(), pointsDB)
	if err != nil {
		return nil, err
	}

	endpoint, err := serve(rpc, map[string]any{stockInterface: &Stock{stockDB}, pointsInterface: points})
	if err != nil {
		return nil, err
	}
	o.stock, err = endpoint.dial(stockInterface)
	if err != nil {
		return nil, err
	}
	o.points, err = endpoint.dial(pointsInterface)
	return o, err
}

func dsn(path string) string {
	return "file:" + path + "?_pragma=journal_mode(wal)&_pragma=busy_timeout(10000)"
}

// createDatabase creates a service's database, including the undo table that AT mode needs.
func createDatabase(ctx context.Context, path string, ddl []string) (*sql.DB, error) {
	db, err := sql.Open("sqlite", dsn(path))
	if err != nil {
		return nil, err
	}
	for _, statement := range ddl {
		if _, err := db.ExecContext(ctx, statement); err != nil {
			return nil, errors.Join(err, db.Close())
		}
	}
	return db, datasource.CreateUndoTable(ctx, db, schema.SQLite)
}

// openATDatabase returns a database whose statements take part in global transactions.
func openATDatabase(ctx context.Context, c rm.Coordinator, dir, name string) (*sql.DB, error) {
	return datasource.Open(ctx, c, datasource.Config{Driver: "sqlite", DSN: dsn(filepath.Join(dir, name+".db"))})
}

// audit checks that the three databases agree: the ordered quantity has left the stock, and has earned the same number
// of points.
func audit(ctx context.Context, out io.Writer, plainDBs map[string]*sql.DB) error {
	var ordered, left, pending, total int
	err := errors.Join(
		plainDBs["orders"].QueryRowContext(ctx, "SELECT SUM(n) FROM orders").Scan(&ordered),
		plainDBs["stock"].QueryRowContext(ctx, "SELECT n FROM stock").Scan(&left),
		plainDBs["points"].QueryRowContext(ctx, "SELECT pending, total FROM points").Scan(&pending, &total))
	if err != nil {
		return err
	}
	fmt.Fprintf(out, "books: ordered %d, left in stock %d of 10, points %d, reserved %d\n", ordered, left, total, pending)
	if ordered != 7 || left != 3 || total != 7 || pending != 0 {
		return errors.New("consistent: no")
	}
	fmt.Fprintln(out, "consistent: yes")
	return nil
}
