// Command shards is a sample bank whose accounts are spread over two databases. The program first picks the shard, and
// then uses that shard's own AT data source. So each row commits together with its undo record.
//
// To read both shards through the proxy Arana 0.2.0, create the MySQL databases bank0 and bank1, and the user bank with
// the password secret. After these commands, the proxy serves bank:secret@tcp(127.0.0.1:13306)/bank:
//
//	go run ./samples/shards 'bank:secret@tcp(127.0.0.1:3306)/bank0' 'bank:secret@tcp(127.0.0.1:3306)/bank1'
//	arana start -c samples/shards/arana.yaml
//
// Start reading at bank.go. See also docs/databases.md.
package main

import (
	"context"
	"database/sql"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"io"
	"log"
	"os"
	"path/filepath"

	_ "modernc.org/sqlite" // the default needs no database server

	"github.com/qiao-tx/qiao/client"
	"github.com/qiao-tx/qiao/datasource"
	"github.com/qiao-tx/qiao/server/servertest"
)

const usage = `Usage: shards [--json] [DSN DSN]

Makes a transfer between two shards that commits, and one that rolls back, on a coordinator of its own.
The shards are temporary SQLite files, or two MySQL databases, in which it creates its tables.

Example: go run ./samples/shards 'bank:secret@tcp(127.0.0.1:3306)/bank0' 'bank:secret@tcp(127.0.0.1:3306)/bank1'`

func main() {
	log.SetFlags(0)
	asJSON := flag.Bool("json", false, "")
	flag.Usage = func() { fmt.Println(usage) }
	flag.Parse()
	if err := run(context.Background(), os.Stdout, *asJSON, flag.Args()); err != nil {
		log.Fatal(err)
	}
}

// run makes two transfers between the shards in dsns. If dsns is empty, it uses two temporary SQLite files.
func run(ctx context.Context, out io.Writer, asJSON bool, dsns []string) error {
	cfg := datasource.Config{Driver: "mysql", Dialect: datasource.MySQL}
	if len(dsns) == 0 {
		dir, err := os.MkdirTemp("", "qiao-shards-")
		if err != nil {
			return err
		}
		defer os.RemoveAll(dir)
		cfg = datasource.Config{Driver: "sqlite", Dialect: datasource.SQLite}
		for _, name := range []string{"bank0", "bank1"} {
			dsns = append(dsns, filepath.Join(dir, name)+"?_pragma=busy_timeout(60000)")
		}
	}
	if len(dsns) != 2 {
		return errors.New("give two DSNs or none, after any flag: see --help")
	}

	coordinator, err := servertest.NewServer()
	if err != nil {
		return err
	}
	defer coordinator.Close()
	c, err := client.Open(ctx, client.Config{Addresses: []string{coordinator.Address}, ApplicationID: "bank"})
	if err != nil {
		return err
	}
	bank := Bank{Client: c}
	defer func() {
		_ = c.Close(ctx) // close the client first, because phase two needs the databases
		for _, db := range bank.Shards {
			_ = db.Close()
		}
	}()

	for shard, dsn := range dsns {
		cfg.DSN = dsn
		if err := migrate(ctx, cfg, uint(shard)); err != nil {
			return fmt.Errorf("create the tables of shard %d: %w", shard, err)
		}
		db, err := datasource.Open(ctx, c.RM(), cfg)
		if err != nil {
			return fmt.Errorf("open shard %d: %w", shard, err)
		}
		bank.Shards = append(bank.Shards, db)
	}

	if err := transferAndPrint(ctx, out, asJSON, bank, transfer{From: 0, To: 1, Amount: 30}); err != nil {
		return err
	}
	// Shard 0 commits the credit before shard 1 refuses the debit.
	return transferAndPrint(ctx, out, asJSON, bank, transfer{From: 1, To: 0, Amount: 500})
}

// migrate creates a shard's tables and its first account, if they are missing.
func migrate(ctx context.Context, cfg datasource.Config, shard uint) error {
	db, err := sql.Open(cfg.Driver, cfg.DSN)
	if err != nil {
		return err
	}
	defer db.Close()
	// %[1]s is the table, and %[2]d is the shard's number, which is also the id of
	// its first account. The INSERT adds that account only if the table is empty.
	statements := []string{
		"CREATE TABLE IF NOT EXISTS %[1]s (id INTEGER PRIMARY KEY, balance INTEGER NOT NULL)",
		"INSERT INTO %[1]s SELECT %[2]d, 100 FROM (SELECT COUNT(*) AS n FROM %[1]s) AS accounts WHERE n = 0",
	}
	for _, statement := range statements {
		if _, err := db.ExecContext(ctx, fmt.Sprintf(statement, tableOf(shard), shard)); err != nil {
			return err
		}
	}
	return datasource.CreateUndoTable(ctx, db, cfg.Dialect)
}

// transfer describes a transfer and its result, for the program's output.
type transfer struct {
	From     uint   `json:"from"`
	To       uint   `json:"to"`
	Amount   int    `json:"amount"`
	Outcome  string `json:"outcome"`
	Balances [2]int `json:"balances"`
}

// transferAndPrint makes a transfer, and prints its outcome and the resulting balances.
func transferAndPrint(ctx context.Context, out io.Writer, asJSON bool, bank Bank, t transfer) (err error) {
	err = bank.Transfer(ctx, t.From, t.To, t.Amount)
	switch {
	case err == nil:
		t.Outcome = "committed"
	case errors.Is(err, ErrRefused):
		t.Outcome = "rolled back"
	default:
		return err
	}
	for account := range t.Balances {
		t.Balances[account], err = bank.Balance(ctx, uint(account))
		if err != nil {
			return err
		}
	}
	if asJSON {
		return json.NewEncoder(out).Encode(t)
	}
	_, err = fmt.Fprintf(out, "%d from account %d to %d: %s, balances %v\n", t.Amount, t.From, t.To, t.Outcome, t.Balances)
	return err
}
