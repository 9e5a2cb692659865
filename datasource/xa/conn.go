package xa

import (
	"context"
	"database/sql/driver"
	"errors"

	"github.com/qiao-tx/qiao/datasource/sqlparse"
	"github.com/qiao-tx/qiao/datasource/wrap"
	"github.com/qiao-tx/qiao/internal/sourceinfo"
)

// conn is a connection in the application's pool. It wraps a database session, and turns the local transactions and
// autocommit statements of a global transaction into XA branches. Other work passes through to the driver. database/sql
// ensures that only one goroutine uses a conn at a time.
type conn struct {
	res *Resource
	*session
	// tx is the open local transaction, or nil.
	tx *localTx
	// detached is set while the session is reserved for phase two of the branch that
	// it prepared. That is needed on MariaDB and older MySQL, where a prepared
	// branch stays attached to its session. The pool then discards the connection
	// and opens another. An application that holds it as a sql.Conn gets the session
	// back after phase two, through reattach.
	detached bool
	// closed is set by Close. The session may then belong to another connection, and must not be used.
	closed bool
	// lentTo is set while a shared branch may have the session. borrows is true in the conn through which that branch
	// uses the session, which is in no pool. See lend.go.
	lentTo  *share
	borrows bool
	// isListed is true if registry.lenders may have the connection.
	isListed bool
	// replaceable is true if the connection has not used its session since it was last in the pool, so that the
	// application cannot tell one session from another.
	replaceable bool
	// hasState is true if the application has given the session a state, such as a variable, since it took the
	// connection from the pool. Its statements then cannot move to another session.
	hasState bool
	// statements holds the statements that the connection has prepared on its session.
	statements map[*stmt]driver.Stmt
}

// driverCall calls the driver on the session of a connection, whose mutex is held. In a shared branch, that is not the
// connection that has received the statement.
type driverCall func(ctx context.Context, on *conn) error

// statement is one execution of an SQL statement of the application.
type statement struct {
	query string
	args  []driver.NamedValue
	// unprepared is true for an Exec on the connection, as opposed to a query or the execution of a prepared statement.
	unprepared bool
	// knownToWrite is set if the database has rejected the statement in a read-only transaction. It then counts as a write
	// even though its text looks like a read.
	knownToWrite bool
	// result is nil for a query, and until the statement has succeeded.
	result driver.Result
	// rows is the result of a query, if it was buffered.
	rows *wrap.KeptRows
}

// Begin implements the legacy driver interface by calling BeginTx with a background context.
func (c *conn) Begin() (driver.Tx, error) {
	return c.BeginTx(context.Background(), driver.TxOptions{})
}

// BeginTx begins a local transaction. Inside a global transaction it becomes an XA branch, unless it is read-only.
func (c *conn) BeginTx(ctx context.Context, opts driver.TxOptions) (driver.Tx, error) {
	xid := wrap.XID(ctx)
	if c.tx != nil && (c.tx.xid != "" || xid != "") { // global transactions do not allow nested local transactions
		return nil, wrap.ErrWithin
	}
	tx, err := c.beginLocal(ctx, xid, opts, nil /* first statement */)
	if err != nil {
		return nil, c.blameContext(ctx, err)
	}
	tx.abortsWith(ctx.Err)
	// The methods of driver.Tx take no context. As in database/sql, the context of BeginTx applies to them.
	return boundTx{
		commit:   func() error { return c.blameContext(ctx, tx.current().commit(ctx)) },
		rollback: func() error { return tx.current().rollback(ctx) },
	}, nil
}

// current returns the transaction that replaced t when t joined a global transaction, or t itself if it has not
// joined one.
func (t *localTx) current() *localTx {
	if t.joined != nil {
		return t.joined
	}
	return t
}

// boundTx implements driver.Tx with functions that are bound to the context of BeginTx.
type boundTx struct{ commit, rollback func() error }

func (t boundTx) Commit() error   { return t.commit() }
func (t boundTx) Rollback() error { return t.rollback() }

