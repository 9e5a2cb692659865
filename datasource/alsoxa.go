package datasource

import (
	"context"
	"database/sql/driver"
	"errors"
	"fmt"

	"github.com/qiao-tx/qiao/datasource/at"
	"github.com/qiao-tx/qiao/datasource/internal/hybrid"
	"github.com/qiao-tx/qiao/datasource/internal/poolwatch"
	"github.com/qiao-tx/qiao/datasource/wrap"
	"github.com/qiao-tx/qiao/datasource/xa"
	"github.com/qiao-tx/qiao/protocol/xid"
)

// XAOption is an optional argument of WithXA.
type XAOption uint8

// NoIsolation lets the XA branch change rows that open AT branches have changed. Those AT branches then cannot roll
// back. Nor are the branch's writes checked against its transaction's queries. Use it for statements whose tables Qiao
// cannot determine, and with Java's coordinator, which cannot report whether a table is locked.
const NoIsolation XAOption = 1

type xaKey struct{}

// WithXA returns a context whose local transaction runs as an XA branch, on a data source in AT mode that has
// Config.AlsoXA set. The database itself rolls an XA branch back, so the branch may run statements that AT refuses with
// ErrUnsupported. Pass the context to BeginTx, or to an autocommit statement:
//
//	tx, err := db.BeginTx(datasource.WithXA(ctx), nil)
//
// The XA branch and AT branches are kept from changing each other's rows. The XA branch holds its database locks until
// the global transaction ends. Its Commit fails with rm.ErrLockConflict if an open AT branch of another global
// transaction has changed any row of its tables, or if the branch may overwrite a value that has changed since a query
// of its own transaction read it. If Qiao cannot check that, it refuses the branch with ErrNotIsolated, unless you pass
// NoIsolation.
//
// Outside of a global transaction, and on other data sources, the context has no effect.
func WithXA(ctx context.Context, options ...XAOption) context.Context {
	for _, o := range options {
		if o == NoIsolation {
			ctx = xa.WithoutIsolation(ctx)
		}
	}
	return context.WithValue(ctx, xaKey{}, true)
}

// wantsXA reports whether ctx asks for an XA branch and carries a global transaction.
func wantsXA(ctx context.Context) bool { return ctx.Value(xaKey{}) != nil && wrap.XID(ctx) != "" }

// hybridConnector implements Config.AlsoXA. Its connections use AT by default, and run each local transaction that has
// a WithXA context on a separate XA connection.
type hybridConnector struct {
	*at.Connector
	xa *xa.Connector
}

// openHybrid opens the database in both modes, AT and XA, and returns a connector that combines them.
func openHybrid(ctx context.Context, inner driver.Connector, atConfig at.Config, xaConfig xa.Config) (driver.Connector, error) {
	ctx = poolwatch.Share(ctx) // both connectors serve one pool, so they share its deadlock detection
	ctx = hybrid.Share(ctx)
	atConnector, err := at.Open(ctx, inner, atConfig)
	if err != nil {
		return nil, err
	}
	xaConfig.BesideAT = true
	// The struct hides inner's Close method, because the AT connector closes inner.
	xaConnector, err := xa.Open(ctx, struct{ driver.Connector }{inner}, xaConfig)
	if err != nil {
		return nil, errors.Join(err, atConnector.Close())
	}
	return hybridConnector{atConnector, xaConnector}, nil
}

func (c hybridConnector) Connect(ctx context.Context) (driver.Conn, error) {
	inner, err := c.Connector.Connect(ctx)
	if err != nil {
		return nil, err
	}
	return &hybridConn{Conn: inner.(wrap.Conn), xa: c.xa}, nil
}

func (c hybridConnector) Close() error { return errors.Join(c.xa.Close(), c.Connector.Close()) }

// hybridConn is an AT connection that sends the work of WithXA contexts to an XA connection instead. See route.
type hybridConn struct {
	wrap.Conn
	xa *xa.Connector
	// xaBranch is the connection of the open XA transaction, or nil if there is none.
	xaBranch wrap.Conn
	// inATTx is true while an AT transaction is open.
	inATTx bool
	// joinable is the open local transaction if it was begun outside of a global transaction and has run no statement
	// yet. Its first statement can still switch it to XA; see switchToXA.
	joinable *watchedTx
	// beginAgain repeats the BeginTx call of joinable. It takes only the values from the statement's context, because
	// that context may be cancelled before the commit.
	beginAgain func(statement context.Context) (driver.Tx, error)
}

// withValuesOf takes its deadline and cancellation from the embedded context, and its values from another context.
type withValuesOf struct {
	context.Context
	value func(key any) any
}

func (c withValuesOf) Value(key any) any { return c.value(key) }

