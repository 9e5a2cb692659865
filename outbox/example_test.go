package outbox_test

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
	"github.com/qiao-tx/qiao/outbox"
	"github.com/qiao-tx/qiao/server/servertest"
	"github.com/qiao-tx/qiao/tm"
)

// The example puts two messages. Only the message of the committed transaction is sent.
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
	if err := datasource.CreateUndoTable(ctx, plain, datasource.SQLite); err != nil {
		log.Fatal(err)
	}
	if err := outbox.CreateTables(ctx, plain, "sqlite"); err != nil {
		log.Fatal(err)
	}

	db, err := datasource.Open(ctx, c.RM(), datasource.Config{Driver: "sqlite", DSN: dsn})
	if err != nil {
		log.Fatal(err)
	}
	defer db.Close()
	out, err := outbox.Open(ctx, db, "sqlite")
	if err != nil {
		log.Fatal(err)
	}
	broker := make(chan outbox.Message, 10)
	relay, err := outbox.StartRelay(out, outbox.RelayConfig{
		Send: func(_ context.Context, messages []outbox.Message) error {
			for _, m := range messages {
				broker <- m
			}
			return nil
		},
	})
	if err != nil {
		log.Fatal(err)
	}
	defer relay.Close()

	order := func(item string, payment error) error {
		return c.TM().Run(ctx, tm.Options{Name: "order"}, func(ctx context.Context) error {
			// If the message is about a change of rows, pass that change's *sql.Tx instead of db.
			if err := out.Put(ctx, db, outbox.Message{Topic: "orders", Key: "alice", Body: []byte(item)}); err != nil {
				return err
			}
			return payment
		})
	}
	fmt.Println("coat:", order("coat", errors.New("payment declined")))
	if err := order("hat", nil); err != nil {
		log.Fatal(err)
	}
	fmt.Printf("sent: %s\n", (<-broker).Body)
	// Output:
	// coat: payment declined
	// sent: hat
}
