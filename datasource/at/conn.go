package at

import (
	"context"
	"database/sql/driver"
	"fmt"

	"github.com/jackc/pgx/v5"

	"github.com/qiao-tx/qiao/datasource/sqlparse"
	"github.com/qiao-tx/qiao/datasource/wrap"
)

// conn is a connection of the user's pool. database/sql lets one goroutine at
// a time use it.
type conn struct {
	inner driver.Conn
	res   *Resource
	// tx is the local transaction that is open, nil when none is.
	tx *localTx
	// postgres is the connection of pgx, nil when that is not the driver.
	postgres *pgx.Conn
	// pipe sends several of AT's own statements at once, nil if that is impossible;
	// unbegun tells that the next statement has to begin the local transaction.
	pipe    pipe
	unbegun bool
	// mode is the way that the application asked pgx to execute its last text in, in
	// which AT's own go, too.
	mode []driver.NamedValue
	// statements are those of texts, AT's own and the application's, that were
	// executed in global transactions; parsed is what the latter say.
	statements statements
	// reuses: kept statements are better than texts even if the driver takes these. SQLite parses a text for longer than it executes it.
	reuses bool
	parsed recent[*sqlparse.Statement]
	quotes quotes
	names  names
	// scripts tells that the driver takes several statements in one text, without and with
	// arguments.
	scripts [2]bool
	// migrates: it has changed tables, triggers or functions since it left the pool.
	migrates bool
	// broken: the connection could not be put back into a clean state and must
	// leave the pool.
	broken bool
}

// Begin is for callers without a context; see join.
func (c *conn) Begin() (driver.Tx, error) {
	return c.BeginTx(context.Background(), driver.TxOptions{})
}

// BeginTx begins a local transaction, bound to the global transaction that ctx
// carries.
func (c *conn) BeginTx(ctx context.Context, opts driver.TxOptions) (driver.Tx, error) {
	global := c.res.scope(ctx)
	if c.tx != nil && (c.tx.xid != "" || global != "") {
		return nil, wrap.ErrWithin
	}
	nested := c.tx != nil
	tx, err := c.begin(ctx, global, opts)
	if err != nil {
		return nil, err
	}
	tx.joinable = tx.belongsTo == "" && !nested
	// driver.Tx has no context; database/sql means that of BeginTx.
	return boundTx{commit: func() error { return tx.commitExplicit(ctx) }, rollback: tx.rollbackExplicit}, nil
}

// boundTx is a local transaction as database/sql ends it.
type boundTx struct{ commit, rollback func() error }

func (t boundTx) Commit() error   { return t.commit() }
func (t boundTx) Rollback() error { return t.rollback() }

func (c *conn) ExecContext(ctx context.Context, query string, args []driver.NamedValue) (result driver.Result, err error) {
	defer c.explain(ctx, &err)
	global, err := c.judge(ctx, query)
	if err != nil {
		return nil, err
	}
	if global == "" {
		return wrap.ExecText(ctx, c.inner, query, args)
	}
	query, args, err = c.rewrite(ctx, query, args)
	if err != nil {
		return nil, err
	}
	if script, err := c.script(ctx, query, args); err != nil {
		return nil, err
	} else if script != nil {
		return c.execScript(ctx, global, script)
	}
	return c.execOne(ctx, global, query, args)
}

// execOne executes a single statement inside a global transaction.
func (c *conn) execOne(ctx context.Context, global, query string, args []driver.NamedValue) (driver.Result, error) {
	call, err := c.understand(ctx, query, args)
	if err != nil {
		return nil, err
	}
	if c.execAsQuery(call.st) {
		return counted(c.query(ctx, global, call.st, call.args, func(ctx context.Context) (driver.Rows, error) {
			return c.queryInner(ctx, call.text, call.own)
		}))
	}
	return c.exec(ctx, global, call.st, call.args, func(ctx context.Context) (driver.Result, error) {
		return c.execInner(ctx, call.text, call.own)
	})
}

func (c *conn) QueryContext(ctx context.Context, query string, args []driver.NamedValue) (rows driver.Rows, err error) {
	defer c.explain(ctx, &err)
	global, err := c.judge(ctx, query)
	if err != nil {
		return nil, err
	}
	if global == "" {
		return wrap.QueryText(ctx, c.inner, query, args)
	}
	query, args, err = c.rewrite(ctx, query, args)
	if err != nil {
		return nil, err
	}
	if script, err := c.script(ctx, query, args); err != nil {
		return nil, err
	} else if script != nil {
		return c.queryScript(ctx, global, script)
	}
	return c.queryOne(ctx, global, query, args)
}