// callDriver runs a driver call while it holds the session's mutex. If the session
// is detached, callDriver reattaches it first.
func (c *conn) callDriver(ctx context.Context, run func() error) error {
	if err := c.reattach(ctx); err != nil {
		return err
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	return run()
}

func (c *conn) ExecContext(ctx context.Context, query string, args []driver.NamedValue) (driver.Result, error) {
	return c.exec(ctx, &statement{query: query, args: args, unprepared: true}, func(ctx context.Context, on *conn) (driver.Result, error) {
		result, err := wrap.ExecText(ctx, on.inner, query, args)
		if !errors.Is(err, driver.ErrSkip) || !c.inGlobal(ctx) {
			return result, err
		}
		s, err := wrap.Prepare(ctx, on.inner, query)
		if err != nil {
			return nil, err
		}
		result, err = wrap.ExecStmt(ctx, s, args)
		return result, wrap.Also(err, s.Close())
	})
}

func (c *conn) QueryContext(ctx context.Context, query string, args []driver.NamedValue) (driver.Rows, error) {
	return c.query(ctx, &statement{query: query, args: args}, func(ctx context.Context, on *conn) (driver.Rows, error) {
		rows, err := wrap.QueryText(ctx, on.inner, query, args)
		if !errors.Is(err, driver.ErrSkip) || !c.inGlobal(ctx) {
			return rows, err
		}
		s, err := wrap.Prepare(ctx, on.inner, query)
		if err != nil {
			return nil, err
		}
		rows, err = wrap.QueryStmt(ctx, s, args)
		if err != nil {
			return nil, wrap.Also(err, s.Close())
		}
		return wrap.Owned(rows, func(error) error { return s.Close() }), nil
	})
}

// inGlobal reports whether a statement with ctx runs in a global transaction.
//
// If so, ExecContext and QueryContext handle driver.ErrSkip by preparing the statement themselves. If database/sql
// retried it instead, one autocommit statement would create two branches.
func (c *conn) inGlobal(ctx context.Context) bool {
	return wrap.XID(ctx) != "" || (c.tx != nil && c.tx.xid != "")
}

// blameContext applies wrap.BlameContext inside global transactions. Outside them, the driver's errors are returned
// unchanged.
func (c *conn) blameContext(ctx context.Context, err error) error {
	if err == nil || !c.inGlobal(ctx) {
		return err
	}
	return wrap.BlameContext(ctx, err)
}

// exec executes st by calling run. Outside a global transaction it simply calls the driver. Inside one, the statement
// runs in the open local transaction or, if there is none, as one of its own.
func (c *conn) exec(ctx context.Context, st *statement, run func(context.Context, *conn) (driver.Result, error)) (_ driver.Result, err error) {
	defer func() { err = c.blameContext(ctx, err) }()
	xid, err := c.resolveXID(ctx, st)
	if err != nil {
		return nil, err
	}
	if err := c.admitReads(ctx, xid, st.query); err != nil {
		return nil, err
	}
	work := func(ctx context.Context, on *conn) (err error) {
		st.result, err = run(ctx, on)
		return err
	}
	switch {
	case xid == "":
		err = c.runLocal(ctx, st, work)
	case c.tx != nil:
		err = c.tx.run(ctx, st, work)
	default:
		err = c.autocommit(ctx, xid, st, work)
	}
	if err != nil {
		return nil, err
	}
	return st.result, nil
}

// query is like exec, but returns rows.
func (c *conn) query(ctx context.Context, st *statement, run func(context.Context, *conn) (driver.Rows, error)) (rows driver.Rows, err error) {
	defer func() { err = c.blameContext(ctx, err) }()
	xid, err := c.resolveXID(ctx, st)
	if err != nil {
		return nil, err
	}
	if err := c.admitReads(ctx, xid, st.query); err != nil {
		return nil, err
	}
	work := func(ctx context.Context, on *conn) (err error) {
		rows, err = run(ctx, on)
		return err
	}
	switch {
	case xid == "":
		err = c.runLocal(ctx, st, work)
	case c.tx != nil && c.tx.plain != nil: // a read-only local transaction, which is not a branch
		err = c.tx.run(ctx, st, work)
	case c.tx != nil && (c.tx.part != nil && c.tx.part.nested || sqlparse.Verb(c.res.cfg.Dialect, st.query) == "INSERT"):
		err = c.tx.run(ctx, st, buffering(st, run, &rows))
	case c.tx != nil: // A branch must know when its rows are open, because it cannot be rolled back until they are closed.
		err = c.tx.run(ctx, st, func(ctx context.Context, on *conn) error {
			if err := work(ctx, on); err != nil {
				return err
			}
			rows = on.tx.trackRows(ctx, rows)
			return nil
		})
	default:
		rows, err = c.autocommitQuery(ctx, xid, st, run)
	}
	if err != nil {
		return nil, err
	}
	return rows, nil
}

// runLocal runs a statement outside of global transactions.
func (c *conn) runLocal(ctx context.Context, st *statement, work driverCall) error {
	c.hasState = c.hasState || usesSessionState(c.res.cfg.Dialect, st.query)
	return c.callDriver(ctx, func() error { return work(ctx, c) })
}

// autocommitQuery runs a query that is inside a global transaction, but outside any local transaction. If its function
// has no writes to see, a query that looks like a plain read first runs in a read-only transaction, which needs no
// branch. If the database rejects it as a write, it runs again in a branch.
func (c *conn) autocommitQuery(ctx context.Context, xid string, st *statement, run func(context.Context, *conn) (driver.Rows, error)) (rows driver.Rows, err error) {
	t, err := c.beginPart(ctx, xid, driver.TxOptions{ReadOnly: true}, st, false /* explicit */)
	if err != nil {
		return nil, err
	}
	if t != nil {
		err = t.runAlone(ctx, st, buffering(st, run, &rows))
		return rows, err
	}

	var isRead bool
	err = c.callDriver(ctx, func() (err error) {
		isRead, err = c.res.db.isPlainRead(ctx, c.session, st.query)
		if !isRead || err != nil {
			return err
		}
		notifies, err := c.res.mayNotify(ctx, c.session, st.query)
		isRead = !notifies
		return err
	})
	if err != nil {
		return nil, err
	}
	if isRead {
		c.hasState = c.hasState || usesSessionState(c.res.cfg.Dialect, st.query)
		if err := c.res.refuseUnseen(ctx, xid, nil /* own */, st); err != nil {
			return nil, err
		}
		rows, err := c.autocommitRead(ctx, run)
		if err == nil {
			return rows, nil
		}
		if !c.res.db.isRefusedWrite(err) {
			return nil, err
		}
		st.knownToWrite = true
	}
	err = c.autocommit(ctx, xid, st, buffering(st, run, &rows))
	return rows, err
}

// buffering returns a call that runs a query and reads all its rows into memory. The session is then free for other
// statements, and a failure is not left to the rows' Close, whose error callers ignore.
func buffering(st *statement, run func(context.Context, *conn) (driver.Rows, error), into *driver.Rows) driverCall {
	return func(ctx context.Context, on *conn) error {
		rows, err := run(ctx, on)
		if err != nil {
			return err
		}
		st.rows, _, err = wrap.Keep(rows, 0 /* hiddenColumns */)
		*into = st.rows
		return err
	}
}

// resolveXID is called before each statement, and returns the XID of the global transaction that the statement belongs to,
// or "". A local transaction that began outside a global transaction joins one here if its first statement's context
// carries an XID.
func (c *conn) resolveXID(ctx context.Context, st *statement) (string, error) {
	if sqlparse.Verb(c.res.cfg.Dialect, st.query) == "USE" {
		c.res.switchesDatabases.Store(true)
	}
	// poolWatch detects deadlocks between row locks and the connection pool. A
	// global transaction that holds row locks may have taken this connection only to
	// read, so tell poolWatch about every statement. Admit refuses only writes, so
	// its result can be ignored.
	_ = c.res.poolWatch.Admit(wrap.XID(ctx), false /* writes */)
	if c.tx == nil {
		return wrap.XID(ctx), nil
	}
	if xid := wrap.XID(ctx); xid != "" && c.tx.joinable {
		return xid, c.tx.join(ctx, xid, st)
	}
	c.tx.joinable = false
	return wrap.Global(ctx, true /* inLocalTx */, c.tx.xid) // This fails if ctx carries a different XID.
}

// autocommit runs a statement that is outside any local transaction. It becomes a part of its function's shared branch,
// or else a branch by itself.
func (c *conn) autocommit(ctx context.Context, xid string, st *statement, work driverCall) error {
	t, err := c.beginPart(ctx, xid, driver.TxOptions{}, st, false /* explicit */)
	if t == nil && err == nil {
		t, err = c.beginBranch(ctx, xid, driver.TxOptions{}, st)
	}
	if err != nil {
		return err
	}
	return t.runAlone(ctx, st, work)
}

// runAlone runs the only statement of a local transaction, and ends that transaction.
func (t *localTx) runAlone(ctx context.Context, st *statement, work driverCall) error {
	err := t.run(ctx, st, work)
	if err == nil {
		return t.commit(ctx)
	}
	if rollbackErr := t.rollback(ctx); rollbackErr != nil && t.part != nil && t.part.nested {
		return rollbackErr // It wraps err, and adds that the earlier statements are lost.
	}
	return err
}

// autocommitRead runs a query in a read-only transaction, which lasts until the rows
// are closed.
func (c *conn) autocommitRead(ctx context.Context, run func(context.Context, *conn) (driver.Rows, error)) (driver.Rows, error) {
	if err := c.reattach(ctx); err != nil {
		return nil, err
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	tx, err := wrap.Begin(ctx, c.inner, driver.TxOptions{ReadOnly: true})
	if err != nil {
		return nil, err
	}
	rows, err := run(ctx, c)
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
		if err != nil {
			c.broken = true
		}
		return err
	}), nil
}

