package datasource

import (
	"context"
	"database/sql/driver"
	"errors"
	"fmt"

	"github.com/qiao-tx/qiao/datasource/at"
	"github.com/qiao-tx/qiao/datasource/internal/poolwatch"
	"github.com/qiao-tx/qiao/datasource/wrap"
	"github.com/qiao-tx/qiao/datasource/xa"
	"github.com/qiao-tx/qiao/protocol/xid"
)

// XAOption changes what WithXA means.
type XAOption uint8

// NoIsolation accepts that the branch may change rows that open AT branches have changed,
// which those cannot roll back then. It is for statements whose tables are unknown, and for
// Java's coordinator, which cannot tell whether a table is locked.
const NoIsolation XAOption = 1

type xaKey struct{}

// WithXA returns a context whose local transaction is a branch under XA, on a data source of the mode AT with
// Config.AlsoXA. The database itself rolls it back, so that it may have statements that AT refuses with
// ErrUnsupported. Give it to BeginTx, or to an autocommit statement:
//
//	tx, err := db.BeginTx(datasource.WithXA(ctx), nil)
//
// The branch and AT's keep out of each other's rows: the branch locks its rows in the
// database until the global transaction ends, and its Commit fails with rm.ErrLockConflict
// if an open AT branch of another global transaction has changed a row of its tables. Where
// that cannot be found out it is refused with ErrNotIsolated, unless NoIsolation is given.
// Outside of a global transaction, and on other data sources, the context changes nothing.
func WithXA(ctx context.Context, options ...XAOption) context.Context {
	for _, o := range options {
		if o == NoIsolation {
			ctx = xa.WithoutIsolation(ctx)
		}
	}
	return context.WithValue(ctx, xaKey{}, true)
}

// underXA reports whether ctx asks for an XA branch.
func underXA(ctx context.Context) bool { return ctx.Value(xaKey{}) != nil && wrap.XID(ctx) != "" }

// hybridConnector opens connections under AT, which run the local transactions of WithXA on a
// session of their own.
type hybridConnector struct {
	*at.Connector
	xa *xa.Connector
}

// openHybrid opens a database whose local transactions are under AT, and under XA with WithXA.
func openHybrid(ctx context.Context, inner driver.Connector, forAT at.Config, forXA xa.Config) (driver.Connector, error) {
	ctx = poolwatch.Share(ctx)
	under, err := at.Open(ctx, inner, forAT)
	if err != nil {
		return nil, err
	}
	forXA.BesideAT = true
	beside, err := xa.Open(ctx, struct{ driver.Connector }{inner}, forXA) // under closes inner
	if err != nil {
		return nil, errors.Join(err, under.Close())
	}
	return hybridConnector{under, beside}, nil
}

func (c hybridConnector) Connect(ctx context.Context) (driver.Conn, error) {
	inner, err := c.Connector.Connect(ctx)
	if err != nil {
		return nil, err
	}
	return &hybridConn{Conn: inner.(wrap.Conn), xa: c.xa}, nil
}

func (c hybridConnector) Close() error { return errors.Join(c.xa.Close(), c.Connector.Close()) }

// hybridConn is a connection under AT.
type hybridConn struct {
	wrap.Conn
	xa *xa.Connector
	// branch is the connection of the local transaction under XA that is open, nil when none
	// is; inTx tells that one under AT is.
	branch wrap.Conn
	inTx   bool
	// joinable is the open local transaction while its first statement can still choose the mode.
	// beginAgain repeats its BeginTx with the values of that statement's context, which may end before the commit.
	joinable   *watchedTx
	beginAgain func(statement context.Context) (driver.Tx, error)
}

// withValuesOf is a context with the values of another.
type withValuesOf struct {
	context.Context
	value func(key any) any
}

func (c withValuesOf) Value(key any) any { return c.value(key) }

// needsXA reports whether work must run on an XA connection.
func (c *hybridConn) needsXA(ctx context.Context) bool { return c.branch != nil || underXA(ctx) }

// join is called before a statement. If that is the first of a local transaction that was begun outside of global ones,
// and has WithXA, an XA branch takes the place of the empty transaction. AT joins by itself.
func (c *hybridConn) join(ctx context.Context) error {
	tx := c.joinable
	c.joinable = nil
	if tx == nil || !underXA(ctx) {
		return nil
	}
	c.inTx = false
	branch, err := c.beginAgain(ctx)
	if err != nil {
		c.inTx, c.joinable = true, tx
		return err
	}
	_ = tx.Tx.Rollback() // on failure the connection leaves the pool
	*tx = *branch.(*watchedTx)
	return nil
}

