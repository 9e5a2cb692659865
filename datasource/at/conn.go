package at

import (
	"context"
	"database/sql"
	"database/sql/driver"

	"github.com/qiao-tx/qiao/datasource/internal/exec"
	"github.com/qiao-tx/qiao/datasource/wrap"
	"github.com/qiao-tx/qiao/internal/sourceinfo"
)

// conn is the driver.Conn that the application's database/sql pool holds. It passes statements that need AT's
// protection to the executor (exec), and all other statements directly to the driver's connection (inner). database/sql
// lets only one goroutine use it at a time.
type conn struct {
	inner   *innerConn
	exec    *exec.Conn
	results results
}

// Begin starts a local transaction without a context. The transaction can still join a global transaction at its first
// statement.
func (c *conn) Begin() (driver.Tx, error) { return c.BeginTx(context.Background(), driver.TxOptions{}) }

// BeginTx begins a local transaction, bound to the global transaction that ctx carries.
func (c *conn) BeginTx(ctx context.Context, opts driver.TxOptions) (driver.Tx, error) {
	outermost := c.exec.Idle()
	if outermost {
		c.inner.localXID = wrap.XID(ctx)
	}
	tx, err := c.begin(ctx, opts)
	if err != nil {
		if outermost {
			c.inner.endLocal()
		}
		return nil, err
	}
	return boundTx(func(end func(*exec.Tx, context.Context) error) error {
		c.inner.bufferTail()
		defer c.inner.endLocal()
		return end(tx, ctx)
	}), nil
}

func (c *conn) begin(ctx context.Context, opts driver.TxOptions) (*exec.Tx, error) {
	if err := c.inner.attach(ctx); err != nil {
		return nil, err
	}
	return c.exec.Begin(ctx, exec.TxOptions{Isolation: sql.IsolationLevel(opts.Isolation), ReadOnly: opts.ReadOnly})
}

// boundTx is a driver.Tx that commits with the context of BeginTx. database/sql specifies that this context applies
// until the transaction ends, but does not pass it to Commit.
//
// The value is a function that calls end with the executor's transaction and that context.
type boundTx func(end func(*exec.Tx, context.Context) error) error

func (t boundTx) Commit() error { return t((*exec.Tx).Commit) }

func (t boundTx) Rollback() error {
	return t(func(tx *exec.Tx, _ context.Context) error { return tx.Rollback() })
}

// enter must be called before each statement of the application. It checks out
// (borrows) a physical connection if c has none. It returns the statement's scope,
// which says whether AT must protect the statement with global locks and undo records.
func (c *conn) enter(ctx context.Context, query string) (exec.Scope, error) {
	if err := c.inner.attach(ctx); err != nil {
		return exec.Scope{}, err
	}
	c.inner.statementCount++
	// Other connections may use this session later. Note whether the statement leaves
	// state in the session, as SET does, because the session must then stay with c.
	if !c.inner.stateful {
		c.inner.stateful = c.exec.LeavesState(query)
	}
	epoch := c.inner.epoch
	scope, err := c.exec.Enter(ctx, query)
	if c.inner.epoch != epoch && setsSQLMode.MatchString(query) {
		c.inner.modeEpoch = c.inner.epoch
	}
	return scope, err
}

func (c *conn) ExecContext(ctx context.Context, query string, args []driver.NamedValue) (driver.Result, error) {
	scope, err := c.enter(ctx, query)
	if err != nil {
		return nil, err
	}
	if !scope.Protected() {
		return wrap.ExecText(ctx, c.inner.conn, query, args)
	}
	result, err := c.execute(ctx, scope, exec.Request{SQL: query, Args: executorArgs(args)})
	return c.summaryOf(scope, result, err)
}

func (c *conn) QueryContext(ctx context.Context, query string, args []driver.NamedValue) (driver.Rows, error) {
	scope, err := c.enter(ctx, query)
	if err != nil {
		return nil, err
	}
	if !scope.Protected() {
		return wrap.QueryText(ctx, c.inner.conn, query, args)
	}
	return c.rowsOf(c.execute(ctx, scope, exec.Request{SQL: query, Args: executorArgs(args), Query: true}))
}

// execute runs a protected statement in the executor. If the pooled connection turns out to be dead, it tries once more
// on a new connection.
func (c *conn) execute(ctx context.Context, scope exec.Scope, r exec.Request) (exec.Result, error) {
	if err := c.inner.takePgxOptions(ctx, &r); err != nil {
		return exec.Result{}, err
	}
	result, err := c.exec.Execute(ctx, scope, r)
	// statementCount includes this statement, so subtract one to count the earlier
	// statements.
	if c.replaceDeadConn(ctx, err, c.inner.statementCount-1) {
		return c.exec.Execute(ctx, scope, r)
	}
	return result, err
}

