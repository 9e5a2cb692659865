package at

import (
	"cmp"
	"context"
	"database/sql/driver"
	"regexp"

	"github.com/qiao-tx/qiao/datasource/internal/exec"
	"github.com/qiao-tx/qiao/datasource/internal/plan"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
	"github.com/qiao-tx/qiao/datasource/wrap"
)

// stmt is a prepared statement of the application. It may run inside and outside of
// global transactions.
//
// The physical connection underneath conn can change between
// executions. The statement is then prepared again on the new connection. Each
// execution first gets a scope from conn.enter, which says whether the statement
// must go through AT's executor or can go straight to the driver.
type stmt struct {
	conn *conn
	// original is the driver's statement from PrepareContext. It is kept to convert arguments while the statement is not
	// prepared on the current physical connection.
	original driver.Stmt
	numInput int
	query    string
	// parsed is nil until the statement first runs in a global transaction.
	parsed *sqlparse.Statement
}

// text returns the SQL that is sent to the driver. It differs from the application's query if the database lacks FOR
// UPDATE.
func (s *stmt) text() string {
	if s.parsed == nil {
		return s.query
	}
	return cmp.Or(s.parsed.Rewritten, s.query)
}

// cacheKey returns the statement's key in the physical connection's cache. The prefix keeps it distinct from the keys
// of AT's internal statements.
func (s *stmt) cacheKey() string { return "\xff" + s.text() }

// current returns the driver's statement on the current physical connection. Its Stmt is nil if s is not prepared there.
func (s *stmt) current() appStmt { return s.conn.inner.appStmts[s] }

// ensurePrepared prepares the statement on the current physical connection, if that has not been done yet.
func (s *stmt) ensurePrepared(ctx context.Context) (_ driver.Stmt, err error) {
	if inner := s.current().Stmt; inner != nil {
		return inner, nil
	}
	c := s.conn.inner
	key := s.cacheKey()
	inner, cached := c.prepared.Take(key)
	if !cached {
		inner, err = wrap.Prepare(ctx, c.conn, s.text())
		if err != nil {
			return nil, err
		}
	}
	if c.appStmts == nil {
		c.appStmts = map[*stmt]appStmt{}
	}
	c.appStmts[s] = appStmt{Stmt: inner, cacheKey: key, epoch: c.epoch}
	return inner, nil
}

func (s *stmt) exec(ctx context.Context, args []driver.NamedValue) (driver.Result, error) {
	inner, err := s.ensurePrepared(ctx)
	if err != nil {
		return nil, err
	}
	return wrap.ExecStmt(ctx, inner, args)
}

func (s *stmt) queryRows(ctx context.Context, args []driver.NamedValue) (driver.Rows, error) {
	inner, err := s.ensurePrepared(ctx)
	if err != nil {
		return nil, err
	}
	return wrap.QueryStmt(ctx, inner, args)
}

// Close closes the driver's statement. If the physical connection has passed to another user, or is about to, the statement is
// left to that connection's cache.
func (s *stmt) Close() error {
	c := s.conn.inner
	if c.retiring {
		return nil
	}
	p := c.physicalConn
	if s.current().Stmt != nil {
		c.bufferTail()
	} else {
		p = c.res.conns.take(func(p *physicalConn) bool { return p.user == c && p.appStmts[s].Stmt != nil })
		if p == nil {
			return nil
		}
		defer c.res.conns.put(p)
	}
	inner := p.appStmts[s]
	delete(p.appStmts, s)
	return inner.Close()
}

func (s *stmt) NumInput() int { return s.numInput }

func (s *stmt) CheckNamedValue(v *driver.NamedValue) error {
	return s.conn.convert(v, cmp.Or(s.current().Stmt, s.original), s.conn.converter())
}

// Exec calls ExecContext with a background context.
func (s *stmt) Exec(args []driver.Value) (driver.Result, error) {
	return s.ExecContext(context.Background(), wrap.Ordinals(args))
}

// Query calls QueryContext with a background context.
func (s *stmt) Query(args []driver.Value) (driver.Rows, error) {
	return s.QueryContext(context.Background(), wrap.Ordinals(args))
}

func (s *stmt) ExecContext(ctx context.Context, args []driver.NamedValue) (driver.Result, error) {
	scope, err := s.conn.enter(ctx, s.query)
	if err != nil {
		return nil, err
	}
	if !scope.Protected() {
		return s.exec(ctx, args)
	}
	result, err := s.execute(ctx, scope, args, false /* isQuery */)
	return s.conn.summaryOf(scope, result, err)
}

func (s *stmt) QueryContext(ctx context.Context, args []driver.NamedValue) (driver.Rows, error) {
	scope, err := s.conn.enter(ctx, s.query)
	if err != nil {
		return nil, err
	}
	if !scope.Protected() {
		return s.queryRows(ctx, args)
	}
	return s.conn.rowsOf(s.execute(ctx, scope, args, true /* isQuery */))
}

// execute runs the statement in the executor. If the pooled connection turns out to be dead, it tries once more on a
// new connection.
func (s *stmt) execute(ctx context.Context, scope exec.Scope, args []driver.NamedValue, isQuery bool) (exec.Result, error) {
	result, err := s.executeOnce(ctx, scope, args, isQuery)
	// statementCount includes this statement, so subtract one to count the earlier
	// statements.
	if s.conn.replaceDeadConn(ctx, err, s.conn.inner.statementCount-1) {
		return s.executeOnce(ctx, scope, args, isQuery)
	}
	return result, err
}

func (s *stmt) executeOnce(ctx context.Context, scope exec.Scope, args []driver.NamedValue, isQuery bool) (_ exec.Result, err error) {
	current := s.current()
	if s.parsed == nil || current.Stmt == nil {
		// A statement that is not prepared on this connection will be prepared under the session's current settings, so
		// it must be parsed under them too.
		s.parsed, err = s.conn.exec.Parse(ctx, s.query)
		if err != nil && !scope.Tolerant { // A tolerant text may have several statements, which Execute splits.
			return exec.Result{}, err
		}
	}
	if !scope.Tolerant && s.hasOtherMode() {
		return exec.Result{}, sqlparse.Refuse("a statement that was prepared before sql_mode changed, and whose text depends on that mode",
			"set sql_mode in the DSN, or prepare the statement again")
	}
	s.conn.inner.runningStmt = s
	defer func() { s.conn.inner.runningStmt = nil }()
	return s.conn.exec.Execute(ctx, scope, exec.Request{
		SQL: s.query, Args: executorArgs(args), Query: isQuery, Parsed: s.parsed, Prepared: true,
		// If session settings have changed since the statement was prepared, its
		// text may now mean something else. Stepwise makes AT use the prepared
		// statement, instead of sending the text again in one round trip with its
		// own queries.
		Stepwise: current.Stmt != nil && current.epoch != s.conn.inner.epoch,
	})
}

var (
	setsSQLMode = regexp.MustCompile(`(?is)\bSET\b.*\bsql_mode\s*:?=`)
	// dependsOnSQLMode matches the syntax whose meaning ANSI_QUOTES, NO_BACKSLASH_ESCAPES and PIPES_AS_CONCAT change.
	dependsOnSQLMode = regexp.MustCompile(`["\\]|\|\|`)
)

// hasOtherMode reports whether the server may read the prepared statement differently from AT's queries for its rows, which
// repeat parts of its text under the current sql_mode.
func (s *stmt) hasOtherMode() bool {
	current := s.current()
	return current.Stmt != nil && current.epoch < s.conn.inner.modeEpoch && plan.Protected(s.parsed) && dependsOnSQLMode.MatchString(s.query)
}
