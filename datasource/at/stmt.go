package at

import (
	"cmp"
	"context"
	"database/sql/driver"

	"github.com/qiao-tx/qiao/datasource/internal/exec"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
	"github.com/qiao-tx/qiao/datasource/wrap"
)

// stmt is a prepared statement. It may run inside and outside of global
// transactions.
type stmt struct {
	conn *conn
	// inner is nil while the statement is not prepared on the physical connection. first converts arguments even then.
	inner, first driver.Stmt
	inputs       int
	query        string
	// parsed is nil until the statement first runs in a global transaction.
	parsed *sqlparse.Statement
	// epoch is that of the connection when inner was prepared.
	epoch int
}

// text is what the driver is given, which differs where the database itself lacks FOR UPDATE.
func (s *stmt) text() string {
	if s.parsed == nil {
		return s.query
	}
	return cmp.Or(s.parsed.Rewritten, s.query)
}

// cacheKey differs from the keys of AT's own statements.
func (s *stmt) cacheKey() string { return "\xff" + s.text() }

// bind prepares the statement on the physical connection, unless it is.
func (s *stmt) bind(ctx context.Context) (err error) {
	if s.inner != nil {
		return nil
	}
	c := s.conn.inner
	inner, cached := c.prepared.Take(s.cacheKey())
	if !cached {
		if inner, err = wrap.Prepare(ctx, c.conn, s.text()); err != nil {
			return err
		}
	}
	s.inner, s.epoch, c.bound[s] = inner, c.epoch, struct{}{}
	return nil
}

func (s *stmt) exec(ctx context.Context, args []driver.NamedValue) (driver.Result, error) {
	if err := s.bind(ctx); err != nil {
		return nil, err
	}
	return wrap.ExecStmt(ctx, s.inner, args)
}

func (s *stmt) rows(ctx context.Context, args []driver.NamedValue) (driver.Rows, error) {
	if err := s.bind(ctx); err != nil {
		return nil, err
	}
	return wrap.QueryStmt(ctx, s.inner, args)
}

func (s *stmt) Close() error {
	if s.inner == nil {
		return nil
	}
	delete(s.conn.inner.bound, s)
	return s.inner.Close()
}

func (s *stmt) NumInput() int { return s.inputs }

func (s *stmt) CheckNamedValue(v *driver.NamedValue) error {
	return s.conn.convert(v, cmp.Or(s.inner, s.first), s.conn.converter())
}

// Exec is for callers without a context.
func (s *stmt) Exec(args []driver.Value) (driver.Result, error) {
	return s.ExecContext(context.Background(), wrap.Ordinals(args))
}

// Query is for callers without a context.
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
	return summaryOf(s.execute(ctx, scope, args, false))
}

func (s *stmt) QueryContext(ctx context.Context, args []driver.NamedValue) (driver.Rows, error) {
	scope, err := s.conn.enter(ctx, s.query)
	if err != nil {
		return nil, err
	}
	if !scope.Protected() {
		return s.rows(ctx, args)
	}
	return s.conn.rowsOf(s.execute(ctx, scope, args, true))
}

func (s *stmt) execute(ctx context.Context, scope exec.Scope, args []driver.NamedValue, query bool) (exec.Result, error) {
	result, err := s.attempt(ctx, scope, args, query)
	if s.conn.revive(ctx, err, s.conn.inner.statements-1) {
		return s.attempt(ctx, scope, args, query)
	}
	return result, err
}

func (s *stmt) attempt(ctx context.Context, scope exec.Scope, args []driver.NamedValue, query bool) (_ exec.Result, err error) {
	if s.parsed == nil || s.inner == nil { // it will be prepared under the present settings
		if s.parsed, err = s.conn.exec.Parse(ctx, s.query); err != nil {
			return exec.Result{}, err
		}
	}
	s.conn.inner.running = s
	defer func() { s.conn.inner.running = nil }()
	return s.conn.exec.Execute(ctx, scope, exec.Request{
		SQL: s.query, Args: values(args), Query: query, Parsed: s.parsed, Prepared: true,
		Stepwise: s.inner != nil && s.epoch != s.conn.inner.epoch, // its text may mean something else by now
	})
}
