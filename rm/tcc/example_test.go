package tcc_test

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
	"github.com/qiao-tx/qiao/rm/tcc"
	"github.com/qiao-tx/qiao/rm/tcc/fence"
	"github.com/qiao-tx/qiao/server/servertest"
	"github.com/qiao-tx/qiao/tm"
)

// Try reserves. The coordinator calls Confirm if the transaction commits, and Cancel if it rolls back.
func ExampleRegister() {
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
	db, err := sql.Open("sqlite", dsn)
	if err != nil {
		log.Fatal(err)
	}
	defer db.Close()
	_, err = db.ExecContext(ctx, "CREATE TABLE stock (free INTEGER, held INTEGER); INSERT INTO stock VALUES (10, 0)")
	if err != nil {
		log.Fatal(err)
	}
	if err := fence.CreateTable(ctx, db, "sqlite"); err != nil {
		log.Fatal(err)
	}

	type request struct{ Count int }
	move := func(phase string, toFree, toHeld int) func(context.Context, *sql.Tx, request) error {
		return func(ctx context.Context, tx *sql.Tx, r request) error {
			var free, held int
			err := tx.QueryRowContext(ctx, "UPDATE stock SET free = free + ?, held = held + ? RETURNING free, held",
				toFree*r.Count, toHeld*r.Count).Scan(&free, &held)
			fmt.Printf("%s: %d free, %d held\n", phase, free, held)
			return err
		}
	}
	f, err := fence.New(db, "") // makes repeated, missing and late calls harmless
	if err != nil {
		log.Fatal(err)
	}
	reserve, err := tcc.Register(ctx, c.RM(), fence.Guard(f, fence.Action[request]{
		Name:    "reserve",
		Try:     move("try", -1, +1),
		Confirm: move("confirm", 0, -1),
		Cancel:  move("cancel", +1, -1),
	}))
	if err != nil {
		log.Fatal(err)
	}

	for _, payment := range []error{nil, errors.New("payment declined")} {
		err := c.TM().Run(ctx, tm.Options{Name: "order"}, func(ctx context.Context) error {
			if err := reserve.Try(ctx, request{Count: 2}); err != nil {
				return err
			}
			return payment
		})
		fmt.Println("error:", err)
	}
	// Output:
	// try: 8 free, 2 held
	// confirm: 8 free, 0 held
	// error: <nil>
	// try: 6 free, 2 held
	// cancel: 8 free, 0 held
	// error: payment declined
}
