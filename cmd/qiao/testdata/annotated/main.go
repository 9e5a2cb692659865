// Command annotated is a user's program with annotated TCC actions. It commits one transaction, and rolls another back. Its
// argument is the coordinator's address.
package main

import (
	"context"
	"errors"
	"log"
	"os"

	_ "modernc.org/sqlite"

	"github.com/qiao-tx/qiao"
)

func main() {
	if err := run(context.Background(), os.Args[1]); err != nil {
		log.Fatal(err)
	}
}

func run(ctx context.Context, coordinator string) (err error) {
	q, err := qiao.Connect(ctx, "annotated", coordinator)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, q.Close(ctx)) }()
	db, err := q.OpenDB(ctx, "sqlite", "file:bank.db?_pragma=busy_timeout(10000)")
	if err != nil {
		return err
	}
	accountActions, err := SetupAccount(ctx, q, db, account{})
	if err != nil {
		return err
	}
	seatActions, err := SetupSeats(ctx, q, seats{})
	if err != nil {
		return err
	}

	buy := func(seat string, price int, outcome error) error {
		return q.Run(ctx, "buy", func(ctx context.Context) error {
			return errors.Join(accountActions.Freeze(ctx, price), seatActions.Hold(ctx, seat), outcome)
		})
	}
	if err := buy("1A", 10, nil); err != nil {
		return err
	}
	errDeclined := errors.New("declined")
	if err := buy("2B", 20, errDeclined); !errors.Is(err, errDeclined) {
		return errors.Join(errors.New("the second transaction was not declined"), err)
	}
	return nil
}
