package xa

import (
	"context"
	"database/sql/driver"

	"github.com/qiao-tx/qiao/datasource/wrap"
)

// stmt is a prepared statement. It may run inside and outside of global transactions, and is prepared on each session
// that runs it: that of its connection, and that of a shared branch.
type stmt struct {
	conn  *conn
	query string
	// first is the driver's statement from PrepareContext, which describes the arguments. It is nil if preparing was
	// left to the first execution.
	first driver.Stmt
	// host is the connection of the latest shared branch that has prepared the statement, or nil.
	host *conn
}

// on returns the driver's statement on the session of c, and prepares it if necessary. The caller holds c.mu.
func (s *stmt) on(ctx context.Context, c *conn) (driver.Stmt, error) {
	if inner, ok := c.statements[s]; ok {
		return inner, nil
	}
	inner, err := wrap.Prepare(ctx, c.inner, s.query)
	if err != nil {
		return nil, err
	}
	if c.statements == nil {
		c.statements = map[*stmt]driver.Stmt{}
	}
	c.statements[s] = inner
	if c.borrows {
		s.host = c
	}
	return inner, nil
}

// Close closes the statement. If the connection's session is lent or detached, closing is left to the session's next
// user. Close thus does not wait for other work, which may be blocked in the database.
func (s *stmt) Close() (err error) {
	if host := s.host; host != nil && host.mu.TryLock() { // Otherwise the end of the branch closes the statement.
		err = host.closeStatement(s)
		host.mu.Unlock()
	}
	c := s.conn
	if _, prepared := c.statements[s]; !prepared || c.closed { // the session of a closed connection may belong to another
		return err
	}
	if c.takeBack() || c.detached {
		if inner, prepared := c.statements[s]; prepared { // takeBack may find that the session is gone
			delete(c.statements, s)
			c.staleStmts = append(c.staleStmts, inner)
		}
		return err
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	return wrap.Also(err, c.closeStatement(s))
}

// closeStatement closes s on the connection's session, if it is prepared there. The caller holds c.mu.
func (c *conn) closeStatement(s *stmt) error {
	inner, prepared := c.statements[s]
	if !prepared {
		return nil
	}
	delete(c.statements, s)
	return inner.Close()
}

// closeStatements closes the statements that a shared branch has prepared.
func (c *conn) closeStatements() {
	c.mu.Lock()
	defer c.mu.Unlock()
	for s := range c.statements {
		_ = c.closeStatement(s) // if the session is broken, its next statement fails
	}
}

func (s *stmt) NumInput() int {
	if s.first == nil {
		return -1
	}
	return s.first.NumInput()
}

// Exec implements the legacy driver interface by calling ExecContext with a background context.
func (s *stmt) Exec(args []driver.Value) (driver.Result, error) {
	return s.ExecContext(context.Background(), wrap.Ordinals(args))
}

// Query implements the legacy driver interface by calling QueryContext with a background context.
func (s *stmt) Query(args []driver.Value) (driver.Rows, error) {
	return s.QueryContext(context.Background(), wrap.Ordinals(args))
}

func (s *stmt) ExecContext(ctx context.Context, args []driver.NamedValue) (driver.Result, error) {
	return s.conn.exec(ctx, &statement{query: s.query, args: args}, func(ctx context.Context, on *conn) (driver.Result, error) {
		inner, err := s.on(ctx, on)
		if err != nil {
			return nil, err
		}
		return wrap.ExecStmt(ctx, inner, args)
	})
}

func (s *stmt) QueryContext(ctx context.Context, args []driver.NamedValue) (driver.Rows, error) {
	return s.conn.query(ctx, &statement{query: s.query, args: args}, func(ctx context.Context, on *conn) (driver.Rows, error) {
		inner, err := s.on(ctx, on)
		if err != nil {
			return nil, err
		}
		return wrap.QueryStmt(ctx, inner, args)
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
	if n, ok := s.first.(driver.NamedValueChecker); ok {
		return n.CheckNamedValue(v)
	}
	return s.conn.CheckNamedValue(v)
}
