package xa

import (
	"context"
	"database/sql/driver"

	"github.com/qiao-tx/qiao/datasource/wrap"
)

// stmt is a prepared statement. It may run inside and outside of global
// transactions.
type stmt struct {
	conn  *conn
	inner driver.Stmt
	query string
}

// Close does not wait for phase two of a detached session, which may be blocked in the database.
func (s *stmt) Close() error {
	c := s.conn
	switch {
	case c.closed: // the session may serve another connection
		return nil
	case c.detached:
		c.stale = append(c.stale, s.inner)
		return nil
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	return s.inner.Close()
}

func (s *stmt) NumInput() int { return s.inner.NumInput() }

// Exec is for callers without a context.
func (s *stmt) Exec(args []driver.Value) (driver.Result, error) {
	return s.ExecContext(context.Background(), wrap.Ordinals(args))
}

// Query is for callers without a context.
func (s *stmt) Query(args []driver.Value) (driver.Rows, error) {
	return s.QueryContext(context.Background(), wrap.Ordinals(args))
}

func (s *stmt) ExecContext(ctx context.Context, args []driver.NamedValue) (driver.Result, error) {
	return s.conn.exec(ctx, &statement{query: s.query, args: args}, func(ctx context.Context) (driver.Result, error) {
		return wrap.ExecStmt(ctx, s.inner, args)
	})
}

func (s *stmt) QueryContext(ctx context.Context, args []driver.NamedValue) (driver.Rows, error) {
	return s.conn.query(ctx, &statement{query: s.query, args: args}, func(ctx context.Context) (driver.Rows, error) {
		return wrap.QueryStmt(ctx, s.inner, args)
	})
}

// CheckNamedValue lets the driver convert an argument: its statement if that
// can, else its connection, as database/sql would ask them.
func (s *stmt) CheckNamedValue(v *driver.NamedValue) error {
	if wrap.BindXID(v, false, "") { // nobody sees the row before its branch has committed
		return nil
	}
	if n, ok := s.inner.(driver.NamedValueChecker); ok {
		return n.CheckNamedValue(v)
	}
	return s.conn.CheckNamedValue(v)
}
