package fence_test

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"log"

	"github.com/qiao-tx/qiao/rm/tcc/fence"
)

// A payment service that a saga calls. Its HTTP handlers would pass the header Idempotency-Key to charge, and the header
// Qiao-Saga-Compensates to refund.
func ExampleFence_Step() {
	ctx := context.Background()
	db, err := sql.Open("sqlite", ":memory:")
	if err != nil {
		log.Fatal(err)
	}
	defer db.Close()
	db.SetMaxOpenConns(1) // each connection would have its own in-memory database
	if err := fence.CreateTable(ctx, db, "sqlite"); err != nil {
		log.Fatal(err)
	}
	if _, err := db.Exec("CREATE TABLE payment (id INTEGER PRIMARY KEY, step_key TEXT UNIQUE, cents INT, refunded INT DEFAULT 0)"); err != nil {
		log.Fatal(err)
	}
	f, err := fence.New(db, "")
	if err != nil {
		log.Fatal(err)
	}

	charge := func(key string, cents int) (paymentID int64, err error) {
		err = f.Step(ctx, key, "charge", func(ctx context.Context, tx *sql.Tx) error {
			_, err := tx.ExecContext(ctx, "INSERT INTO payment (step_key, cents) VALUES (?, ?)", key, cents)
			return err
		})
		if err != nil {
			return 0, err
		}
		// Read the result outside of the function above, which a repetition does not call.
		err = db.QueryRowContext(ctx, "SELECT id FROM payment WHERE step_key = ?", key).Scan(&paymentID)
		return paymentID, err
	}
	refund := func(stepKey string) error {
		return f.Compensate(ctx, stepKey, func(ctx context.Context, tx *sql.Tx) error {
			fmt.Println("refunding", stepKey)
			_, err := tx.ExecContext(ctx, "UPDATE payment SET refunded = refunded + cents WHERE step_key = ?", stepKey)
			return err
		})
	}

	// Repeated calls act once.
	fmt.Println(charge("order-1:1", 500))
	fmt.Println(charge("order-1:1", 500))
	fmt.Println(refund("order-1:1"))
	fmt.Println(refund("order-1:1"))

	// A compensation that overtakes its step does nothing, and the step is refused.
	fmt.Println(refund("order-2:1"))
	_, err = charge("order-2:1", 700)
	fmt.Println("refused:", errors.Is(err, fence.ErrSuspended))

	// Output:
	// 1 <nil>
	// 1 <nil>
	// refunding order-1:1
	// <nil>
	// <nil>
	// <nil>
	// refused: true
}
