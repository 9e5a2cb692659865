package qiaopgx

import (
	"cmp"
	"context"
	"database/sql"
	"errors"
	"fmt"
	"reflect"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/qiao-tx/qiao/datasource/internal/exec"
	"github.com/qiao-tx/qiao/datasource/internal/migration"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
	"github.com/qiao-tx/qiao/datasource/wrap"
	"github.com/qiao-tx/qiao/internal/sqlctx"
	"github.com/qiao-tx/qiao/protocol/xid"
)

var isolationLevels = map[pgx.TxIsoLevel]sql.IsolationLevel{
	pgx.Serializable: sql.LevelSerializable, pgx.RepeatableRead: sql.LevelRepeatableRead,
	pgx.ReadCommitted: sql.LevelReadCommitted, pgx.ReadUncommitted: sql.LevelReadUncommitted,
}

// Begin calls BeginTx with the default options.
func (c *Conn) Begin(ctx context.Context) (pgx.Tx, error) { return c.BeginTx(ctx, pgx.TxOptions{}) }

// BeginTx begins a local transaction. It belongs to the global transaction in ctx or, if there is none, to the global
// transaction of its first statement.
//
// As in pgx, cancelling ctx does not end the transaction. The options BeginQuery and CommitQuery are refused in a
// global transaction.
func (c *Conn) BeginTx(ctx context.Context, options pgx.TxOptions) (pgx.Tx, error) {
	// reclaim and lend detect whether the application uses the underlying pgx
	// connection between our calls.
	c.reclaim()
	defer c.lend()
	hasCustomSQL := options.BeginQuery != "" || options.CommitQuery != ""
	if c.checkout.conn == nil {
		return nil, errReleased
	}
	if c.checkout.pool.source.Protects(ctx) {
		if hasCustomSQL {
			return nil, sqlparse.Refuse("a transaction with a BeginQuery or CommitQuery", "use the other fields of pgx.TxOptions")
		}
		if err := c.checkIdle(); err != nil {
			return nil, err
		}
	}

	o := exec.TxOptions{Isolation: isolationLevels[options.IsoLevel], ReadOnly: options.AccessMode == pgx.ReadOnly}
	if options != (pgx.TxOptions{}) {
		o.Native = options
	}
	t, err := c.begin(ctx, o)
	if err != nil {
		return t, err
	}
	if hasCustomSQL {
		// A custom BEGIN counts as a statement, so the transaction cannot join a global transaction later.
		_, err = c.checkout.exec.Enter(ctx, options.BeginQuery)
	}
	return t, err
}

// begin begins a local transaction through AT's executor, and makes it the connection's open transaction.
func (c *Conn) begin(ctx context.Context, o exec.TxOptions) (pgx.Tx, error) {
	if c.tx != nil {
		return nil, wrap.ErrWithin
	}
	c.checkout.startCall(ctx)
	inner, err := c.checkout.exec.Begin(context.WithoutCancel(ctx), o)
	if err != nil {
		c.checkout.callContext = nil
		return nil, err
	}
	c.tx = &tx{conn: c, inner: inner, allowsLocal: ctx.Value(xid.ContextKey) != nil, action: wrap.BeginActionTx(ctx)}
	return c.tx, nil
}

// tx implements pgx.Tx. It represents a local transaction, or a nested transaction, which is a savepoint.
type tx struct {
	conn  *Conn
	inner *exec.Tx
	// allowsLocal is set if Config.Strict accepts all writes of this transaction,
	// even outside of a global transaction. That is so if the context of BeginTx has
	// any value for the XID, even an empty one.
	allowsLocal bool
	action      wrap.ActionTx
	// ddl holds the kinds of DDL that the transaction has sent, by which Config.Strict recognizes a migration.
	ddl migration.DDL
	// savepoint is the savepoint's name in a nested transaction, and empty in the outermost transaction.
	savepoint string
	// savepoints counts the nested transactions, to give them unique names. Only the outermost transaction uses it.
	savepoints int
	ended      bool
}

// closed reports whether this transaction, or the outermost transaction around it, has ended.
func (t *tx) closed() bool { return t.ended || t.conn.tx == nil || t.conn.tx.inner != t.inner }

func (t *tx) Begin(ctx context.Context) (pgx.Tx, error) {
	if t.closed() {
		return nil, pgx.ErrTxClosed
	}
	t.conn.tx.savepoints++
	nested := &tx{conn: t.conn, inner: t.inner, savepoint: fmt.Sprint("sp_", t.conn.tx.savepoints)}
	if _, err := t.Exec(ctx, "savepoint "+nested.savepoint); err != nil {
		return nil, err
	}
	return nested, nil
}

