// Package demo provides the setup that the framework samples share, such as those for Kratos and go-zero. It starts a
// coordinator, creates three databases, and places orders as a customer would. Each sample then only has to start its
// own services.
//
// Start reading at [Run].
package demo

import (
	"context"
	"database/sql"
	"errors"
	"flag"
	"fmt"
	"io"
	"log"
	"net/http"
	"os"
	"path/filepath"
	"strings"

	_ "modernc.org/sqlite" // the samples need no database server

	"github.com/qiao-tx/qiao"
	"github.com/qiao-tx/qiao/client"
	"github.com/qiao-tx/qiao/server/servertest"
)

// Price is the price of one item.
const Price = 10

// Env holds the Qiao client and the databases that a sample's services use. The services share one Env to keep the
// sample small. In production, each service is a separate process with its own client and one database.
type Env struct {
	App                     *qiao.App
	Client                  *client.Client
	Orders, Stock, Accounts *sql.DB
}

// Start starts a sample's services. It returns the URL that accepts orders, and a function that stops the services.
type Start func(ctx context.Context, env *Env) (url string, stop func(), err error)

// Main is the main function of a sample. It calls [Run], and exits the process if Run fails.
func Main(start Start) {
	flag.Usage = func() {
		fmt.Println("Places one order that commits and two that roll back. It has no flags. Example: go run .")
	}
	flag.Parse()
	if err := Run(context.Background(), os.Stdout, start); err != nil {
		log.Fatal(err)
	}
}

// Run starts a coordinator and the sample's services on temporary SQLite files, and places three orders. The first
// order commits, and the other two roll back. After each order, Run prints the HTTP status and the totals of the
// databases.
func Run(ctx context.Context, out io.Writer, start Start) error {
	dir, err := os.MkdirTemp("", "qiao-sample-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)

	coordinator, err := servertest.NewServer()
	if err != nil {
		return err
	}
	defer coordinator.Close()
	env, err := Open(ctx, coordinator.Address, "sqlite", func(name string) string {
		return filepath.Join(dir, name) + "?_pragma=busy_timeout(10000)"
	})
	if err != nil {
		return err
	}
	defer env.Close(ctx)

	url, stop, err := start(ctx, env)
	if err != nil {
		return err
	}
	defer stop()
	orders := []struct {
		customer string
		lamps    int
	}{{"ann", 2}, {"carl", 3}, {"ann", 500}}
	for _, order := range orders {
		status, _, err := Order(ctx, url, order.customer, order.lamps)
		if err != nil {
			return err
		}
		books, err := env.Books(ctx)
		if err != nil {
			return err
		}
		fmt.Fprintf(out, "%s orders %d lamps: status %d, %+v\n", order.customer, order.lamps, status, books)
	}
	return nil
}

// Open connects to the coordinator, and creates the tables in three empty databases. At first 100 lamps are in stock,
// the customer ann has a balance of 1000, and carl has a balance of 0.
func Open(ctx context.Context, coordinator, driver string, dsn func(name string) string) (*Env, error) {
	q, err := qiao.Connect(ctx, "shop", coordinator)
	if err != nil {
		return nil, err
	}
	env := &Env{App: q, Client: q.Client()}
	if err := env.openDatabases(ctx, driver, dsn); err != nil {
		return nil, errors.Join(err, env.Close(ctx))
	}
	return env, nil
}

// openDatabases creates the tables of the three databases, and opens the databases for use in global transactions.
func (e *Env) openDatabases(ctx context.Context, driver string, dsn func(name string) string) error {
	open := func(name string, statements ...string) (*sql.DB, error) {
		db, err := e.App.OpenDB(ctx, driver, dsn(name))
		if err != nil {
			return nil, err
		}
		for _, statement := range statements {
			if _, err := db.ExecContext(qiao.AllowLocal(ctx), statement); err != nil {
				return nil, err
			}
		}
		return db, nil
	}

	var err error
	e.Orders, err = open("orders", "CREATE TABLE orders (id VARCHAR(32) PRIMARY KEY, customer TEXT, quantity BIGINT)")
	if err != nil {
		return err
	}
	e.Stock, err = open("stock", "CREATE TABLE stock (item VARCHAR(32) PRIMARY KEY, quantity BIGINT)",
		"INSERT INTO stock VALUES ('lamp', 100)")
	if err != nil {
		return err
	}
	e.Accounts, err = open("accounts", "CREATE TABLE accounts (customer VARCHAR(32) PRIMARY KEY, balance BIGINT)",
		"INSERT INTO accounts VALUES ('ann', 1000), ('carl', 0)")
	return err
}

// Close disconnects from the coordinator and closes the databases.
func (e *Env) Close(ctx context.Context) error { return e.App.Close(ctx) }

// Books holds the totals of the three databases: the lamps sold, the lamps in stock, and the money in all accounts.
type Books struct{ Sold, InStock, Money int }

// Books reads the current totals from the three databases.
func (e *Env) Books(ctx context.Context) (b Books, err error) {
	err = errors.Join(
		e.Orders.QueryRowContext(ctx, "SELECT COALESCE(SUM(quantity), 0) FROM orders").Scan(&b.Sold),
		e.Stock.QueryRowContext(ctx, "SELECT SUM(quantity) FROM stock").Scan(&b.InStock),
		e.Accounts.QueryRowContext(ctx, "SELECT SUM(balance) FROM accounts").Scan(&b.Money))
	return b, err
}

// Order posts an order for lamps to url, and returns the HTTP status and the response body. Like a real customer's
// request, it carries no global transaction.
func Order(ctx context.Context, url, customer string, lamps int) (status int, body string, err error) {
	order := fmt.Sprintf(`{"customer": %q, "item": "lamp", "quantity": %d}`, customer, lamps)
	request, err := http.NewRequestWithContext(ctx, http.MethodPost, url, strings.NewReader(order))
	if err != nil {
		return 0, "", err
	}
	request.Header.Set("Content-Type", "application/json")
	response, err := http.DefaultClient.Do(request)
	if err != nil {
		return 0, "", err
	}
	defer response.Body.Close()
	text, err := io.ReadAll(response.Body)
	return response.StatusCode, string(text), err
}
