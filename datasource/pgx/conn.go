package qiaopgx

import (
	"context"
	"database/sql/driver"
	"errors"
	"fmt"
	"slices"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/qiao-tx/qiao/datasource/internal/exec"
	"github.com/qiao-tx/qiao/datasource/internal/migration"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
	"github.com/qiao-tx/qiao/datasource/wrap"
	"github.com/qiao-tx/qiao/internal/sqlctx"
)

// Conn is a connection that was acquired from a [Pool]. It has the methods of pgxpool.Conn, except that Raw replaces
// Conn and Hijack. It is not safe for concurrent use.
type Conn struct {
	// checkout holds the pooled pgx connection, and AT's executor for it.
	checkout checkout
	// tx is the open transaction, or nil.
	tx *tx
	// transient is set if the pool acquired the connection for a single call or transaction. It is then released
	// automatically; see finish.
	transient bool
	// tap detects direct use of the underlying pgx connection, which would bypass
	// AT. It is nil until Tx.Conn has given that connection to the application. Each
	// method that uses the connection begins with reclaim, which checks the tap and
	// turns it off, and ends with lend, which turns it on again.
	tap *tap
}

// Release returns the connection to the pool, and rolls an open transaction back. Further calls do nothing.
func (c *Conn) Release() {
	c.reclaim()
	c.tx = nil
	c.tap = nil
	c.checkout.exec.Release()
	_ = c.checkout.exec.Close(c.checkout.detach) // detach cannot fail
}

// finish is called when the application is done with a result or a transaction. It releases a transient connection,
// unless a transaction is still open.
func (c *Conn) finish() {
	if c.transient && c.tx == nil {
		c.Release()
	}
	c.lend()
}

// Ping checks that the database responds.
func (c *Conn) Ping(ctx context.Context) error {
	if c.checkout.conn == nil {
		return errReleased
	}
	c.reclaim()
	defer c.lend()
	return c.checkout.conn.Ping(ctx)
}

// Raw calls f with the underlying pgx connection, for work such as WaitForNotification. f must not keep the connection
// after it returns. AT cannot undo anything that f does, so in a global transaction Raw fails with
// datasource.ErrUnsupported.
func (c *Conn) Raw(ctx context.Context, f func(*pgx.Conn) error) error {
	c.reclaim()
	defer c.lend()
	return c.raw(ctx, f)
}

func (c *Conn) raw(ctx context.Context, f func(*pgx.Conn) error) error {
	co := &c.checkout
	if co.conn == nil {
		return errReleased
	}
	return co.exec.Lend(ctx, func() error {
		clear(co.session.prepared) // f may prepare different SQL under the same names.
		return f(co.conn)
	})
}

// enter must be called before each statement of the application. It applies the
// checks of Config.Strict, which refuses writes outside of a global transaction, and
// returns the statement's scope. The scope is protected if the statement runs in a
// global transaction or must respect global locks. The statement must then go
// through AT's executor. Otherwise it goes straight to pgx.
func (c *Conn) enter(ctx context.Context, sql string) (scope exec.Scope, err error) {
	co := &c.checkout
	if co.conn == nil {
		return scope, errReleased
	}
	if c.tx != nil {
		co.startCall(ctx)
	}

	xid, _ := co.exec.BoundXID()
	allowsLocal := c.tx != nil && (c.tx.allowsLocal || c.tx.ddl.Has(migration.OneTime))
	checksLocalWrites := co.pool.strict != nil && xid == "" && !allowsLocal
	unfenced := c.unfencedAction(ctx)
	sql, err = co.resolvePrepared(ctx, sql, checksLocalWrites || unfenced != nil /* askServer */)
	if err != nil {
		return scope, err
	}
	if unfenced != nil {
		if err := co.pool.strict.CheckActionWrite(ctx, co, unfenced, sql); err != nil {
			return scope, err
		}
	}
	if checksLocalWrites {
		if err := co.pool.strict.CheckWrite(ctx, co, sql); err != nil {
			return scope, err
		}
		if c.tx == nil {
			co.pool.strict.NoteDDL(sql, 0)
		} else { // If the DDL fails, it aborts the transaction.
			c.tx.ddl = co.pool.strict.NoteDDL(sql, c.tx.ddl)
		}
	}
	if co.pool.strict != nil && (xid != "" || wrap.XID(ctx) != "") {
		if err := co.pool.strict.CheckGlobalWrite(ctx, sql); err != nil {
			return scope, err
		}
	}

	scope, err = co.exec.Enter(ctx, sql)
	if err != nil {
		return scope, err
	}
	if scope.Protected() {
		return scope, c.checkIdle()
	}
	return scope, nil
}

// unfencedAction returns the action for which Config.Strict must check a statement, or nil.
func (c *Conn) unfencedAction(ctx context.Context) *sqlctx.Action {
	switch {
	case c.checkout.pool.strict == nil:
		return nil
	case c.tx == nil:
		return wrap.ActionTx{}.Unfenced(ctx)
	}
	return c.tx.action.Unfenced(ctx)
}