func (t *tx) Commit(ctx context.Context) error {
	return t.end(ctx, "release savepoint ", func() error {
		if conn := t.conn.checkout.conn; conn != nil && conn.PgConn().TxStatus() == txStatusFailed {
			// Ask the connection whether the transaction is aborted, because AT does not see errors in streamed rows.
			return cmp.Or(t.inner.Rollback(), pgx.ErrTxCommitRollback)
		}
		err := t.inner.Commit(ctx)
		if errors.Is(err, wrap.ErrMustRollBack) && !errors.Is(err, wrap.ErrOutcomeUnknown) {
			return fmt.Errorf("%w: %w", pgx.ErrTxCommitRollback, err)
		}
		return err
	})
}

func (t *tx) Rollback(ctx context.Context) error {
	return t.end(ctx, "rollback to savepoint ", t.inner.Rollback)
}

// end commits or rolls back. For a nested transaction, it runs savepointCommand followed by the savepoint's name. For
// the outermost transaction, it calls endOutermost.
func (t *tx) end(ctx context.Context, savepointCommand string, endOutermost func() error) (err error) {
	if t.closed() {
		return pgx.ErrTxClosed
	}
	c := t.conn
	c.reclaim()
	t.ended = true
	if t.savepoint != "" {
		_, err = c.Exec(ctx, savepointCommand+t.savepoint)
		return err
	}
	defer func() {
		c.tx = nil
		c.checkout.callContext = nil
		c.finish()
	}()
	c.checkout.startCall(ctx)
	c.checkout.pinned = true // The physical connection must not be replaced while the transaction ends.
	return endOutermost()
}

func (t *tx) Exec(ctx context.Context, sql string, args ...any) (pgconn.CommandTag, error) {
	if t.closed() {
		return pgconn.CommandTag{}, pgx.ErrTxClosed
	}
	return t.conn.Exec(ctx, sql, args...)
}

func (t *tx) Query(ctx context.Context, sql string, args ...any) (pgx.Rows, error) {
	if t.closed() {
		return failedRows(pgx.ErrTxClosed)
	}
	return t.conn.Query(ctx, sql, args...)
}

func (t *tx) QueryRow(ctx context.Context, sql string, args ...any) pgx.Row {
	return firstRow(t.Query(ctx, sql, args...))
}

func (t *tx) SendBatch(ctx context.Context, b *pgx.Batch) pgx.BatchResults {
	if t.closed() {
		return pgx.FailedBatchResults(b, pgx.ErrTxClosed)
	}
	return t.conn.SendBatch(ctx, b)
}

func (t *tx) CopyFrom(ctx context.Context, table pgx.Identifier, columns []string, src pgx.CopyFromSource) (int64, error) {
	if t.closed() {
		return 0, pgx.ErrTxClosed
	}
	return t.conn.CopyFrom(ctx, table, columns, src)
}

func (t *tx) Prepare(ctx context.Context, name, sql string) (*pgconn.StatementDescription, error) {
	co := &t.conn.checkout
	if t.closed() || co.conn == nil {
		return nil, pgx.ErrTxClosed
	}
	t.conn.reclaim()
	defer t.conn.lend()
	if _, err := co.exec.Prepare(ctx, sql); err != nil {
		return nil, err
	}
	description, err := co.conn.Prepare(ctx, name, sql)
	if err != nil {
		return description, err
	}
	if name != "" {
		co.session.prepared[name] = sql
		co.pinned = true // the named statement exists only on this connection
	}
	return description, nil
}

// LargeObjects returns pgx's API for large objects. It sets the only field of the result by reflection, because pgx has
// no constructor for the type.
func (t *tx) LargeObjects() (objects pgx.LargeObjects) {
	field := reflect.ValueOf(&objects).Elem().Field(0)
	reflect.NewAt(field.Type(), field.Addr().UnsafePointer()).Elem().Set(reflect.ValueOf(largeObjectTx{t}))
	return objects
}

// largeObjectTx is the transaction behind LargeObjects. In a global transaction, it refuses the queries that create,
// open and unlink large objects.
type largeObjectTx struct{ *tx }

func (t largeObjectTx) QueryRow(ctx context.Context, sql string, args ...any) pgx.Row {
	if boundXID, _ := t.conn.checkout.exec.BoundXID(); boundXID != "" || wrap.XID(ctx) != "" {
		return firstRow(failedRows(sqlparse.Refuse("large objects, which a global rollback would not restore", "use a bytea column")))
	}
	return t.tx.QueryRow(sqlctx.WithGlobalLocks(ctx, false), sql, args...)
}