// Prepare implements the legacy driver interface by calling PrepareContext with a background context.
func (c *conn) Prepare(query string) (driver.Stmt, error) {
	return c.PrepareContext(context.Background(), query)
}

// PrepareContext prepares a statement. Whether the statement is allowed in a branch is checked later, each time it is
// executed.
func (c *conn) PrepareContext(ctx context.Context, query string) (_ driver.Stmt, err error) {
	defer func() { err = c.blameContext(ctx, err) }()
	if xid := wrap.XID(ctx); xid != "" && c.tx != nil && c.tx.joinable {
		// join now: the statement may later be executed without a context
		if err := c.tx.join(ctx, xid, nil /* first statement */); err != nil {
			return nil, err
		}
	}
	s := &stmt{conn: c, query: query}
	if c.tx != nil && c.tx.part != nil || c.tx == nil && wrap.XID(ctx) != "" && c.res.shareOf(ctx, false /* create */) != nil {
		// The connection's own session might wait for the locks of the shared branch, or not see its tables.
		return s, nil
	}
	err = c.callDriver(ctx, func() (err error) {
		s.first, err = s.on(ctx, c)
		return err
	})
	if err != nil {
		return nil, err
	}
	return wrap.StmtAlike(s, s.first), nil
}

// Lend calls f with the driver's connection, for features that database/sql does not expose. Inside a global
// transaction, the call is treated like one statement of a branch.
func (c *conn) Lend(ctx context.Context, f func(inner any) error) error {
	_, err := c.exec(ctx, &statement{query: rawQuery}, func(_ context.Context, on *conn) (driver.Result, error) { return nil, f(on.inner) })
	return err
}

