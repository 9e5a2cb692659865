package datasource_test

import (
	"context"
	"database/sql"
	"errors"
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

// In AT mode a change commits locally at once. A global rollback undoes it.
func ExampleOpen() {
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

	// Create the tables, as your migrations would.
	dir, err := os.MkdirTemp("", "shop")
	if err != nil {
		log.Fatal(err)
	}
	defer os.RemoveAll(dir)
	dsn := "file:" + filepath.Join(dir, "shop.db") + "?_pragma=busy_timeout(60000)"
	plain, err := sql.Open("sqlite", dsn)
	if err != nil {
		log.Fatal(err)
	}
	defer plain.Close()
	if _, err := plain.ExecContext(ctx, "CREATE TABLE orders (item TEXT PRIMARY KEY)"); err != nil {
		log.Fatal(err)
	}
	if err := datasource.CreateUndoTable(ctx, plain, datasource.SQLite); err != nil {
		log.Fatal(err)
	}

	db, err := datasource.Open(ctx, c.RM(), datasource.Config{Driver: "sqlite", DSN: dsn})
	if err != nil {
		log.Fatal(err)
	}
	defer db.Close()
	count := func() (n int) {
		if err := db.QueryRowContext(ctx, "SELECT COUNT(*) FROM orders").Scan(&n); err != nil {
			log.Fatal(err)
		}
		return n
	}
	err = c.TM().Run(ctx, tm.Options{Name: "order"}, func(ctx context.Context) error {
		if _, err := db.ExecContext(ctx, "INSERT INTO orders (item) VALUES (?)", "hat"); err != nil {
			return err
		}
		fmt.Println("orders:", count())
		return errors.New("payment declined")
	})
	fmt.Println(err)
	fmt.Println("orders:", count())
	// Output:
	// orders: 1
	// payment declined
	// orders: 0
}