// needsXA reports whether work must run on an XA connection.
func (c *hybridConn) needsXA(ctx context.Context) bool { return c.xaBranch != nil || wantsXA(ctx) }

// switchToXA switches an empty local transaction to XA. It must be called before each statement. If the transaction was
// begun outside of a global transaction, and its first statement has a WithXA context, switchToXA replaces it with an
// XA branch. Joining a global transaction under AT needs no help here: the AT connection does that itself.
func (c *hybridConn) switchToXA(ctx context.Context) error {
	tx := c.joinable
	c.joinable = nil
	if tx == nil || !wantsXA(ctx) {
		return nil
	}
	// Clear inATTx first, because route refuses an XA branch while an AT transaction is open.
	c.inATTx = false
	branch, err := c.beginAgain(ctx)
	if err != nil {
		c.inATTx = true
		c.joinable = tx
		return err
	}
	_ = tx.Tx.Rollback() // if this fails, the connection is dropped from the pool
	// database/sql holds the pointer tx, so overwrite its target with the XA branch.
	*tx = *branch.(*watchedTx)
	return nil
}

// route returns the connection on which work with ctx must run: the AT connection, the connection of the open XA
// branch, or a new XA connection. The caller must call done when the work has finished.
func (c *hybridConn) route(ctx context.Context) (conn wrap.Conn, done func() error, err error) {
	if err := c.switchToXA(ctx); err != nil {
		return nil, nil, err
	}
	keepOpen := func() error { return nil }
	switch {
	case c.xaBranch != nil:
		return c.xaBranch, keepOpen, nil
	case !wantsXA(ctx):
		return c.Conn, keepOpen, nil
	case c.inATTx:
		return nil, nil, fmt.Errorf("%w: it was begun without WithXA; pass the context to BeginTx too", ErrMismatch)
	}
	inner, err := c.xa.Connect(ctx)
	if err != nil {
		return nil, nil, fmt.Errorf("connect for a branch under XA: %w", wrap.NotRepeatable(err))
	}
	return inner.(wrap.Conn), inner.Close, nil
}

func (c *hybridConn) BeginTx(ctx context.Context, opts driver.TxOptions) (driver.Tx, error) {
	c.joinable = nil
	conn, done, err := c.route(ctx)
	if err != nil {
		return nil, err
	}
	tx, err := conn.BeginTx(ctx, opts)
	if err != nil {
		return nil, wrap.Also(err, done())
	}
	if conn == c.Conn {
		c.inATTx = true
	} else {
		c.xaBranch = conn
	}
	onEnd := func() error {
		c.xaBranch = nil
		c.inATTx = false
		c.joinable = nil
		return done()
	}
	watched := &watchedTx{tx, onEnd}
	// A local transaction that works for no global transaction may still become an
	// XA branch at its first statement.
	if xid.Owner(ctx) == "" {
		c.joinable = watched
		c.beginAgain = func(statement context.Context) (driver.Tx, error) {
			return c.BeginTx(withValuesOf{ctx, context.WithoutCancel(statement).Value}, opts)
		}
	}
	return watched, nil
}

// watchedTx is a local transaction that calls onEnd when it has ended.
type watchedTx struct {
	driver.Tx
	onEnd func() error
}

func (t watchedTx) Commit() error {
	err := t.Tx.Commit()
	// A prepared branch is stored in the database, so a failure to close its connection does not affect the commit.
	_ = t.onEnd()
	return err
}

func (t watchedTx) Rollback() error { return wrap.Also(t.Tx.Rollback(), t.onEnd()) }

func (c *hybridConn) ExecContext(ctx context.Context, query string, args []driver.NamedValue) (driver.Result, error) {
	conn, done, err := c.route(ctx)
	if err != nil {
		return nil, err
	}
	result, err := wrap.ExecText(ctx, conn, query, args)
	_ = done()
	return result, err
}

func (c *hybridConn) QueryContext(ctx context.Context, query string, args []driver.NamedValue) (driver.Rows, error) {
	conn, done, err := c.route(ctx)
	if err != nil {
		return nil, err
	}
	rows, err := wrap.QueryText(ctx, conn, query, args)
	if err != nil {
		return rows, wrap.Also(err, done())
	}
	if conn == c.Conn || c.xaBranch != nil {
		// The connection stays open, so the caller can read the rows from it.
		return rows, done()
	}
	// The XA connection was opened for this query alone.
	return bufferRows(rows, done)
}

// bufferRows reads rows into memory, so that their connection can be released.
func bufferRows(rows driver.Rows, done func() error) (driver.Rows, error) {
	buffered, _, err := wrap.Keep(rows, 0 /* hiddenColumns */)
	_ = done()
	if err != nil {
		return nil, err
	}
	return buffered, nil
}