// rawQuery is a placeholder for the unknown SQL that runs through Lend. Its keyword
// makes it count as a write. The tables that this SQL uses are unknown too. If the
// SQL ends the transaction, the database itself refuses the prepare.
const rawQuery = "LOAD"

// Close closes the connection, and the database rolls back any open transaction. A lent or detached session stays open,
// because a branch still needs it.
func (c *conn) Close() error {
	if c.closed {
		return nil
	}
	if c.tx != nil && c.tx.part != nil {
		_ = c.tx.part.rollback(context.Background(), errConnClosed) // on failure the branch's session is closed
	}
	c.closed = true
	c.res.countConns(-1)
	if c.takeBack() || c.detached {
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

// Ping checks that the database is reachable, if the driver supports that.
func (c *conn) Ping(ctx context.Context) error {
	sourceinfo.Answer(ctx, c.res.cfg.Coordinator, c.res.cfg.Dialect)
	sourceinfo.AnswerXA(ctx)
	return c.callDriver(ctx, func() error {
		if p, ok := c.inner.(driver.Pinger); ok { // callDriver may have replaced the session
			return p.Ping(ctx)
		}
		return nil
	})
}

// ResetSession is called by database/sql before the connection is reused. It returns driver.ErrBadConn if the session
// is detached, broken or still in a transaction.
func (c *conn) ResetSession(ctx context.Context) error {
	if c.tx != nil || !c.isUsable() {
		return driver.ErrBadConn
	}
	if c.lentTo != nil {
		return nil
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.session.reset(ctx)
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

// IsValid is called when the connection returns to the pool, and reports whether it may.
func (c *conn) IsValid() bool {
	usable := c.isUsable()
	if c.lentTo != nil {
		c.res.branches.listLender(c)
	}
	return usable
}

// isUsable reports whether a connection that is entering or leaving the pool can serve another user.
func (c *conn) isUsable() bool {
	c.replaceable, c.hasState = true, false
	if c.takeBack() {
		return true
	}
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
	// The outbox passes a special argument for the XID of a message's row. Under XA
	// that row needs no XID, because it is invisible until its branch has committed.
	// So the local transaction's XID is not passed.
	if wrap.BindXID(v, false /* inLocalTx */, "") {
		return nil
	}
	if n, ok := c.inner.(driver.NamedValueChecker); ok {
		return n.CheckNamedValue(v)
	}
	return driver.ErrSkip
}
