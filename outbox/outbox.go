package outbox

import (
	"context"
	"crypto/rand"
	"database/sql"
	"encoding/json"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/qiao-tx/qiao/datasource/wrap"
	"github.com/qiao-tx/qiao/internal/sqlerr"
	tables "github.com/qiao-tx/qiao/script/client/outbox/db"
	"github.com/qiao-tx/qiao/script/ddl"
)

// ErrTakesNoPart means that the context carries a global transaction, but the database was not opened with
// datasource.Open, so that the message would leave before the transaction has ended.
var ErrTakesNoPart = wrap.ErrTakesNoPart

// Message is what is sent.
type Message struct {
	// ID names the message to consumers, which may get it more than once. Put generates one if it is empty. At most
	// 64 characters.
	ID string
	// Topic, or whatever the broker calls the destination. Required; at most 255 characters.
	Topic string
	// Key: messages with the same key are sent in the order in which they were put. Those
	// without a key have no order. At most 255 characters.
	Key string
	// Headers go with the body.
	Headers map[string]string
	Body    []byte

	// XID is the global transaction that wrote the message, or "". Put sets it.
	XID string
	// Created is when the message was put, to the millisecond. Put sets it.
	Created time.Time
}

// Outbox is the table of messages in one database. It is safe for concurrent use.
type Outbox struct {
	db *sql.DB
	// postgres: placeholders have numbers.
	postgres bool
	// locking has a query answered by the primary, also behind a proxy that sends reads to replicas.
	locking string
	// byID names the table, and deleteByID begins a DELETE, in statements that lock rows by their ids. Without a hint
	// MySQL and MariaDB scan a small table, and so wait for every uncommitted row in it.
	byID, deleteByID string
}

// Open returns the outbox of a database, whose tables CreateTables has made. Driver is
// "mysql" (MariaDB too), "pgx" or "sqlite".
func Open(ctx context.Context, db *sql.DB, driver string) (*Outbox, error) {
	if _, err := DDL(driver); err != nil {
		return nil, err
	}
	o := &Outbox{db: db, postgres: driver == "pgx", locking: " FOR UPDATE"}
	o.byID, o.deleteByID = "qiao_outbox", "DELETE FROM qiao_outbox"
	switch driver {
	case "sqlite":
		o.locking = ""
	case "mysql":
		o.byID += " FORCE INDEX (PRIMARY)"
		o.deleteByID = "DELETE qiao_outbox FROM " + o.byID // only the multiple-table form takes a hint
	}
	for table, command := range map[string]string{
		"qiao_outbox": "outbox-table", "qiao_outbox_relay": "outbox-table", "undo_log": "undo-table",
	} {
		rows, err := db.QueryContext(outside(ctx), "SELECT 1 FROM "+table+" WHERE 1 = 0")
		switch {
		case sqlerr.NoTable(err):
			return nil, fmt.Errorf("outbox: %w: create the table %s with qiao %s", err, table, command)
		case err != nil:
			return nil, fmt.Errorf("outbox: look for the table %s: %w", table, err)
		}
		if err := rows.Close(); err != nil {
			return nil, fmt.Errorf("outbox: %w", err)
		}
	}
	return o, nil
}

// DDL is the script of script/client/outbox/db that creates the tables, for a database/sql driver: "mysql" (MariaDB
// too), "pgx" or "sqlite". It changes nothing where they are.
func DDL(driver string) (string, error) {
	name := map[string]string{"mysql": "mysql", "pgx": "postgresql", "sqlite": "sqlite"}[driver]
	if name == "" {
		return "", fmt.Errorf("no outbox is known for the driver %q: want mysql, pgx or sqlite", driver)
	}
	script, err := tables.Scripts.ReadFile(name + ".sql")
	return string(script), err
}

// CreateTables creates the tables of the outbox where they are missing. It is an error if one is there that lacks
// columns.
func CreateTables(ctx context.Context, db *sql.DB, driver string) error {
	script, err := DDL(driver)
	if err != nil {
		return err
	}
	if err := ddl.Create(ctx, db, script); err != nil {
		return fmt.Errorf("create the tables of the outbox: %w", err)
	}
	return nil
}

