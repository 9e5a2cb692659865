// Command bank makes transfers between two SQLite databases, until its standard input ends. The upgrade test of
// test/failover compiles it with the release's SDK and with the current one, so it may use only the API of both.
//
// It prints a line for each transfer: "committed", "rolled back", or "failed:" and the error. At the end it prints
// "balanced", if each balance equals the sum of the committed transfers.
//
// Usage: bank NAME DIRECTORY ADDRESS...
package main

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"io"
	"log"
	"os"
	"path/filepath"

	"golang.org/x/sync/errgroup"
	_ "modernc.org/sqlite"

	"github.com/qiao-tx/qiao"
)

const callers = 4

var errDeclined = errors.New("the transfer is declined")

func main() {
	stop, cancel := context.WithCancel(context.Background())
	go func() {
		defer cancel()
		_, _ = io.Copy(io.Discard, os.Stdin) // An error also ends the input.
	}()
	if err := run(stop, os.Args[1], os.Args[2], os.Args[3:]); err != nil {
		log.Fatal(err)
	}
}

// run starts the callers. Several processes may share the databases in dir, because name is part of each account's key.
func run(stop context.Context, name, dir string, addresses []string) (err error) {
	ctx := context.WithoutCancel(stop)
	q, err := qiao.Connect(ctx, "bank", addresses...)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, q.Close(ctx)) }()
	var banks []*sql.DB
	for _, file := range []string{"east.db", "west.db"} {
		db, err := q.OpenDB(ctx, "sqlite", "file:"+filepath.Join(dir, file)+"?_pragma=busy_timeout(60000)&_pragma=journal_mode(WAL)")
		if err != nil {
			return err
		}
		if _, err := db.ExecContext(ctx, "CREATE TABLE IF NOT EXISTS account (owner TEXT PRIMARY KEY, balance INT)"); err != nil {
			return err
		}
		banks = append(banks, db)
	}
	var group errgroup.Group
	for i := range callers {
		c := &caller{q: q, banks: banks, owner: fmt.Sprint(name, i)}
		group.Go(func() error { return c.work(stop) })
	}
	if err := group.Wait(); err != nil {
		return err
	}
	fmt.Println("balanced")
	return nil
}

// caller has an account in each database, and adds 1 to both with each transfer.
type caller struct {
	q         *qiao.App
	banks     []*sql.DB
	owner     string
	committed int
}

func (c *caller) work(stop context.Context) error {
	ctx := context.WithoutCancel(stop)
	for _, db := range c.banks {
		if _, err := db.ExecContext(qiao.AllowLocal(ctx), "INSERT INTO account VALUES (?, 0)", c.owner); err != nil {
			return err
		}
	}
	for n := 1; stop.Err() == nil; n++ {
		err := c.q.Run(ctx, "transfer", func(ctx context.Context) error { return c.transfer(ctx, n%5 == 0) })
		switch {
		case err == nil:
			c.committed++
			fmt.Println("committed")
		case errors.Is(err, errDeclined):
			fmt.Println("rolled back")
		default:
			fmt.Printf("failed: %q\n", err)
		}
	}
	return c.q.Run(ctx, "audit", c.checkBalances)
}

func (c *caller) transfer(ctx context.Context, decline bool) error {
	if err := c.checkBalances(ctx); err != nil {
		return err
	}
	for _, db := range c.banks {
		if _, err := db.ExecContext(ctx, "UPDATE account SET balance = ? WHERE owner = ?", c.committed+1, c.owner); err != nil {
			return err
		}
	}
	if decline {
		return errDeclined
	}
	return nil
}

// checkBalances reads the caller's accounts. Within a transaction, the queries wait for an unfinished rollback.
func (c *caller) checkBalances(ctx context.Context) error {
	for _, db := range c.banks {
		var balance int
		if err := db.QueryRowContext(ctx, "SELECT balance FROM account WHERE owner = ?", c.owner).Scan(&balance); err != nil {
			return err
		}
		if balance != c.committed {
			return fmt.Errorf("%s has %d after %d committed transfers", c.owner, balance, c.committed)
		}
	}
	return nil
}