// queryOne is execOne for queries.
func (c *conn) queryOne(ctx context.Context, global, query string, args []driver.NamedValue) (driver.Rows, error) {
	call, err := c.understand(ctx, query, args)
	if err != nil {
		return nil, err
	}
	if changes(call.st.Kind) && !call.st.Returns {
		return withoutRows(c.exec(ctx, global, call.st, call.args, func(ctx context.Context) (driver.Result, error) {
			return c.execInner(ctx, call.text, call.own)
		}))
	}
	return c.query(ctx, global, call.st, call.args, func(ctx context.Context) (driver.Rows, error) {
		return c.queryInner(ctx, call.text, call.own)
	})
}

// withoutRows is what a query answers that changes rows and returns none.
func withoutRows(_ driver.Result, err error) (driver.Rows, error) {
	if err != nil {
		return nil, err
	}
	return &wrap.KeptRows{}, nil
}

// Prepare is for callers without a context.
func (c *conn) Prepare(query string) (driver.Stmt, error) {
	return c.PrepareContext(context.Background(), query)
}

// PrepareContext leaves judging the statement to its execution, which may be
// inside a global transaction or not. Only a text that the database itself
// would not take (SQLite's FOR UPDATE) is rewritten now.
func (c *conn) PrepareContext(ctx context.Context, query string) (prepared driver.Stmt, err error) {
	defer c.explain(ctx, &err)
	global, err := c.protection(ctx, query)
	if err != nil {
		return nil, err
	}
	s := &stmt{conn: c, query: query}
	text := query
	if global != "" {
		if err = c.readQuotes(ctx, query); err != nil {
			return nil, err
		}
		if s.parsed, err = c.parse(query); err != nil {
			return nil, c.judged(ctx, query, err)
		}
		text = actual(s.parsed, query)
	}
	if s.inner, err = wrap.Prepare(ctx, c.inner, text); err != nil {
		return nil, err
	}
	return wrap.StmtAlike(s, s.inner), nil
}

// judge is global for a text that is about to be executed.
func (c *conn) judge(ctx context.Context, query string) (string, error) {
	defer c.use()
	c.quotes.follow(query)
	c.statements.follow(query)
	c.names.follow(query)
	c.followSchema(query)
	global, err := c.protection(ctx, query)
	if err != nil || global == "" {
		return "", err
	}
	return global, c.readQuotes(ctx, query)
}

// exec carries out a statement inside a global transaction.
func (c *conn) exec(ctx context.Context, global string, st *sqlparse.Statement, args []driver.NamedValue, run func(context.Context) (driver.Result, error)) (_ driver.Result, err error) {
	op, err := c.track(global, changes(st.Kind))
	if err != nil {
		return nil, err
	}
	defer func() { op.Done(err) }()
	if err := c.checkArgs(ctx, st, args); err != nil {
		return nil, err
	}
	if err := c.refuseWriters(ctx, global, st); err != nil {
		return nil, err
	}
	if c.tx != nil {
		return c.tx.exec(ctx, st, args, run)
	}
	if st.Kind == sqlparse.Read || st.Kind == sqlparse.Local {
		if err := checkAlone(st); err != nil {
			return nil, err
		}
		return run(ctx)
	}
	var result driver.Result
	err = c.alone(ctx, global, func(tx *localTx) (err error) {
		if result, err = tx.exec(ctx, st, args, run); err != nil {
			return err
		}
		return tx.commit(ctx, tx.register)
	})
	if err != nil {
		return nil, err
	}
	return result, nil
}

// query carries out a query inside a global transaction.
func (c *conn) query(ctx context.Context, global string, st *sqlparse.Statement, args []driver.NamedValue, run func(context.Context) (driver.Rows, error)) (_ driver.Rows, err error) {
	op, err := c.track(global, changes(st.Kind))
	if err != nil {
		return nil, err
	}
	defer func() { op.Done(err) }()
	if err := c.checkArgs(ctx, st, args); err != nil {
		return nil, err
	}
	if err := c.refuseWriters(ctx, global, st); err != nil {
		return nil, err
	}
	if c.tx != nil {
		rows, err := c.tx.query(ctx, st, args, run)
		if kept, ok := rows.(*wrap.KeptRows); ok && err == nil {
			return c.scanning(kept), nil
		}
		return rows, err
	}
	if st.Kind == sqlparse.Read || st.Kind == sqlparse.Local {
		if err := checkAlone(st); err != nil {
			return nil, err
		}
		return run(ctx)
	}
	// The rows are read at once, and the local transaction ends with them: the caller may
	// change each on another connection while it reads, as on the plain driver.
	var rows *wrap.KeptRows
	err = c.alone(ctx, global, func(tx *localTx) (err error) {
		if rows, err = wrap.Whole(tx.query(ctx, st, args, run)); err != nil {
			return err
		}
		return tx.commit(ctx, tx.register)
	})
	if err != nil {
		return nil, err
	}
	return c.scanning(rows), nil
}

