package session

import (
	"cmp"
	"context"
	"database/sql"
	"errors"
	"time"

	"github.com/qiao-tx/qiao/datasource/internal/dialect"
	"github.com/qiao-tx/qiao/datasource/internal/pipeline"
	"github.com/qiao-tx/qiao/datasource/internal/plan"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
)

// Driver is the interface that an adapter (for database/sql or pgx) implements for
// one connection of the application. The embedded dialect.Session runs AT's own
// statements.
type Driver interface {
	dialect.Session
	// Run sends a statement of the application.
	Run(context.Context, Command) (Result, error)
	Begin(context.Context, TxOptions) (DriverTx, error)
	// Pipeline returns the pipeline that sends several statements in one round trip, or nil if the connection has none.
	Pipeline() pipeline.Pipeline
	// CheckSyntax asks the server to parse a text without running it.
	CheckSyntax(ctx context.Context, query string) error
	// ForgetPrepared drops cached prepared statements. It is called when a changed setting may have altered their
	// meaning.
	ForgetPrepared()
	// ReplicaCheckedAt points to the time of the physical connection's last replica check, which the executor updates.
	ReplicaCheckedAt() *time.Time
}

// Pooled is implemented by a Driver that can give up or replace its physical connection, at moments when the
// application cannot notice.
type Pooled interface {
	// Replaceable reports whether the connection could be replaced, because the application has left no state in its
	// session.
	Replaceable() bool
	// Discard closes a replaceable connection, which rolls its transaction back, and reports whether it did.
	Discard(ctx context.Context) bool
	// Park returns the physical connection to the pool, and reports whether it did. Statements then fail until Unpark
	// has obtained a connection again.
	Park() bool
	Unpark(ctx context.Context, xid string) error
}

// Batcher is implemented by a Driver that can send several statements of the application in one round trip.
type Batcher interface {
	// RunBatch runs the commands and buffers their rows. If a command fails, it returns the results of the commands
	// before it.
	RunBatch(context.Context, []Command) ([]Result, error)
}

// DriverTx is a transaction that the driver has begun. AT may commit it through the Pipeline instead of calling Commit.
type DriverTx interface {
	Commit() error
	Rollback() error
}

// TxOptions holds the options of a local transaction.
type TxOptions struct {
	Isolation sql.IsolationLevel
	ReadOnly  bool
	// Native holds options that only the adapter knows. It must be nil for the defaults.
	Native any
}

// Request is a SQL text with its arguments, as the application has passed it to Exec or Query.
type Request struct {
	SQL string
	// Args may contain values of type sql.NamedArg.
	Args []any
	// Query is true if the caller expects rows.
	Query bool
	// Parsed is set for a prepared statement, whose meaning was fixed when it was prepared.
	Parsed *sqlparse.Statement
	// Prepared is true if the application has prepared the statement.
	Prepared bool
	// Stepwise prevents sending the statement in the same round trip as AT's queries
	// that read its rows before and after it.
	Stepwise bool
}

// Command returns a Command that runs the request as the application wrote it. fetch is used if the caller expects rows
// and the statement can return any.
func (r Request) Command(fetch Fetch) Command {
	st := r.Parsed
	writes := plan.Writes(st)
	switch {
	case writes && st.Returns && st.Kind != sqlparse.Insert:
		fetch = Buffer // not every driver counts the rows of a write with RETURNING
	case !r.Query, writes && !st.Returns:
		fetch = Discard
	}
	return Command{Statement: dialect.Statement{SQL: cmp.Or(r.Parsed.Rewritten, r.SQL), Args: r.Args}, Fetch: fetch}
}

// Fetch selects how a Command's result rows are handled.
type Fetch uint8

const (
	// Discard drops the rows, and returns only a Summary.
	Discard Fetch = iota
	// Stream leaves the rows for the application to read from the connection.
	Stream
	// Buffer reads all rows, so that the connection is free again.
	Buffer
)

// Command is a statement of the application in the form that is sent to the database, including any changes by AT.
type Command struct {
	dialect.Statement
	// Rebuilt is true if AT has added its own arguments to the application's.
	Rebuilt bool
	Fetch   Fetch
	// Extra is the number of trailing result columns that AT has added. They are hidden from the application.
	Extra int
	// MaxRows limits the number of buffered rows, unless it is zero. A larger result fails the command with
	// ErrTooManyRows.
	MaxRows int
	// StreamAfter, unless it is zero, ends the buffering after at least that many rows; see Streams.
	StreamAfter int
}

// Streams reports whether the remaining rows become the result's Tail, once the buffer has the given rows, columns and
// bytes of text. A small result is buffered whole, so that it depends neither on its context nor on the server's timeouts.
func (c Command) Streams(rows, columns, bytes int) bool {
	const bufferBytes, valueBytes = 4 << 20, 48
	return c.StreamAfter > 0 && rows >= c.StreamAfter && bytes+rows*columns*valueBytes >= bufferBytes
}

// ErrTooManyRows means that a result exceeds Command.MaxRows. The connection remains usable.
var ErrTooManyRows error = sqlparse.Refuse("a query of too many rows", "narrow its WHERE")

// Result holds the result of a Command or a Request.
type Result struct {
	// Summary is nil for streamed rows. The driver leaves it nil for buffered ones too.
	Summary
	// Statement is the last parsed statement of the Request.
	Statement *sqlparse.Statement
	// Rows holds the buffered rows, and is nil if the statement has no result columns. More holds the further result
	// sets of a multi-statement text.
	Rows Rows
	More []Rows
	// Width is the number of the application's columns in Rows, or 0 if it is unknown.
	Width int
	// Tail is set if Rows continue on the connection. The executor must send nothing until the Tail has ended.
	Tail Tail
	// Extra holds the values of AT's added columns. It has one element for each buffered row, even if AT has added no
	// columns.
	Extra [][]any
	// Stream is the adapter's own representation of streamed rows. If OnError is set, the adapter must pass it any
	// error that occurs while the rows are read.
	Stream  any
	OnError func(error)
}

// Summary reports the affected rows and the last generated key of a statement, like sql.Result.
type Summary interface {
	LastInsertId() (int64, error)
	RowsAffected() (int64, error)
}

// Rows are buffered rows in the adapter's own form.
type Rows interface {
	// Append adds rows that have the same columns.
	Append(Rows)
	// Filter keeps only the rows for whose zero-based index keep returns true.
	Filter(keep func(i int) bool)
}

// Affected is a Summary that has only a row count. It is used when AT has run a statement as a query, or in several
// parts.
type Affected int64

func (n Affected) RowsAffected() (int64, error) { return int64(n), nil }
func (Affected) LastInsertId() (int64, error) {
	return 0, errors.New("LastInsertId is not supported by this driver")
}

// ErrMayRemain means that the server could not completely roll a statement back.
var ErrMayRemain = errors.New("its changes may remain")
