package xa

import (
	"cmp"
	"context"
	"database/sql/driver"
	"errors"

	"github.com/qiao-tx/qiao/datasource/sqlparse"
	"github.com/qiao-tx/qiao/datasource/wrap"
)

// conn is a connection of the user's pool. database/sql lets one goroutine at a
// time use it.
type conn struct {
	res *Resource
	*session
	// tx is the local transaction that is open, nil when none is.
	tx *localTx
	// detached: the session has gone with a prepared branch. The pool gets rid of
	// the connection and opens another; a sql.Conn gets the session back after phase two.
	detached bool
	// closed: the session may serve another connection by now.
	closed bool
}

// statement is one execution of the user's SQL.
type statement struct {
	query string
	args  []driver.NamedValue
	// unprepared: it is an Exec of the connection, not of a prepared statement.
	unprepared bool
	// writes: the database has refused it in a read-only transaction, whatever its text shows.
	writes bool
	// result is nil for a query, and until the statement has succeeded.
	result driver.Result
}

// Begin is for callers without a context.
func (c *conn) Begin() (driver.Tx, error) {
	return c.BeginTx(context.Background(), driver.TxOptions{})
}

// BeginTx begins a local transaction. Inside a global one it is a branch,
// unless it is read-only.
func (c *conn) BeginTx(ctx context.Context, opts driver.TxOptions) (driver.Tx, error) {
	x := wrap.XID(ctx)
	if c.tx != nil && (c.tx.xid != "" || x != "") {
		return nil, wrap.ErrWithin
	}
	tx, err := c.beginLocal(ctx, x, opts, nil)
	if err != nil {
		return nil, c.blameContext(ctx, err)
	}
	tx.ctxErr = ctx.Err
	// driver.Tx has no context; database/sql means that of BeginTx.
	return boundTx{
		commit:   func() error { return c.blameContext(ctx, cmp.Or(tx.joined, tx).commit(ctx)) },
		rollback: func() error { return cmp.Or(tx.joined, tx).rollback(ctx) },
	}, nil
}

// boundTx is a local transaction as database/sql ends it.
type boundTx struct{ commit, rollback func() error }

func (t boundTx) Commit() error   { return t.commit() }
func (t boundTx) Rollback() error { return t.rollback() }