// checkIdle returns an error if the application has opened a transaction with a plain BEGIN statement. AT would
// otherwise commit a transaction that it did not begin.
func (c *Conn) checkIdle() error {
	pg := c.checkout.conn.PgConn()
	if c.tx == nil && !pg.IsClosed() && pg.TxStatus() != txStatusIdle {
		return sqlparse.Refuse("a transaction that was begun by a statement", "use Begin or BeginTx")
	}
	return nil
}

// bindXID replaces the special arguments with which package outbox asks for the XID of the current global transaction.
// It does not modify args.
func (c *Conn) bindXID(args []any) []any {
	xid, bound := c.checkout.exec.BoundXID()
	for i, arg := range args {
		v := driver.NamedValue{Value: arg}
		if wrap.BindXID(&v, bound, xid) {
			args = slices.Clone(args)
			args[i] = v.Value
		}
	}
	return args
}

// buildRequest builds the executor's request for a statement, and interprets the arguments as pgx would. Leading arguments
// that are options, such as a pgx.QueryExecMode, are moved to callOptions. A pgx.QueryRewriter is applied, and the name
// of a prepared statement is replaced by its SQL.
func (c *Conn) buildRequest(ctx context.Context, sql string, args []any, query bool) (r exec.Request, err error) {
	co := &c.checkout
	co.callOptions = callOptions{}
	var rewriter pgx.QueryRewriter
options:
	for ; len(args) > 0; args = args[1:] {
		switch option := args[0].(type) {
		case pgx.QueryExecMode:
			co.mode = []any{option}
		case pgx.QueryResultFormats, pgx.QueryResultFormatsByOID:
			co.formats = option
		case pgx.QueryRewriter:
			rewriter = option
		default:
			break options
		}
	}
	r = exec.Request{SQL: sql, Args: c.bindXID(args), Query: query}
	if rewriter != nil {
		r.SQL, r.Args, err = rewriter.RewriteQuery(ctx, co.conn, sql, r.Args)
		if err != nil {
			return r, fmt.Errorf("rewrite query failed: %w", err)
		}
	}
	r.SQL, err = c.resolveSQL(ctx, r.SQL, sql)
	if _, prepared := co.session.prepared[sql]; prepared && co.pool.readsText {
		co.preparedName = sql
	}
	return r, err
}

// resolveSQL replaces the name of a prepared statement by its SQL. If the result differs from original, the text
// that the application passed, it also reports the result to the executor.
func (c *Conn) resolveSQL(ctx context.Context, sql, original string) (string, error) {
	resolved, err := c.checkout.resolvePrepared(ctx, sql, true /* askServer */)
	if err != nil {
		return resolved, err
	}
	if resolved != original {
		_, err = c.checkout.exec.Enter(ctx, resolved)
	}
	return resolved, err
}

// execute runs one statement through AT's executor. query is true if the application reads the statement's rows.
func (c *Conn) execute(ctx context.Context, scope exec.Scope, sql string, args []any, query bool) (exec.Result, error) {
	r, err := c.buildRequest(ctx, sql, args, query)
	if err != nil {
		return exec.Result{}, err
	}
	c.checkout.running = []exec.Request{r}
	return c.checkout.exec.Execute(ctx, scope, r)
}

// Exec runs a statement.
func (c *Conn) Exec(ctx context.Context, sql string, args ...any) (tag pgconn.CommandTag, err error) {
	c.reclaim()
	defer c.lend()
	scope, err := c.enter(ctx, sql)
	if errors.Is(err, sqlctx.ErrNothingToUndo) {
		return tag, nil
	}
	if err != nil {
		return tag, err
	}
	if !scope.Protected() {
		return c.checkout.conn.Exec(ctx, sql, c.bindXID(args)...)
	}
	result, err := c.execute(ctx, scope, sql, args, false /* query */)
	if err != nil {
		return tag, err
	}
	return commandTag(result), nil
}

// Query runs a query. In a global transaction, the Conn method of its rows returns nil.
func (c *Conn) Query(ctx context.Context, sql string, args ...any) (pgx.Rows, error) {
	c.reclaim()
	defer c.lend()
	rows, err := c.query(ctx, sql, args)
	if err != nil {
		c.finish()
		return failedRows(err)
	}
	return rows, nil
}

// query runs a query through AT's executor if its scope is protected, and directly on pgx otherwise.
func (c *Conn) query(ctx context.Context, sql string, args []any) (*connRows, error) {
	scope, err := c.enter(ctx, sql)
	if err != nil {
		return nil, err
	}
	if !scope.Protected() {
		rows, err := c.checkout.conn.Query(ctx, sql, args...)
		if err != nil {
			return nil, err
		}
		return &connRows{Rows: rows, conn: c}, nil
	}
	result, err := c.execute(ctx, scope, sql, args, true /* query */)
	if err != nil {
		return nil, err
	}
	return &connRows{Rows: c.rowsOf(result), conn: c, protected: true}, nil
}

// QueryRow runs a query for one row. Scan reports any error.
func (c *Conn) QueryRow(ctx context.Context, sql string, args ...any) pgx.Row {
	return firstRow(c.Query(ctx, sql, args...))
}