func (c *hybridConn) PrepareContext(ctx context.Context, query string) (driver.Stmt, error) {
	// Preparing with a global transaction's context counts as the local
	// transaction's first statement.
	if wrap.XID(ctx) != "" {
		if err := c.switchToXA(ctx); err != nil {
			return nil, err
		}
	}
	s := &hybridStmt{conn: c, query: query}
	if c.xaBranch != nil {
		// The AT session cannot see the XA branch's tables, and would wait for its locks. So preparing is postponed.
		return s, nil
	}
	if c.needsXA(ctx) { // The statement will run under XA, so AT must not parse it, and perhaps refuse it.
		ctx = at.WithoutGlobalLocks(xid.NewContext(ctx, ""))
	}
	if err := s.prepareOnAT(ctx); err != nil {
		return nil, err
	}
	return s, nil
}

// Lend calls f with the underlying driver's connection. It is called by wrap.Lend.
func (c *hybridConn) Lend(ctx context.Context, f func(inner any) error) error {
	conn, done, err := c.route(ctx)
	if err != nil {
		return err
	}
	defer func() { _ = done() }()
	if lender, ok := conn.(interface {
		Lend(context.Context, func(any) error) error
	}); ok {
		return lender.Lend(ctx, f)
	}
	return f(conn)
}

// Close closes the AT connection, and the connection of the open XA branch if there is one.
func (c *hybridConn) Close() error {
	err := c.Conn.Close()
	if c.xaBranch != nil {
		err = wrap.Also(err, c.xaBranch.Close())
	}
	return err
}

// fullStmt lists the interfaces that the prepared statements of both modes implement.
type fullStmt interface {
	driver.Stmt
	driver.StmtExecContext
	driver.StmtQueryContext
	driver.NamedValueChecker
}

// hybridStmt is a prepared statement of a hybridConn. It is prepared once on the AT connection. Each execution in an XA
// branch prepares it again on the branch's connection.
type hybridStmt struct {
	fullStmt // nil until it is prepared under AT
	conn     *hybridConn
	query    string
}

// prepareOnAT prepares the statement on the AT connection, if that has not been done yet.
func (s *hybridStmt) prepareOnAT(ctx context.Context) error {
	if s.fullStmt != nil {
		return nil
	}
	inner, err := s.conn.Conn.PrepareContext(ctx, s.query)
	if err != nil {
		return err
	}
	s.fullStmt = inner.(fullStmt)
	return nil
}

func (s *hybridStmt) Close() error {
	if s.fullStmt == nil {
		return nil
	}
	return s.fullStmt.Close()
}

func (s *hybridStmt) NumInput() int {
	if s.fullStmt == nil {
		return -1
	}
	return s.fullStmt.NumInput()
}

func (s *hybridStmt) CheckNamedValue(v *driver.NamedValue) error {
	if s.fullStmt == nil {
		return s.conn.CheckNamedValue(v)
	}
	return s.fullStmt.CheckNamedValue(v)
}

func (s *hybridStmt) ExecContext(ctx context.Context, args []driver.NamedValue) (driver.Result, error) {
	if !s.conn.needsXA(ctx) {
		s.conn.joinable = nil
		if err := s.prepareOnAT(ctx); err != nil {
			return nil, err
		}
		return s.fullStmt.ExecContext(ctx, args)
	}
	stmt, done, err := s.prepareOnXA(ctx)
	if err != nil {
		return nil, err
	}
	result, err := wrap.ExecStmt(ctx, stmt, args)
	_ = done()
	return result, err
}

func (s *hybridStmt) QueryContext(ctx context.Context, args []driver.NamedValue) (driver.Rows, error) {
	if !s.conn.needsXA(ctx) {
		s.conn.joinable = nil
		if err := s.prepareOnAT(ctx); err != nil {
			return nil, err
		}
		return s.fullStmt.QueryContext(ctx, args)
	}
	stmt, done, err := s.prepareOnXA(ctx)
	if err != nil {
		return nil, err
	}
	rows, err := wrap.QueryStmt(ctx, stmt, args)
	if err != nil {
		return nil, wrap.Also(err, done())
	}
	return bufferRows(rows, done)
}

// prepareOnXA prepares the statement on the XA connection, for one execution. The caller must call done afterwards.
func (s *hybridStmt) prepareOnXA(ctx context.Context) (stmt driver.Stmt, done func() error, err error) {
	conn, releaseConn, err := s.conn.route(ctx)
	if err != nil {
		return nil, nil, err
	}
	stmt, err = conn.PrepareContext(ctx, s.query)
	if err != nil {
		return nil, nil, wrap.Also(err, releaseConn())
	}
	return stmt, func() error { return wrap.Also(stmt.Close(), releaseConn()) }, nil
}
