package outbox_test

import (
	"context"
	"database/sql"
	"fmt"
	"log"

	_ "modernc.org/sqlite"

	"github.com/qiao-tx/qiao/outbox"
)

// The broker delivers a message twice. The consumer's inbox applies it once.
func ExampleInbox_Apply() {
	ctx := context.Background()
	db, err := sql.Open("sqlite", ":memory:")
	if err != nil {
		log.Fatal(err)
	}
	defer db.Close()
	db.SetMaxOpenConns(1) // each connection would have its own in-memory database
	if _, err := db.ExecContext(ctx, "CREATE TABLE parcels (item TEXT)"); err != nil {
		log.Fatal(err)
	}
	if err := outbox.CreateInboxTable(ctx, db, "sqlite"); err != nil {
		log.Fatal(err)
	}
	inbox, err := outbox.OpenInbox(ctx, db, "sqlite", "shipping")
	if err != nil {
		log.Fatal(err)
	}

	message := outbox.Message{ID: "order-7", Body: []byte("hat")}
	for range 2 {
		applied, err := inbox.Apply(ctx, message.ID, func(tx *sql.Tx) error {
			_, err := tx.ExecContext(ctx, "INSERT INTO parcels VALUES (?)", string(message.Body))
			return err
		})
		fmt.Printf("applied: %t, error: %v\n", applied, err) // acknowledge the message if the error is nil
	}
	// Output:
	// applied: true, error: <nil>
	// applied: false, error: <nil>
}