// rowsOf converts the executor's result to driver.Rows, whether its rows are streamed or buffered.
func (c *conn) rowsOf(result exec.Result, err error) (driver.Rows, error) {
	if err != nil {
		return nil, err
	}
	stream, _ := result.Stream.(driver.Rows)
	switch {
	case stream != nil && result.OnError != nil:
		return wrap.Watched(stream, result.OnError), nil
	case stream != nil:
		return stream, nil
	case result.Rows == nil:
		return &wrap.KeptRows{}, nil
	}
	sets := []*wrap.KeptRows{result.Rows.(bufferedRows).KeptRows}
	for _, more := range result.More {
		sets = append(sets, more.(bufferedRows).KeptRows)
	}
	return c.inner.withPgxTypes(wrap.Join(sets)), nil
}

// Prepare calls PrepareContext with a background context.
func (c *conn) Prepare(query string) (driver.Stmt, error) {
	return c.PrepareContext(context.Background(), query)
}

// PrepareContext prepares a statement. Whether AT protects the statement is decided at each execution, because it may
// run both inside and outside of global transactions.
func (c *conn) PrepareContext(ctx context.Context, query string) (_ driver.Stmt, err error) {
	if err := c.inner.attach(ctx); err != nil {
		return nil, err
	}
	s := &stmt{conn: c, query: query}
	s.parsed, err = c.exec.Prepare(ctx, query)
	if c.replaceDeadConn(ctx, err, c.inner.statementCount) {
		s.parsed, err = c.exec.Prepare(ctx, query)
	}
	if err != nil {
		return nil, err
	}
	s.original, err = s.ensurePrepared(ctx)
	if err != nil {
		return nil, err
	}
	s.numInput = s.original.NumInput()
	return wrap.StmtAlike(s, s.original), nil
}

// Lend implements wrap.Lender. It lets f use the driver's connection directly. AT
// cannot see how f changes the session, so it assumes that the session is stateful
// from now on.
func (c *conn) Lend(ctx context.Context, f func(inner any) error) error {
	if err := c.inner.attach(ctx); err != nil {
		return err
	}
	c.inner.stateful = true
	return c.exec.Lend(ctx, func() error { return f(c.inner.conn) })
}

// Close closes the connection. The database rolls back any open transaction.
func (c *conn) Close() error { return c.exec.Close(c.inner.Close) }

func (c *conn) Ping(ctx context.Context) error {
	sourceinfo.Answer(ctx, c.inner.res.cfg.Coordinator, c.inner.res.cfg.Dialect)
	if err := c.inner.attach(ctx); err != nil {
		return err
	}
	if p, ok := c.inner.conn.(driver.Pinger); ok {
		return p.Ping(ctx)
	}
	return nil
}

// ResetSession implements driver.SessionResetter. database/sql calls it before it reuses the connection.
func (c *conn) ResetSession(ctx context.Context) error {
	if !c.exec.Idle() {
		return driver.ErrBadConn
	}
	inner := c.inner
	if c.mustRetireBeforeReuse(ctx) {
		inner.retiring = true
		return driver.ErrBadConn
	}
	// Under MaxConns, callers queue in AT's pool, and only c's own state entitles it to a session.
	mayReclaim := inner.stateful || inner.res.cfg.MaxConns == 0
	if inner.attached() || (mayReclaim && inner.reclaim()) {
		return inner.reset(ctx)
	}
	if inner.stateful { // The pool has closed the session to free its slot, so c starts afresh.
		inner.stateful = false
		inner.executor = inner.res.source.NewConn(inner)
		c.exec = inner.executor
	}
	return nil
}

// IsValid implements driver.Validator. database/sql calls it before the connection returns to the pool, so this is
// where a checkout (one use of a physical connection) ends.
func (c *conn) IsValid() bool {
	c.inner.bufferTail()
	validator, hasValidator := c.inner.conn.(driver.Validator)
	if !c.exec.Release() {
		return false
	}
	if hasValidator && !validator.IsValid() {
		return false
	}
	if !c.exec.Idle() {
		return false
	}
	c.inner.statementCount = 0
	c.inner.detach()
	c.inner.retiring = c.mustRetireOnReturn()
	return !c.inner.retiring
}

// CheckNamedValue lets the driver convert an argument.
func (c *conn) CheckNamedValue(v *driver.NamedValue) error { return c.convert(v, c.converter()) }

// converter returns a driver connection that can convert arguments. Between checkouts it returns the resource's closed
// sample connection, which works because conversions do not depend on a session.
func (c *conn) converter() driver.Conn {
	if c.inner.attached() {
		return c.inner.conn
	}
	return c.inner.res.sampleConn
}

// convert converts an argument with the first of converters that implements driver.NamedValueChecker, as database/sql
// would.
func (c *conn) convert(v *driver.NamedValue, converters ...any) error {
	// An argument from wrap.OwnXID is replaced by the current XID, and needs no
	// further conversion.
	xid, bound := c.exec.BoundXID()
	if wrap.BindXID(v, bound, xid) {
		return nil
	}
	for _, converter := range converters {
		if n, ok := converter.(driver.NamedValueChecker); ok {
			return n.CheckNamedValue(v)
		}
	}
	return driver.ErrSkip
}
