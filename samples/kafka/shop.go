package main

import (
	"context"
	"database/sql"
	"errors"
	"path/filepath"
	"strconv"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	_ "modernc.org/sqlite"

	"github.com/qiao-tx/qiao/client"
	"github.com/qiao-tx/qiao/datasource"
	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/outbox"
	"github.com/qiao-tx/qiao/tm"
)

var errDeclined = errors.New("the payment was declined")

func sqliteDSN(dir, name string) string {
	return "file:" + filepath.Join(dir, name) + "?_pragma=busy_timeout(30000)&_pragma=journal_mode(WAL)"
}

// orders is the producing service. It stores orders, and puts their messages into the outbox.
type orders struct {
	client *client.Client
	db     *sql.DB
	outbox *outbox.Outbox
	topic  string
}

// openOrders creates the orders database with its undo and outbox tables, and opens it for global transactions.
func openOrders(ctx context.Context, c *client.Client, dir, topic string) (*orders, error) {
	dsn := sqliteDSN(dir, "orders.db")
	plain, err := sql.Open("sqlite", dsn)
	if err != nil {
		return nil, err
	}
	_, err = plain.ExecContext(ctx, "CREATE TABLE orders (id INTEGER PRIMARY KEY)")
	err = errors.Join(err,
		datasource.CreateUndoTable(ctx, plain, schema.SQLite),
		outbox.CreateDelayedTables(ctx, plain, "sqlite"),
		plain.Close())
	if err != nil {
		return nil, err
	}

	o := &orders{client: c, topic: topic}
	o.db, err = datasource.Open(ctx, c.RM(), datasource.Config{Driver: "sqlite", DSN: dsn})
	if err != nil {
		return nil, err
	}
	o.outbox, err = outbox.Open(ctx, o.db, "sqlite")
	if err != nil {
		return nil, errors.Join(err, o.db.Close())
	}
	return o, nil
}

// place stores an order in a global transaction, together with two messages: a receipt, and a reminder that is due two
// seconds later. Every fourth order is declined after its local commit, so its global transaction rolls back.
func (o *orders) place(ctx context.Context, id int) error {
	return o.client.TM().Run(ctx, tm.Options{Name: "order"}, func(ctx context.Context) error {
		tx, err := o.db.BeginTx(ctx, nil)
		if err != nil {
			return err
		}
		defer func() { _ = tx.Rollback() }() // does nothing after Commit
		if _, err := tx.ExecContext(ctx, "INSERT INTO orders (id) VALUES (?)", id); err != nil {
			return err
		}
		key := strconv.Itoa(id)
		err = o.outbox.Put(ctx, tx,
			outbox.Message{Topic: o.topic, Key: key, Body: []byte("receipt")},
			outbox.Message{Topic: o.topic, Key: key, Body: []byte("reminder"), Due: time.Now().Add(2 * time.Second)})
		if err != nil {
			return err
		}
		if err := tx.Commit(); err != nil {
			return err
		}
		if id%4 == 0 {
			return errDeclined
		}
		return nil
	})
}

// writeLetters is the consuming service. It stores one letter for each message, and returns the letters by order ID.
// remaining is the number of messages to wait for.
func writeLetters(ctx context.Context, consumer *kgo.Client, dir string, remaining int) (map[string][]string, error) {
	db, err := sql.Open("sqlite", sqliteDSN(dir, "letters.db"))
	if err != nil {
		return nil, err
	}
	defer db.Close()
	_, err = db.ExecContext(ctx, "CREATE TABLE letters (id INTEGER PRIMARY KEY, order_id TEXT, kind TEXT)")
	if err := errors.Join(err, outbox.CreateInboxTable(ctx, db, "sqlite")); err != nil {
		return nil, err
	}

	letters := map[string][]string{}
	inbox, err := outbox.OpenInbox(ctx, db, "sqlite", "letters")
	if err != nil {
		return letters, err
	}
	writeLetter := func(tx *sql.Tx, r *kgo.Record) error {
		order := string(r.Key)
		kind := string(r.Value)
		letters[order] = append(letters[order], kind)
		remaining--
		_, err := tx.ExecContext(ctx, "INSERT INTO letters (order_id, kind) VALUES (?, ?)", order, kind)
		return err
	}
	for remaining > 0 {
		if err := consume(ctx, consumer, inbox, writeLetter); err != nil {
			return letters, err
		}
	}
	return letters, nil
}
