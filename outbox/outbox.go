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
	"github.com/qiao-tx/qiao/internal/callfault"
	"github.com/qiao-tx/qiao/internal/ownsql"
	"github.com/qiao-tx/qiao/internal/sqlctx"
	"github.com/qiao-tx/qiao/internal/sqlerr"
	"github.com/qiao-tx/qiao/protocol/xid"
)

// ErrTakesNoPart means that the context carries a global transaction, but the database was not opened with
// datasource.Open. The database then takes no part in that transaction, so the message would be sent before the
// transaction has ended.
var ErrTakesNoPart = wrap.ErrTakesNoPart

// ErrInTry means that a message was put in a TCC try or a compensable call. Their writes commit at once, and a cancel
// cannot take back a message that has been sent.
var ErrInTry = errors.New("the message would be sent even if the try is cancelled")

// Message is a message for a broker. [Outbox.Put] writes it, and the relay passes it to [RelayConfig.Send].
type Message struct {
	// ID identifies the message, so that consumers can recognize duplicates. Put generates an ID if it is empty. At
	// most 64 characters.
	ID string
	// Topic is the destination: a topic, a queue, or the broker's equivalent. Required; at most 255 characters.
	Topic string
	// Key is the ordering key. Messages with the same key are sent in the order in which they were put. Messages
	// without a key are sent in no particular order. At most 255 characters.
	Key string
	// Headers are metadata that is sent along with the body.
	Headers map[string]string
	Body    []byte

	// XID is the global transaction that wrote the message, or "". Put sets it.
	XID string
	// Created is the time at which the message was put, in millisecond precision. Put sets it. For a delayed message it
	// is the time at which the message became due.
	Created time.Time

	// Due, if it is not zero, delays the message until that time on the relay's clock. The message joins the order of
	// its key only when it becomes due. Delayed messages need the table that [CreateDelayedTables] creates.
	Due time.Time
}

// Outbox is the table of messages in one database. It is safe for concurrent use.
type Outbox struct {
	database
	// name is the name of the database, for metrics and logs.
	name string
}

// Open returns the outbox of a database. Create its tables first, with [CreateTables]. The driver is "mysql" (also for
// MariaDB), "pgx" or "sqlite".
//
// Until db is closed, the unsent messages are counted whenever OpenTelemetry's global MeterProvider collects metrics.
func Open(ctx context.Context, db *sql.DB, driver string) (*Outbox, error) {
	if _, err := DDL(driver); err != nil {
		return nil, err
	}
	o := &Outbox{database: newDatabase(db, driver)}
	for table, command := range map[string]string{
		"qiao_outbox": "outbox-table", "qiao_outbox_relay": "outbox-table", "undo_log": "undo-table",
	} {
		if err := o.requireTable(ctx, table, command); err != nil {
			return nil, fmt.Errorf("outbox: %w", err)
		}
	}
	o.warnOfShardingProxy(ctx, "qiao_outbox")
	o.name = o.readName(ctx)
	addMonitor(o)
	return o, nil
}

// Execer executes the statements of [Outbox.Put]. It is normally a *sql.Tx, or an ORM's equivalent. Pass a *sql.DB to
// write a message in a separate local transaction.
type Execer interface {
	ExecContext(ctx context.Context, query string, args ...any) (sql.Result, error)
}

// unwrapBun returns the database/sql value inside a transaction, connection or pool of the bun ORM. Any other Execer is
// returned unchanged.
//
// bun interpolates arguments into the statement's text. That would lose the
// placeholder argument wrap.OwnXID, which the data source replaces with the
// statement's XID. The message would then not wait for its global transaction.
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

// maxInsertRows is the largest number of messages in one INSERT.
const maxInsertRows = 50

// Put writes messages to the outbox, in the given order. They are sent after the local transaction tx has committed
// and, if tx belongs to a global transaction, after that has committed too. In a TCC try or a compensable call, and
// in a Run or a service that it calls, Put returns [ErrInTry].
//
// Put a message after the change that it describes. The lock on the changed row then gives the messages of concurrent
// transactions the same order as their changes.
//
// Put writes at most 50 messages with one INSERT. So if tx is not a transaction, a database error may leave only some
// of the messages written.
func (o *Outbox) Put(ctx context.Context, tx Execer, messages ...Message) error {
	tx = unwrapBun(tx)
	if inTry(ctx, tx) {
		return fmt.Errorf("outbox: %w: put it in Confirm, or in the function of Run; "+
			"to send it whatever the outcome, pass the context of tm.Suspend", ErrInTry)
	}
	ctx = sqlctx.WithoutAction(ctx) // A confirm needs no fence for a message, which may be delivered twice anyway.
	created := time.Now().UnixMilli()
	callfault.Put(wrap.XID(ctx), testedOutbox{o}) // This matters only in tests.
	var immediate, delayed []any                  // the arguments of the INSERT statements for the two tables
	for _, m := range messages {
		headers, err := m.validate()
		if err != nil {
			return fmt.Errorf("outbox: message %q to the topic %q: %w", m.ID, m.Topic, err)
		}
		if m.ID == "" {
			m.ID = rand.Text()
		}
		if m.Body == nil {
			m.Body = []byte{}
		}
		args := &immediate
		timestamp := created
		if !m.Due.IsZero() {
			args = &delayed
			dueRoundedUp := m.Due.Add(time.Millisecond - 1).UnixMilli()
			timestamp = max(created, dueRoundedUp)
		}
		// The data source replaces the placeholder OwnXID with the XID of the
		// statement's global transaction.
		*args = append(*args, m.ID, wrap.OwnXID(ctx), m.Topic, m.Key, headers, m.Body, timestamp)
	}

	// Insert the delayed messages first, because their table may be missing.
	err := o.insert(ctx, tx, delayedTable+" ("+delayedColumns+")", delayed)
	if sqlerr.NoTable(err) || errors.Is(err, sqlerr.ErrNoTable) {
		err = fmt.Errorf("%w: create the table %s with qiao outbox-table --delayed", err, delayedTable)
	}
	if err != nil {
		return fmt.Errorf("outbox: put messages: %w", err)
	}
	if err := o.insert(ctx, tx, "qiao_outbox ("+messageColumns+")", immediate); err != nil {
		return fmt.Errorf("outbox: put messages: %w", err)
	}
	return nil
}

// inTry reports whether a message would be written by a try. If the context says nothing of a global transaction, not even
// that it is suspended, the local transaction decides.
func inTry(ctx context.Context, tx Execer) bool {
	if ctx.Value(xid.ContextKey) != nil {
		return xid.InTry(ctx)
	}
	local, _ := tx.(*sql.Tx)
	return sqlctx.IsTry(local)
}

// insert writes rows of seven values each, at most maxInsertRows with one statement. into is the table's name, followed
// by its list of columns.
func (o *Outbox) insert(ctx context.Context, tx Execer, into string, args []any) error {
	const valuesPerRow = 7
	for chunk := range slices.Chunk(args, valuesPerRow*maxInsertRows) {
		rows := ownsql.Repeat("(?, ?, ?, ?, ?, ?, ?)", ", ", len(chunk)/valuesPerRow)
		if _, err := tx.ExecContext(ctx, o.pool.Rebind("INSERT INTO "+into+" VALUES "+rows), chunk...); err != nil {
			return err
		}
	}
	return nil
}

// validate validates a message, and returns its headers as JSON. It rejects text that a database would truncate or alter.
func (m *Message) validate() (headers string, err error) {
	if m.Topic == "" {
		return "", errors.New("it has no topic")
	}
	type field struct {
		name, text string
		limit      int // in characters; 0 means no limit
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
