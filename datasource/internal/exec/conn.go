package exec

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/qiao-tx/qiao/datasource/internal/dialect"
	"github.com/qiao-tx/qiao/datasource/internal/exec/schemacheck"
	"github.com/qiao-tx/qiao/datasource/internal/exec/session"
	"github.com/qiao-tx/qiao/datasource/internal/exec/strategy"
	"github.com/qiao-tx/qiao/datasource/internal/exec/txstate"
	"github.com/qiao-tx/qiao/datasource/internal/lru"
	"github.com/qiao-tx/qiao/datasource/internal/plan"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
	"github.com/qiao-tx/qiao/datasource/wrap"
	"github.com/qiao-tx/qiao/internal/inflight"
	"github.com/qiao-tx/qiao/rm"
)

// Conn is the executor on one connection. One goroutine at a time may use it.
type Conn struct {
	source  *Source
	dialect dialect.Dialect
	caps    dialect.Capabilities
	session session.Session
	parsed  lru.Cache[*sqlparse.Statement]
	// tx is the open local transaction, or nil.
	tx *Tx
	// broken means that the connection should be closed: a ROLLBACK has failed, or its server is a replica.
	broken bool
}

// NewConn returns the executor for a new connection.
func (s *Source) NewConn(driver Driver) *Conn {
	return &Conn{source: s, dialect: s.Dialect, caps: s.Dialect.Capabilities(), session: session.New(&s.Config, driver)}
}

// watch notes a text that is about to run.
func (c *Conn) watch(query string) {
	if c.session.Watch(query) {
		c.source.forgetSchema()
	}
}

// Enter must precede each text that the application runs. If the scope is protected, the text goes to Execute, and
// otherwise straight to the driver.
func (c *Conn) Enter(ctx context.Context, query string) (Scope, error) {
	c.watch(query)
	scope, err := c.scopeOf(ctx, query)
	if c.tx != nil {
		c.tx.joinable = false // no image would cover this statement
		if !scope.Protected() {
			c.tx.runsUnseen()
		}
	}
	return scope, withPointer(err)
}

// Prepare must precede the preparing of a text. It returns nil in an unprotected scope, where the text is not parsed.
func (c *Conn) Prepare(ctx context.Context, query string) (*sqlparse.Statement, error) {
	scope, err := c.scopeOf(ctx, query)
	if err != nil || !scope.Protected() {
		return nil, withPointer(err)
	}
	if err := c.session.Flush(ctx); err != nil { // a pooler keeps a statement within a transaction only
		return nil, err
	}
	return c.Parse(ctx, query)
}

// Execute runs a request in a protected scope.
func (c *Conn) Execute(ctx context.Context, scope Scope, r Request) (result Result, err error) {
	defer func() { err = c.advise(ctx, r.SQL, wrap.BlameContext(ctx, c.markDeadlock(err))) }()
	script, err := c.split(ctx, scope, r)
	if err != nil {
		return result, err
	}
	op, err := c.admit(scope, script)
	if err != nil {
		return result, err
	}
	defer func() { op.Done(err) }()
	if len(script) > 1 {
		return c.executeScript(ctx, scope, script)
	}
	return c.execute(ctx, scope, script[0], Stream)
}

// admit precedes the parsed statements of one call. The caller must end the returned operation, which may be nil.
func (c *Conn) admit(scope Scope, statements []Request) (*inflight.Op, error) {
	writes := slices.ContainsFunc(statements, func(r Request) bool { return plan.Writes(r.Parsed) })
	if err := c.source.Watch.Admit(scope.XID, writes); err != nil || scope.XID == "" || !writes {
		return nil, err
	}
	return c.track(scope)
}

// execute runs one parsed statement. fetch is how the rows of a plain query are fetched.
func (c *Conn) execute(ctx context.Context, scope Scope, r Request, fetch session.Fetch) (result Result, err error) {
	c.session.ServesWrite = plan.Writes(r.Parsed)
	call, calls, err := c.examine(ctx, scope, r)
	if err == nil {
		call.Fetch = fetch
		result, err = c.dispatch(ctx, scope, call, calls.Unproven)
	}
	if c.tx != nil && c.caps.TransactionalSettings && (calls.Set || r.Parsed.Kind == sqlparse.Local && r.Parsed.Savepoint.Verb == 0) {
		// The statement may have changed the role or the path. The next change probes its table again, and so the session.
		c.session.DoubtPath()
		c.tx.schema.Forget()
	}
	result.Statement = r.Parsed
	return result, c.withServerError(ctx, r, err)
}

