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
	// Created is when the message was put, to the millisecond. Put sets it. For a delayed one it is when it fell due.
	Created time.Time

	// Due, unless it is zero, delays the message until that time on the relay's clock. It takes its place among those
	// with its key only then. This needs the table of [CreateDelayedTables].
	Due time.Time
}

// Outbox is the table of messages in one database. It is safe for concurrent use.
type Outbox struct {
	database
	// locking has a query answered by the primary, also behind a proxy that sends reads to replicas.
	locking string
	// name is that of the database, for metrics and logs.
	name string
}

// Open returns the outbox of a database, whose tables CreateTables has made. Driver is
// "mysql" (MariaDB too), "pgx" or "sqlite".
//
// Until db is closed, the unsent messages are counted whenever OpenTelemetry's global MeterProvider collects metrics.
func Open(ctx context.Context, db *sql.DB, driver string) (*Outbox, error) {
	if _, err := DDL(driver); err != nil {
		return nil, err
	}
	o := &Outbox{database: database{db, driver}, locking: " FOR UPDATE"}
	if driver == "sqlite" {
		o.locking = ""
	}
	for table, command := range map[string]string{
		"qiao_outbox": "outbox-table", "qiao_outbox_relay": "outbox-table", "undo_log": "undo-table",
	} {
		if err := o.requireTable(ctx, table, command); err != nil {
			return nil, fmt.Errorf("outbox: %w", err)
		}
	}
	o.warnOfShardingProxy(ctx, "qiao_outbox")
	o.name = o.readName(ctx)
	observe(o)
	return o, nil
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
	var immediate, delayed []any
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
		args, at := &immediate, created
		if !m.Due.IsZero() {
			args, at = &delayed, max(created, m.Due.Add(time.Millisecond-1).UnixMilli())
		}
		*args = append(*args, m.ID, wrap.OwnXID(ctx), m.Topic, m.Key, headers, m.Body, at)
	}
	err := o.insert(ctx, tx, delayedTable+" ("+delayedColumns+")", delayed) // first, as this table may be missing
	if sqlerr.NoTable(err) || errors.Is(err, sqlerr.ErrNoTable) {
		err = fmt.Errorf("%w: create the table %s with qiao outbox-table --delayed", err, delayedTable)
	} else if err == nil {
		err = o.insert(ctx, tx, "qiao_outbox ("+columns+")", immediate)
	}
	if err != nil {
		return fmt.Errorf("outbox: put messages: %w", err)
	}
	return nil
}

func (o *Outbox) insert(ctx context.Context, tx Execer, into string, args []any) error {
	const perRow = 7
	for some := range slices.Chunk(args, perRow*maxInsertRows) {
		rows := strings.TrimSuffix(strings.Repeat("(?, ?, ?, ?, ?, ?, ?), ", len(some)/perRow), ", ")
		if _, err := tx.ExecContext(ctx, o.sql("INSERT INTO "+into+" VALUES "+rows), some...); err != nil {
			return err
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
