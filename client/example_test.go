package client_test

import (
	"context"
	"database/sql"
	"fmt"
	"log"
	"os"
	"path/filepath"

	_ "modernc.org/sqlite"

	"github.com/qiao-tx/qiao/client"
	"github.com/qiao-tx/qiao/datasource"
	"github.com/qiao-tx/qiao/server/servertest"
	"github.com/qiao-tx/qiao/tm"
)

// A purchase changes two databases in AT mode: both or neither.
func Example() {
	ctx := context.Background()
	coordinator, err := servertest.NewServer() // in production: qiao server
	if err != nil {
		log.Fatal(err)
	}
	defer coordinator.Close()
	c, err := client.Open(ctx, client.Config{
		Addresses: []string{coordinator.Address}, ApplicationID: "shop",
	})
	if err != nil {
		log.Fatal(err)
	}
	defer c.Close(ctx)

	dir, err := os.MkdirTemp("", "shop")
	if err != nil {
		log.Fatal(err)
	}
	defer os.RemoveAll(dir)
	open := func(name, schema string) *sql.DB {
		dsn := "file:" + filepath.Join(dir, name) + "?_pragma=busy_timeout(60000)"
		if err := createTables(ctx, dsn, schema); err != nil {
			log.Fatal(err)
		}
		db, err := datasource.Open(ctx, c.RM(), datasource.Config{Driver: "sqlite", DSN: dsn})
		if err != nil {
			log.Fatal(err)
		}
		return db
	}
	stock := open("stock.db", `CREATE TABLE stock (item TEXT PRIMARY KEY, n INTEGER);
		INSERT INTO stock VALUES ('hat', 10)`)
	defer stock.Close()
	bank := open("bank.db", `CREATE TABLE account (name TEXT PRIMARY KEY, money INTEGER CHECK (money >= 0));
		INSERT INTO account VALUES ('alice', 50)`)
	defer bank.Close()

	buy := func(ctx context.Context) error {
		if _, err := stock.ExecContext(ctx, "UPDATE stock SET n = n - 1 WHERE item = 'hat'"); err != nil {
			return err
		}
		_, err := bank.ExecContext(ctx, "UPDATE account SET money = money - 30 WHERE name = 'alice'")
		return err // an error rolls back the stock, too
	}
	for range 2 { // Alice can pay only once
		err := c.TM().Run(ctx, tm.Options{Name: "buy"}, buy)
		var hats, money int
		if err := stock.QueryRowContext(ctx, "SELECT n FROM stock").Scan(&hats); err != nil {
			log.Fatal(err)
		}
		if err := bank.QueryRowContext(ctx, "SELECT money FROM account").Scan(&money); err != nil {
			log.Fatal(err)
		}
		fmt.Printf("committed: %t, hats: %d, money: %d\n", err == nil, hats, money)
	}
	// Output:
	// committed: true, hats: 9, money: 20
	// committed: false, hats: 9, money: 20
}

// createTables stands in for your migrations. AT needs an undo table in each database.
func createTables(ctx context.Context, dsn, schema string) error {
	db, err := sql.Open("sqlite", dsn)
	if err != nil {
		return err
	}
	defer db.Close()
	if _, err := db.ExecContext(ctx, schema); err != nil {
		return err
	}
	return datasource.CreateUndoTable(ctx, db, datasource.SQLite)
}
