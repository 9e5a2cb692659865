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

// Close closes the statement. If the session is detached, that is, reserved for
// phase two of the branch that it prepared, closing is left to the session's next
// user. Close thus does not wait for phase two, which may be blocked in the
// database.
func (s *stmt) Close() error {
	c := s.conn
	switch {
	case c.closed: // the session may belong to another connection
		return nil
	case c.detached:
		c.staleStmts = append(c.staleStmts, s.inner)
		return nil
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	return s.inner.Close()
}

func (s *stmt) NumInput() int { return s.inner.NumInput() }

// Exec implements the legacy driver interface by calling ExecContext with a background context.
func (s *stmt) Exec(args []driver.Value) (driver.Result, error) {
	return s.ExecContext(context.Background(), wrap.Ordinals(args))
}

// Query implements the legacy driver interface by calling QueryContext with a background context.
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

// CheckNamedValue lets the driver convert an argument. Like database/sql, it uses the checker of the driver's statement
// if there is one, and otherwise that of the connection.
func (s *stmt) CheckNamedValue(v *driver.NamedValue) error {
	// The outbox passes a special argument for the XID of a message's row. Under XA
	// that row needs no XID, because it is invisible until its branch has committed.
	// So the local transaction's XID is not passed.
	if wrap.BindXID(v, false /* inLocalTx */, "") {
		return nil
	}
	if n, ok := s.inner.(driver.NamedValueChecker); ok {
		return n.CheckNamedValue(v)
	}
	return s.conn.CheckNamedValue(v)
}