// alone runs work in a local transaction of its own, again and again while the
// rows are locked by others; no local lock is held in between. Work ends the
// transaction if it succeeds.
func (c *conn) alone(ctx context.Context, global string, work func(*localTx) error) error {
	once := func() error {
		tx, err := c.beginAlone(ctx, global)
		if err != nil {
			return err
		}
		if err := work(tx); err != nil {
			tx.abandon()
			return err
		}
		return nil
	}
	return c.res.awaitLocks(ctx, func() error {
		err := once()
		if c.res.suspectsSchema(err) {
			return once()
		}
		return err
	})
}

// checkAlone refuses what makes no sense outside of a local transaction. SQLite
// would begin one for a savepoint, and it would go back to the pool with the
// connection, holding the file's write lock.
func checkAlone(st *sqlparse.Statement) error {
	if st.Savepoint.Verb != 0 {
		return &sqlparse.Unsupported{
			Reason: "a savepoint outside of a local transaction",
			Remedy: "begin one with BeginTx and execute it there",
		}
	}
	return nil
}

// checkArgs refuses arguments that cannot be matched to the placeholders of a
// statement that needs protection.
func (c *conn) checkArgs(ctx context.Context, st *sqlparse.Statement, args []driver.NamedValue) error {
	if st.Kind == sqlparse.Read || st.Kind == sqlparse.Local {
		return nil
	}
	if st.Shuffled {
		rows, err := driverSession{c}.Query(ctx, "SELECT $2, $1", int64(1), int64(2))
		if err != nil {
			return err
		}
		if text(rows[0][0]) != "2" {
			return &sqlparse.Unsupported{Reason: "a placeholder such as $2 before $1, whose numbers the driver ignores", Remedy: "use ?"}
		}
	}
	if st.Names == nil {
		for _, arg := range args {
			if arg.Name != "" {
				return &sqlparse.Unsupported{Reason: "the named argument " + arg.Name, Remedy: "use positional arguments"}
			}
		}
	}
	if len(args) != st.Params {
		return fmt.Errorf("the statement has %d placeholders, %d arguments were given", st.Params, len(args))
	}
	return nil
}

// Close closes the connection; the database rolls back what is open.
func (c *conn) Close() error {
	if c.tx != nil {
		defer c.tx.op.Done(errConnClosed)
	}
	c.statements.close()
	return c.inner.Close()
}

// Ping asks the database whether it is there.
func (c *conn) Ping(ctx context.Context) error {
	if p, ok := c.inner.(driver.Pinger); ok {
		return p.Ping(ctx)
	}
	return nil
}

// ResetSession is called before the connection is used again.
func (c *conn) ResetSession(ctx context.Context) error {
	if c.broken || c.tx != nil {
		return driver.ErrBadConn
	}
	if r, ok := c.inner.(driver.SessionResetter); ok {
		return r.ResetSession(ctx)
	}
	return nil
}

// IsValid is called before the connection goes back to the pool.
func (c *conn) IsValid() bool {
	c.migrated()
	if c.broken {
		return false
	}
	if v, ok := c.inner.(driver.Validator); ok {
		return v.IsValid()
	}
	return true
}

// bindXID converts an argument that stands for the statement's global transaction.
func (c *conn) bindXID(v *driver.NamedValue) bool {
	bound := ""
	if c.tx != nil && c.tx.xid != locksOnly {
		bound = c.tx.xid
	}
	return wrap.BindXID(v, c.tx != nil && !c.tx.joinable, bound)
}

// CheckNamedValue lets the driver convert an argument.
func (c *conn) CheckNamedValue(v *driver.NamedValue) error {
	if c.bindXID(v) {
		return nil
	}
	if n, ok := c.inner.(driver.NamedValueChecker); ok {
		return n.CheckNamedValue(v)
	}
	return driver.ErrSkip
}