// route finds the connection for work with ctx. done is to be called when the work is.
func (c *hybridConn) route(ctx context.Context) (conn wrap.Conn, done func() error, err error) {
	if err := c.join(ctx); err != nil {
		return nil, nil, err
	}
	kept := func() error { return nil }
	switch {
	case c.branch != nil:
		return c.branch, kept, nil
	case !underXA(ctx):
		return c.Conn, kept, nil
	case c.inTx:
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
		c.inTx = true
	} else {
		c.branch = conn
	}
	watched := &watchedTx{tx, func() error { c.branch, c.inTx, c.joinable = nil, false, nil; return done() }}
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
	_ = t.onEnd() // what is prepared is the database's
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
	if err != nil || conn == c.Conn || c.branch != nil {
		return rows, wrap.Also(err, done())
	}
	return bufferRows(rows, done)
}

// bufferRows reads rows into memory, so that their connection can be released.
func bufferRows(rows driver.Rows, done func() error) (driver.Rows, error) {
	kept, _, err := wrap.Keep(rows, 0)
	_ = done()
	if err != nil {
		return nil, err
	}
	return kept, nil
}

func (c *hybridConn) PrepareContext(ctx context.Context, query string) (driver.Stmt, error) {
	if wrap.XID(ctx) != "" {
		if err := c.join(ctx); err != nil {
			return nil, err
		}
	}
	s := &hybridStmt{conn: c, query: query}
	if c.branch != nil { // the session under AT does not see the branch's tables, and would wait for its locks
		return s, nil
	}
	if c.needsXA(ctx) { // AT need not know the statement
		ctx = at.WithoutGlobalLocks(xid.NewContext(ctx, ""))
	}
	if err := s.underAT(ctx); err != nil {
		return nil, err
	}
	return s, nil
}

// Lend gives f the driver's own connection, for wrap.Lend.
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

// Close ends a branch that is open, too.
func (c *hybridConn) Close() error {
	err := c.Conn.Close()
	if c.branch != nil {
		err = wrap.Also(err, c.branch.Close())
	}
	return err
}

// fullStmt is what the statements of each mode can do.
type fullStmt interface {
	driver.Stmt
	driver.StmtExecContext
	driver.StmtQueryContext
	driver.NamedValueChecker
}

// hybridStmt is prepared under AT, and once more where it runs in a branch under XA.
type hybridStmt struct {
	fullStmt // nil until it is prepared under AT
	conn     *hybridConn
	query    string
}

// underAT prepares the statement under AT, unless it is.
func (s *hybridStmt) underAT(ctx context.Context) error {
	if s.fullStmt != nil {
		return nil
	}
	inner, err := s.conn.Conn.PrepareContext(ctx, s.query)
	if err == nil {
		s.fullStmt = inner.(fullStmt)
	}
	return err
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
		if err := s.underAT(ctx); err != nil {
			return nil, err
		}
		return s.fullStmt.ExecContext(ctx, args)
	}
	own, done, err := s.prepare(ctx)
	if err != nil {
		return nil, err
	}
	result, err := wrap.ExecStmt(ctx, own, args)
	_ = done()
	return result, err
}

func (s *hybridStmt) QueryContext(ctx context.Context, args []driver.NamedValue) (driver.Rows, error) {
	if !s.conn.needsXA(ctx) {
		s.conn.joinable = nil
		if err := s.underAT(ctx); err != nil {
			return nil, err
		}
		return s.fullStmt.QueryContext(ctx, args)
	}
	own, done, err := s.prepare(ctx)
	if err != nil {
		return nil, err
	}
	rows, err := wrap.QueryStmt(ctx, own, args)
	if err != nil {
		return nil, wrap.Also(err, done())
	}
	return bufferRows(rows, done)
}

// prepare prepares the statement where it runs under XA.
func (s *hybridStmt) prepare(ctx context.Context) (own driver.Stmt, done func() error, err error) {
	conn, left, err := s.conn.route(ctx)
	if err != nil {
		return nil, nil, err
	}
	if own, err = conn.PrepareContext(ctx, s.query); err != nil {
		return nil, nil, wrap.Also(err, left())
	}
	return own, func() error { return wrap.Also(own.Close(), left()) }, nil
}