// call runs one call of the driver.
func (c *conn) call(ctx context.Context, run func() error) error {
	if err := c.reattach(ctx); err != nil {
		return err
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	return run()
}

func (c *conn) ExecContext(ctx context.Context, query string, args []driver.NamedValue) (driver.Result, error) {
	return c.exec(ctx, &statement{query: query, args: args, unprepared: true}, func(ctx context.Context) (driver.Result, error) {
		result, err := wrap.ExecText(ctx, c.inner, query, args)
		if !errors.Is(err, driver.ErrSkip) || !c.inGlobal(ctx) {
			return result, err
		}
		s, err := wrap.Prepare(ctx, c.inner, query)
		if err != nil {
			return nil, err
		}
		result, err = wrap.ExecStmt(ctx, s, args)
		return result, wrap.Also(err, s.Close())
	})
}

func (c *conn) QueryContext(ctx context.Context, query string, args []driver.NamedValue) (driver.Rows, error) {
	return c.query(ctx, &statement{query: query, args: args}, func(ctx context.Context) (driver.Rows, error) {
		rows, err := wrap.QueryText(ctx, c.inner, query, args)
		if !errors.Is(err, driver.ErrSkip) || !c.inGlobal(ctx) {
			return rows, err
		}
		s, err := wrap.Prepare(ctx, c.inner, query)
		if err != nil {
			return nil, err
		}
		if rows, err = wrap.QueryStmt(ctx, s, args); err != nil {
			return nil, wrap.Also(err, s.Close())
		}
		return wrap.Owned(rows, func(error) error { return s.Close() }), nil
	})
}

// inGlobal reports whether work is in a global transaction. There a statement that the driver must prepare is
// prepared at once, so that one autocommit statement is one branch.
func (c *conn) inGlobal(ctx context.Context) bool {
	return wrap.XID(ctx) != "" || c.tx != nil && c.tx.xid != ""
}

// blameContext is wrap.BlameContext in global transactions. Outside of them, errors stay the driver's own.
func (c *conn) blameContext(ctx context.Context, err error) error {
	if err == nil || !c.inGlobal(ctx) {
		return err
	}
	return wrap.BlameContext(ctx, err)
}

// exec runs a statement, in the global transaction that it belongs to.
func (c *conn) exec(ctx context.Context, st *statement, run func(context.Context) (driver.Result, error)) (_ driver.Result, err error) {
	defer func() { err = c.blameContext(ctx, err) }()
	global, err := c.enter(ctx, st)
	if err != nil {
		return nil, err
	}
	work := func() (err error) {
		st.result, err = run(ctx)
		return err
	}
	switch {
	case global == "":
		err = c.call(ctx, work)
	case c.tx != nil:
		err = c.tx.run(ctx, st, work)
	default:
		err = c.autocommit(ctx, global, st, work)
	}
	if err != nil {
		return nil, err
	}
	return st.result, nil
}

// query is exec for queries.
func (c *conn) query(ctx context.Context, st *statement, run func(context.Context) (driver.Rows, error)) (rows driver.Rows, err error) {
	defer func() { err = c.blameContext(ctx, err) }()
	global, err := c.enter(ctx, st)
	if err != nil {
		return nil, err
	}
	work := func() (err error) {
		rows, err = run(ctx)
		return err
	}
	switch {
	case global == "":
		err = c.call(ctx, work)
	case c.tx != nil && c.tx.branch == nil:
		err = c.tx.run(ctx, st, work)
	case c.tx != nil:
		err = c.tx.run(ctx, st, func() error {
			if err := work(); err != nil {
				return err
			}
			rows = c.tx.trackRows(ctx, rows)
			return nil
		})
	default:
		var reads bool
		err = c.call(ctx, func() (err error) {
			reads, err = c.res.db.reads(ctx, c.session, st.query)
			return err
		})
		if err != nil {
			return nil, err
		}
		if reads {
			owned, err := c.autocommitRead(ctx, run)
			if err == nil || !c.res.db.refusedWrite(err) {
				return owned, err
			}
			st.writes = true
		}
		err = c.autocommit(ctx, global, st, func() error {
			if err := work(); err != nil {
				return err
			}
			// They are read before the branch is prepared: Close has no caller who
			// looks at its error.
			kept, _, err := wrap.Keep(rows, 0)
			if err != nil {
				return err
			}
			rows = kept
			return nil
		})
	}
	if err != nil {
		return nil, err
	}
	return rows, nil
}

// enter returns the global transaction that a statement belongs to. The first statement of a local transaction that
// began outside of one makes it join.
func (c *conn) enter(ctx context.Context, st *statement) (string, error) {
	if sqlparse.Verb(c.res.cfg.Dialect, st.query) == "USE" {
		c.res.switchesDatabases.Store(true)
	}
	_ = c.res.watch.Admit(wrap.XID(ctx), false) // a holder may have come back only to read
	if c.tx == nil {
		return wrap.XID(ctx), nil
	}
	if x := wrap.XID(ctx); x != "" && c.tx.joinable {
		return x, c.tx.join(ctx, x, st)
	}
	c.tx.joinable = false
	return wrap.Global(ctx, true, c.tx.xid)
}

// autocommit runs a statement outside of a local transaction, as a branch of its own.
func (c *conn) autocommit(ctx context.Context, global string, st *statement, work func() error) error {
	tx, err := c.begin(ctx, global, driver.TxOptions{}, st)
	if err != nil {
		return err
	}
	if err := tx.run(ctx, st, work); err != nil {
		_ = tx.rollback(ctx) // on failure the connection leaves the pool
		return err
	}
	return tx.commit(ctx)
}

// autocommitRead runs a query in a read-only transaction, which lasts until the rows
// are closed.
func (c *conn) autocommitRead(ctx context.Context, run func(context.Context) (driver.Rows, error)) (driver.Rows, error) {
	if err := c.reattach(ctx); err != nil {
		return nil, err
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	tx, err := wrap.Begin(ctx, c.inner, driver.TxOptions{ReadOnly: true})
	if err != nil {
		return nil, err
	}
	rows, err := run(ctx)
	if err != nil {
		if tx.Rollback() != nil {
			c.broken = true
		}
		return nil, err
	}
	return wrap.Owned(rows, func(error) error {
		c.mu.Lock()
		defer c.mu.Unlock()
		err := tx.Commit()
		c.broken = c.broken || err != nil
		return err
	}), nil
}

// Prepare is for callers without a context.
func (c *conn) Prepare(query string) (driver.Stmt, error) {
	return c.PrepareContext(context.Background(), query)
}

// PrepareContext leaves checking the statement to its execution.
func (c *conn) PrepareContext(ctx context.Context, query string) (_ driver.Stmt, err error) {
	defer func() { err = c.blameContext(ctx, err) }()
	if x := wrap.XID(ctx); x != "" && c.tx != nil && c.tx.joinable { // it may be executed without a context
		if err := c.tx.join(ctx, x, nil); err != nil {
			return nil, err
		}
	}
	s := &stmt{conn: c, query: query}
	err = c.call(ctx, func() (err error) {
		s.inner, err = wrap.Prepare(ctx, c.inner, query)
		return err
	})
	if err != nil {
		return nil, err
	}
	return wrap.StmtAlike(s, s.inner), nil
}

// Lend is for what only the driver's own connection can do. In a global transaction it
// is one piece of work of a branch, as a statement is.
func (c *conn) Lend(ctx context.Context, f func(inner any) error) error {
	_, err := c.exec(ctx, &statement{query: rawQuery}, func(context.Context) (driver.Result, error) { return nil, f(c.inner) })
	return err
}

// rawQuery stands for the unknown SQL that runs through Lend, whose tables are unknown, too. The database itself
// refuses to prepare a transaction that has ended.
const rawQuery = "LOAD"

// Close closes the connection, unless its session has gone with a branch. The
// database rolls back what is open.
func (c *conn) Close() error {
	if c.closed {
		return nil
	}
	c.closed = true
	c.res.countConns(-1)
	if c.detached {
		c.res.unref(c.session)
		return nil
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.broken = true
	err := c.inner.Close()
	if c.tx != nil && c.tx.branch != nil && !c.tx.ended {
		c.tx.ended = true
		c.res.branches.fail(c.tx.branch)
		c.tx.op.Done(errConnClosed)
	}
	return err
}

// Ping asks the database whether it is there.
func (c *conn) Ping(ctx context.Context) error {
	if p, ok := c.inner.(driver.Pinger); ok {
		return c.call(ctx, func() error { return p.Ping(ctx) })
	}
	return nil
}

// ResetSession is called before the connection is used again.
func (c *conn) ResetSession(ctx context.Context) error {
	if c.detached || c.broken || c.tx != nil {
		return driver.ErrBadConn
	}
	return c.call(ctx, func() error { return c.session.reset(ctx) })
}

// reset readies a session for its next use. The caller holds mu.
func (s *session) reset(ctx context.Context) error {
	if s.broken {
		return driver.ErrBadConn
	}
	if r, ok := s.inner.(driver.SessionResetter); ok {
		return r.ResetSession(ctx)
	}
	return nil
}

// IsValid is called before the connection goes back to the pool.
func (c *conn) IsValid() bool {
	if c.detached || c.broken {
		return false
	}
	if v, ok := c.inner.(driver.Validator); ok {
		return v.IsValid()
	}
	return true
}

// CheckNamedValue lets the driver convert an argument.
func (c *conn) CheckNamedValue(v *driver.NamedValue) error {
	if wrap.BindXID(v, false, "") { // nobody sees the row before its branch has committed
		return nil
	}
	if n, ok := c.inner.(driver.NamedValueChecker); ok {
		return n.CheckNamedValue(v)
	}
	return driver.ErrSkip
}