// examine refuses what a statement's text, arguments and functions rule out.
func (c *Conn) examine(ctx context.Context, scope Scope, r Request) (call strategy.Call, calls schemacheck.Calls, err error) {
	call = strategy.Call{Request: r, Fetch: session.Buffer}
	call.LocksReads, err = c.mustLock(ctx, scope, r.Parsed)
	if call.LocksReads && c.source.PresetReads {
		call.LocksReads, err = c.canLock(ctx, r, err)
	}
	if err != nil {
		return call, calls, strategy.ExplainRead(c.dialect, err)
	}
	if call.LocksReads && c.source.PresetReads {
		if err := c.choosePresetRead(ctx, &call); err != nil {
			return call, calls, err
		}
	}
	if plan.Protected(r.Parsed) || call.LocksReads {
		call.Args, err = c.positional(ctx, r)
	}
	if err == nil {
		calls, err = c.checkCalls(ctx, scope, r.Parsed)
	}
	return call, calls, err
}

// dispatch runs a statement in the open transaction, in one of its own, or in none.
func (c *Conn) dispatch(ctx context.Context, scope Scope, call strategy.Call, unproven error) (Result, error) {
	switch st := call.Request.Parsed; {
	case unproven != nil:
		return c.executeWatched(ctx, scope, call, unproven)
	case c.tx != nil:
		return c.tx.execute(ctx, call)
	case st.Savepoint.Verb != 0: // it might begin a transaction, which would go back to the pool
		return Result{}, sqlparse.Refuse("a savepoint outside of a local transaction", "begin one with BeginTx and execute it there")
	case !plan.Protected(st) && !call.LocksReads:
		return c.session.Run(ctx, call.Request.Command(call.Fetch))
	}
	return c.executeAutocommit(ctx, scope, call)
}

func (c *Conn) executeAutocommit(ctx context.Context, scope Scope, call strategy.Call) (result Result, err error) {
	kind := txstate.AutocommitStatement
	if !plan.Protected(call.Request.Parsed) && (call.MayRunTwice || call.ChecksReads) {
		kind = txstate.AutocommitQuery
	} else {
		// Rows are buffered, so the caller can update each on another connection while it reads, as on the plain driver.
		call.Fetch = session.Buffer
	}
	err = c.autocommit(ctx, kind, scope, func(tx *Tx) (err error) {
		result, err = tx.execute(ctx, call)
		return err
	})
	return result, err
}

// track makes the global commit wait for a write. The caller must end the returned operation. That is nil in an explicit
// transaction, which is one operation from its first write on.
func (c *Conn) track(scope Scope) (op *inflight.Op, err error) {
	if c.tx == nil {
		op, err = scope.Caller.StartWrite(scope.XID, c.source.StatementName)
	} else if c.tx.op == nil {
		c.tx.op, err = scope.Caller.StartWrite(scope.XID, c.source.TxName)
		c.tx.op.AbortsWith(c.tx.ctxErr)
	}
	if err != nil {
		return nil, fmt.Errorf("%w: %s: %w", rm.ErrNotActive, scope.XID, err)
	}
	return op, nil
}

// Lend runs work that uses the driver's connection directly. No image covers it, so a global transaction refuses it.
func (c *Conn) Lend(ctx context.Context, work func() error) error {
	if c.tx != nil {
		c.tx.joinable = false
		c.tx.runsUnseen()
	}
	scope, err := c.scope(ctx)
	if err != nil {
		return err
	}
	if scope.XID != "" {
		return c.advise(ctx, "", sqlparse.Refuse(
			"work on the driver's own connection inside of the global transaction "+scope.XID+", which a rollback would not undo",
			"do it outside of that, with a context that does not carry it"))
	}
	c.session.AssumeAnything()
	return work()
}

// BoundXID returns the global transaction of the open local one. bound is false if a statement's context decides.
func (c *Conn) BoundXID() (xid string, bound bool) {
	if c.tx == nil {
		return "", false
	}
	return c.tx.state.Scope().XID, !c.tx.joinable
}

// Idle reports whether the connection is outside of any transaction.
func (c *Conn) Idle() bool { return c.tx == nil && !c.broken }

// Release is called when the connection returns to its pool. It reports whether it may be used again.
func (c *Conn) Release() bool {
	if c.session.Migrated() { // others may have read the schema before the migration committed
		c.session.ForgetMigration()
		c.source.forgetSchema()
	}
	return !c.broken
}

// Close calls closeDriver, which makes the database roll back what is open.
func (c *Conn) Close(closeDriver func() error) error {
	if t := c.tx; t != nil {
		t.schema.Forget()
		defer t.end()
		defer t.op.Done(errors.New("its connection was closed"))
	}
	return closeDriver()
}