// Execer is a *sql.Tx, or what an ORM has in its place; a *sql.DB for a message that is a
// local transaction by itself.
type Execer interface {
	ExecContext(ctx context.Context, query string, args ...any) (sql.Result, error)
}

// unwrapBun returns the database/sql Execer inside one of bun. bun interpolates arguments into the statement, which
// would lose the XID, so the message would not wait for its global transaction.
func unwrapBun(tx Execer) Execer {
	v := reflect.Indirect(reflect.ValueOf(tx))
	if v.Kind() != reflect.Struct || v.Type().PkgPath() != "github.com/uptrace/bun" {
		return tx
	}
	for _, name := range []string{"Tx", "Conn", "DB"} {
		if field := v.FieldByName(name); field.IsValid() {
			return field.Interface().(Execer)
		}
	}
	return tx
}

// maxInsertRows bounds the messages of one INSERT.
const maxInsertRows = 50

// Put writes messages, in this order. They are sent when the local transaction tx has committed, and the global
// transaction that it belongs to, too. Put a message after the change that it describes: the lock on the changed row
// then orders the messages of concurrent transactions as it orders their changes. One INSERT has 50 messages at most:
// if tx is no transaction, an error of the database may leave the first of more written.
func (o *Outbox) Put(ctx context.Context, tx Execer, messages ...Message) error {
	created, tx := time.Now().UnixMilli(), unwrapBun(tx)
	const perRow = 7
	args := make([]any, 0, perRow*len(messages))
	for _, m := range messages {
		headers, err := m.check()
		if err != nil {
			return fmt.Errorf("outbox: message %q to the topic %q: %w", m.ID, m.Topic, err)
		}
		if m.ID == "" {
			m.ID = rand.Text()
		}
		if m.Body == nil {
			m.Body = []byte{}
		}
		args = append(args, m.ID, wrap.OwnXID(ctx), m.Topic, m.Key, headers, m.Body, created)
	}
	for some := range slices.Chunk(args, perRow*maxInsertRows) {
		rows := strings.TrimSuffix(strings.Repeat("(?, ?, ?, ?, ?, ?, ?), ", len(some)/perRow), ", ")
		_, err := tx.ExecContext(ctx, o.sql("INSERT INTO qiao_outbox (message_id, xid, topic, ordering_key, headers, body, created) VALUES "+rows), some...)
		if err != nil {
			return fmt.Errorf("outbox: put messages: %w", err)
		}
	}
	return nil
}

// check refuses what a database would cut off or change, and returns the headers as JSON.
func (m *Message) check() (headers string, err error) {
	if m.Topic == "" {
		return "", errors.New("it has no topic")
	}
	type field struct {
		name, text string
		limit      int
	}
	fields := []field{{"ID", m.ID, 64}, {"Topic", m.Topic, 255}, {"Key", m.Key, 255}}
	for name, value := range m.Headers {
		fields = append(fields, field{"name of a header", name, 0}, field{"header " + strconv.Quote(name), value, 0})
	}
	for _, f := range fields {
		if n := utf8.RuneCountInString(f.text); f.limit > 0 && n > f.limit {
			return "", fmt.Errorf("its %s has %d characters, at most %d are possible", f.name, n, f.limit)
		}
		if !utf8.ValidString(f.text) || strings.ContainsRune(f.text, 0) {
			return "", fmt.Errorf("its %s is not UTF-8 or has a zero byte: put such data into the body", f.name)
		}
	}
	if len(m.Headers) == 0 {
		return "{}", nil
	}
	text, err := json.Marshal(m.Headers)
	return string(text), err
}

// sql writes a statement, whose placeholders are "?", in the database's own way.
func (o *Outbox) sql(statement string) string {
	if !o.postgres {
		return statement
	}
	var b strings.Builder
	n := 0
	for part := range strings.SplitSeq(statement, "?") {
		if n > 0 {
			b.WriteString("$" + strconv.Itoa(n))
		}
		b.WriteString(part)
		n++
	}
	return b.String()
}

// in returns the list of placeholders for the values, and these as arguments.
func in[T any](values []T) (list string, args []any) {
	for _, v := range values {
		args = append(args, v)
	}
	return "(" + strings.TrimSuffix(strings.Repeat("?, ", len(values)), ", ") + ")", args
}
