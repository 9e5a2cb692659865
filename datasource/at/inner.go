package at

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"errors"

	"github.com/qiao-tx/qiao/datasource/internal/dialect"
	"github.com/qiao-tx/qiao/datasource/internal/exec"
	"github.com/qiao-tx/qiao/datasource/internal/pipeline"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
	"github.com/qiao-tx/qiao/datasource/wrap"
)

// innerConn adapts a database/sql driver's connection to exec.Driver, the interface through which the executor sends
// SQL. The physical connection can change during its life; see checkout.
type innerConn struct {
	*physicalConn
	checkout
	// prefersPrepared is true if caching prepared statements is worthwhile just to avoid parsing, as in an embedded
	// database.
	prefersPrepared bool
	// textRoundsFloats is true if an unprepared query may return rounded floating-point values, where a prepared statement
	// returns them exactly.
	textRoundsFloats bool
	// statefulStatements is true if the arguments of one execution of a prepared statement may affect its later
	// executions.
	statefulStatements bool
	// runningStmt is the application's prepared statement that is being executed, if any.
	runningStmt *stmt
	// execMode holds the pgx.QueryExecMode argument of the application's latest statement, or nil if it had none.
	execMode []driver.NamedValue
	// tail holds the rows of the latest query that may still be on the connection, or nil.
	tail exec.Tail
}

var _ exec.Driver = (*innerConn)(nil)

// executorArgs converts database/sql's arguments to the form that the executor takes.
func executorArgs(args []driver.NamedValue) []any {
	plain := make([]any, len(args))
	for i, arg := range args {
		plain[i] = arg.Value
		if arg.Name != "" {
			plain[i] = sql.Named(arg.Name, arg.Value)
		}
	}
	return plain
}

// namedValues is the inverse of executorArgs.
func namedValues(args []any) []driver.NamedValue {
	named := make([]driver.NamedValue, len(args))
	for i, arg := range args {
		named[i] = driver.NamedValue{Ordinal: i + 1, Value: arg}
		if n, ok := arg.(sql.NamedArg); ok {
			named[i].Name = n.Name
			named[i].Value = n.Value
		}
	}
	return named
}

func (c *innerConn) Begin(ctx context.Context, o exec.TxOptions) (exec.DriverTx, error) {
	return wrap.Begin(ctx, c.conn, driver.TxOptions{Isolation: driver.IsolationLevel(o.Isolation), ReadOnly: o.ReadOnly})
}

func (c *innerConn) Pipeline() pipeline.Pipeline {
	p := pipeline.Of(c.conn)
	if p != nil && (c.execMode != nil || c.tracesQueriesOnly) {
		// A pgx batch cannot take a QueryExecMode, and a tracer of queries only would miss its statements.
		return pipeline.OneByOne{Pipeline: p}
	}
	return p
}

func (c *innerConn) CheckSyntax(ctx context.Context, query string) error {
	s, err := wrap.Prepare(ctx, c.conn, query)
	if err != nil {
		return err
	}
	return s.Close()
}

func (c *innerConn) Query(ctx context.Context, query string, args ...any) ([][]any, error) {
	named, err := wrap.Bind(c.conn, args)
	if err != nil {
		return nil, err
	}
	rows, err := c.query(ctx, query, named, c.prefersPrepared)
	if err != nil {
		return nil, err
	}
	return wrap.ReadAll(rows)
}

func (c *innerConn) Exec(ctx context.Context, query string, args ...any) (int64, error) {
	result, err := c.Run(ctx, exec.Command{Statement: dialect.Statement{SQL: query, Args: args}, Rebuilt: true})
	if err != nil {
		return 0, err
	}
	return result.RowsAffected()
}

// Run implements exec.Driver. It sends a statement of the application, and discards, streams or buffers its rows as
// cmd.Fetch says.
func (c *innerConn) Run(ctx context.Context, cmd exec.Command) (result exec.Result, err error) {
	var args []driver.NamedValue
	if cmd.Rebuilt { // AT has added arguments of its own, which still need the driver's conversion.
		args, err = wrap.Bind(c.conn, cmd.Args)
		if err != nil {
			return result, err
		}
	} else {
		args = namedValues(cmd.Args) // database/sql has already converted them
	}

	if cmd.Fetch == exec.Discard {
		result.Summary, err = c.exec(ctx, cmd.SQL, args)
		return result, err
	}
	rows, err := c.queryForApplication(ctx, cmd.SQL, args)
	if err != nil || cmd.Fetch == exec.Stream {
		return exec.Result{Stream: rows}, err
	}
	return c.bufferResult(rows, cmd)
}

