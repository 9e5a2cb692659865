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

	"github.com/qiao-tx/qiao"
	"github.com/qiao-tx/qiao/outbox"
)

var errDeclined = errors.New("the payment was declined")

func sqliteDSN(dir, name string) string {
	return "file:" + filepath.Join(dir, name) + "?_pragma=busy_timeout(30000)&_pragma=journal_mode(WAL)"
}

// orders is the producing service. It stores orders, and puts their messages into the outbox.
type orders struct {
	q      *qiao.App
	db     *sql.DB
	outbox *outbox.Outbox
	topic  string
}

// openOrders creates the orders database and its outbox. Until q is closed, a relay passes committed messages to send.
func openOrders(ctx context.Context, q *qiao.App, dir, topic string, send func(context.Context, []outbox.Message) error) (*orders, error) {
	db, err := q.OpenDB(ctx, "sqlite", sqliteDSN(dir, "orders.db"))
	if err != nil {
		return nil, err
	}
	if _, err := db.ExecContext(ctx, "CREATE TABLE orders (id INTEGER PRIMARY KEY)"); err != nil {
		return nil, err
	}
	out, err := outbox.Setup(ctx, q, db, send)
	if err != nil {
		return nil, err
	}
	return &orders{q: q, db: db, outbox: out, topic: topic}, nil
}

// place stores an order in a global transaction, together with two messages: a receipt, and a reminder that is due two
// seconds later. Every fourth order is declined after its local commit, so its global transaction rolls back.
func (o *orders) place(ctx context.Context, id int) error {
	return o.q.Run(ctx, "order", func(ctx context.Context) error {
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

// inboxRetention is how long the inbox remembers a message. It must exceed Kafka's retention time, 7 days by default.
const inboxRetention = 14 * 24 * time.Hour

// writeLetters is the consuming service. It stores one letter for each message, and returns the letters by order ID.
// remaining is the number of messages to wait for.
func writeLetters(ctx context.Context, q *qiao.App, consumer *kgo.Client, dir string, remaining int) (map[string][]string, error) {
	// No global transaction changes the letters, so their writes need not check global locks.
	db, err := q.OpenDBWith(ctx, qiao.DBConfig{Driver: "sqlite", DSN: sqliteDSN(dir, "letters.db"), LocalTables: "letters"})
	if err != nil {
		return nil, err
	}
	_, err = db.ExecContext(ctx, "CREATE TABLE letters (id INTEGER PRIMARY KEY, order_id TEXT, kind TEXT)")
	if err != nil {
		return nil, err
	}

	letters := map[string][]string{}
	inbox, err := outbox.SetupInbox(ctx, q, db, "letters", inboxRetention)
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