// queryForApplication runs a query whose rows go to the application. AT may have
// rewritten the query. If the application's original was a prepared statement, the
// rewritten query must return equally exact values. An unprepared query may get its
// results as text, which can round floating-point numbers. So it is prepared too, or
// asks pgx for binary results.
func (c *innerConn) queryForApplication(ctx context.Context, query string, args []driver.NamedValue) (driver.Rows, error) {
	replacesPrepared := c.runningStmt != nil && c.runningStmt.text() != query
	if replacesPrepared && c.readsText {
		// Do not cache a prepared statement here: behind a connection pooler, a later transaction would not find it.
		args = withBinaryResults(args)
	}
	prepare := c.prefersPrepared || (replacesPrepared && c.textRoundsFloats)
	return c.query(ctx, query, args, prepare)
}

// isSingleChange reports whether query is a single statement other than a SELECT or WITH. Only then may exec prefer a
// cached prepared statement, because a prepared query would stay open if its rows are not read.
func (c *innerConn) isSingleChange(query string) bool {
	d := c.res.source.Dialect.ID()
	verb := sqlparse.Verb(d, query)
	return verb != "SELECT" && verb != "WITH" && exec.IsPlain(d, query)
}

// exec runs a statement and returns its summary. It uses the application's prepared statement if that has the same
// text. Otherwise it sends the text directly, or uses the statement cache if the driver requires or prefers preparing.
func (c *innerConn) exec(ctx context.Context, query string, args []driver.NamedValue) (driver.Result, error) {
	if c.runningStmt != nil && c.runningStmt.text() == query {
		return c.runningStmt.exec(ctx, args)
	}
	if !c.prefersPrepared || !c.isSingleChange(query) {
		result, err := wrap.ExecText(ctx, c.conn, query, c.withExecMode(args))
		if !errors.Is(err, driver.ErrSkip) {
			return result, err
		}
	}
	s, key, err := c.prepare(ctx, query, args)
	if err != nil {
		return nil, err
	}
	result, err := wrap.ExecStmt(ctx, s, args)
	c.releaseStmt(key, s, err)
	return result, err
}

// query is like exec, but returns rows. If prepare is set, it prefers a cached prepared statement to sending the text
// directly.
func (c *innerConn) query(ctx context.Context, query string, args []driver.NamedValue, prepare bool) (driver.Rows, error) {
	if c.runningStmt != nil && c.runningStmt.text() == query {
		return c.runningStmt.queryRows(ctx, args)
	}
	if !prepare || !pipeline.IsSingle(query) {
		rows, err := wrap.QueryText(ctx, c.conn, query, c.withExecMode(args))
		if !errors.Is(err, driver.ErrSkip) {
			return rows, err
		}
	}
	s, key, err := c.prepare(ctx, query, args)
	if err != nil {
		return nil, err
	}
	rows, err := wrap.QueryStmt(ctx, s, args)
	if err != nil {
		c.releaseStmt(key, s, err)
		return nil, err
	}
	return wrap.Owned(rows, func(err error) error {
		c.releaseStmt(key, s, err)
		return nil
	}), nil
}

// prepare takes a statement from the cache, or prepares it. It also returns the cache key to pass to releaseStmt. The key
// is empty if the statement must not be reused.
func (c *innerConn) prepare(ctx context.Context, query string, args []driver.NamedValue) (_ driver.Stmt, key string, _ error) {
	// On some servers the argument types of one execution affect later executions.
	// Each combination of types then gets its own prepared statement.
	var types string
	if c.statefulStatements {
		types = c.argumentTypes.Of(query, executorArgs(args))
	}
	if c.rationer != nil {
		c.rationer.ReviewQuota(ctx, query)
	}
	key = types + query
	if s, cached := c.prepared.Take(key); cached {
		return s, key, nil
	}
	if !pipeline.MayKeep(query, types) || !c.hasRoomToKeep(key) {
		key = ""
	}
	s, err := wrap.Prepare(ctx, c.conn, query)
	return s, key, err
}

// hasRoomToKeep reports whether the server's limit on prepared statements leaves room to cache a statement under key.
func (c *innerConn) hasRoomToKeep(key string) bool {
	return c.rationer == nil || !c.prepared.WouldGrow(key) || c.rationer.MayGrow()
}

// releaseStmt returns a statement to the cache, or closes it if it has failed or has no key. Errors from Close are ignored:
// it fails only if the connection is broken, and the connection's next use reports that.
func (c *innerConn) releaseStmt(key string, s driver.Stmt, failure error) {
	if failure != nil || key == "" {
		_ = s.Close()
	} else if evicted, ok := c.prepared.Put(key, s); ok {
		_ = evicted.Close()
	}
}
