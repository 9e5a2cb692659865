package exec

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/qiao-tx/qiao/datasource/internal/dialect"
	"github.com/qiao-tx/qiao/datasource/internal/exec/read"
	"github.com/qiao-tx/qiao/datasource/internal/exec/schemacheck"
	"github.com/qiao-tx/qiao/datasource/internal/exec/session"
	"github.com/qiao-tx/qiao/datasource/internal/exec/strategy"
	"github.com/qiao-tx/qiao/datasource/internal/exec/txstate"
	"github.com/qiao-tx/qiao/datasource/internal/plan"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
	"github.com/qiao-tx/qiao/datasource/wrap"
	"github.com/qiao-tx/qiao/internal/inflight"
	"github.com/qiao-tx/qiao/internal/lru"
	"github.com/qiao-tx/qiao/rm"
)

// Conn runs the application's statements on one database connection. An adapter calls Enter before each SQL text, and
// then Execute if the returned scope is protected. A scope is protected if the work belongs to a global transaction or
// must respect global locks.
//
// Conn is not safe for concurrent use.
type Conn struct {
	source  *Source
	dialect dialect.Dialect
	caps    dialect.Capabilities
	session session.Session
	// parsed caches parsed statements by their text.
	parsed lru.Cache[*sqlparse.Statement]
	// tx is the open local transaction, or nil.
	tx *Tx
	// manual says how the application's own statements have taken control of transactions on this connection.
	manual manualControl
	// lastWrite is the result of the latest statement if that was a write in a tolerant scope, and otherwise nil.
	lastWrite session.Summary
}

// NewConn returns the Conn that runs statements on a new driver connection.
func (s *Source) NewConn(driver Driver) *Conn {
	return &Conn{source: s, dialect: s.Dialect, caps: s.Dialect.Capabilities(), session: session.New(&s.Config, driver)}
}

// noteText must be called before a SQL text runs. It lets the session note possible changes of settings, and clears the
// schema cache if the text is DDL.
func (c *Conn) noteText(query string) {
	if c.session.Watch(query) {
		c.source.forgetSchema()
	}
}

// Enter returns the scope in which a SQL text runs. The adapter must call it before each text of the application. If
// the scope is protected, the adapter passes the text to Execute. Otherwise it passes the text straight to the driver.
func (c *Conn) Enter(ctx context.Context, query string) (Scope, error) {
	if err := c.session.RestoreFoundRows(ctx, query); err != nil {
		return Scope{}, err
	}
	c.noteText(query)
	scope, err := c.scopeForText(ctx, query)
	if scope.Tolerant {
		scope, err = c.enterTolerant(ctx, scope, query)
	}
	c.noteLoad(ctx, scope, query)
	c.session.NoteTemporary(query, scope.XID)
	if !scope.Protected() {
		c.lastWrite = nil
		c.followManualControl(query)
	}
	if c.tx != nil {
		c.tx.joinable = false // if the transaction joined later, no image would cover this statement
		c.tx.noteGuest(ctx, query)
		if !scope.Protected() {
			c.tx.noteBypass()
		}
	}
	return scope, withDocLink(err)
}

// Prepare parses a SQL text that the application is about to prepare. The adapter must call it first. In an unprotected
// scope, the text is not parsed and the result is nil.
func (c *Conn) Prepare(ctx context.Context, query string) (*sqlparse.Statement, error) {
	scope, err := c.scopeForText(ctx, query)
	if err != nil {
		return nil, withDocLink(err)
	}
	if !scope.Protected() {
		return nil, nil
	}
	if err := c.session.Flush(ctx); err != nil { // poolers keep a prepared statement only after BEGIN
		return nil, err
	}
	st, err := c.Parse(ctx, query)
	if scope.Tolerant && c.isObstacle(err) {
		return nil, nil
	}
	return st, err
}

// Execute runs a request in a protected scope. The request's text may contain several statements.
func (c *Conn) Execute(ctx context.Context, scope Scope, r Request) (result Result, err error) {
	defer func() {
		err = c.decorateError(ctx, r.SQL, wrap.BlameContext(ctx, c.markDeadlock(markRowsMoved(scope, err))))
	}()
	script, err := c.splitScript(ctx, scope, r)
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

// admit must be called before the parsed statements of one call run. It lets the pool's deadlock handling refuse them,
// and makes the global commit wait for them if they write. The caller must end the returned operation, which may be
// nil.
func (c *Conn) admit(scope Scope, statements []Request) (*inflight.Op, error) {
	c.session.CallBegan = time.Now()
	if slices.ContainsFunc(statements, c.readsRowCount) { // A check of its functions' versions would replace that count.
		c.session.CallBegan = time.Time{}
	}
	writes := slices.ContainsFunc(statements, func(r Request) bool { return plan.Writes(r.Parsed) })
	if err := c.source.Watch.Admit(scope.XID, writes); err != nil {
		return nil, err
	}
	if scope.XID != "" {
		c.noteLookups(scope, statements)
	}
	if scope.XID == "" || !writes {
		return nil, nil
	}
	return c.startWrite(scope)
}

// execute runs one parsed statement. If it is a plain query, fetch determines whether its rows are streamed or
// buffered.
func (c *Conn) execute(ctx context.Context, scope Scope, r Request, fetch session.Fetch) (result Result, err error) {
	c.session.ServesWrite = plan.Writes(r.Parsed)
	if scope.Tolerant {
		r = c.inlineRowCount(r)
	}
	call, calls, err := c.prepareCall(ctx, scope, r)
	call.Fetch = fetch
	switch {
	case scope.Tolerant:
		result, err = c.dispatchTolerant(ctx, scope, call, calls.Unproven, err)
	case err == nil:
		result, err = c.dispatch(ctx, scope, call, calls.Unproven)
	}

	// The following applies even if the statement has failed.
	c.source.schemas.NoteError(err)
	isSessionCommand := r.Parsed.Kind == sqlparse.Local && r.Parsed.Savepoint.Verb == 0 // such as SET
	if c.tx != nil && c.caps.TransactionalSettings && (calls.Set || isSessionCommand) {
		// The statement may have changed the session's role or search path. Forget the schema checks, so that the next
		// write probes its table again. That probe also reads the role and the search path.
		c.session.DoubtPath()
		c.session.NoteCustomized()
		c.tx.schema.Forget()
	}
	result.Statement = r.Parsed
	return result, c.withServerError(ctx, r, err)
}

// prepareCall prepares a statement for execution: it gathers the facts about its reads, orders its arguments, and looks up the
// functions that it calls. It refuses the statement if AT cannot support its text, arguments or functions.
func (c *Conn) prepareCall(ctx context.Context, scope Scope, r Request) (call strategy.Call, calls schemacheck.Calls, err error) {
	r.Parsed, err = c.withImplicitCalls(ctx, scope, r.SQL, r.Parsed)
	call = strategy.Call{Request: r, Fetch: session.Buffer}
	if err != nil {
		return call, calls, err
	}
	call.Facts, err = c.factsOf(ctx, scope, r.Parsed)
	if err != nil {
		return call, calls, err
	}
	if isProtected := plan.Protected(r.Parsed); isProtected || call.Facts.Need != read.None {
		call.Args, err = c.positionalArgs(ctx, r)
		if err != nil && (isProtected || call.Facts.Need == read.Locked) {
			return call, calls, err
		}
		call.Facts.Identified = call.Facts.Identified && err == nil // Leave the arguments of a query to the driver.
	}
	calls, err = c.checkCalls(ctx, scope, r.Parsed)
	return call, calls, err
}

// dispatch runs a statement in the open local transaction. Without one, it wraps the statement in an implicit
// transaction, or sends it directly if it needs no protection.
//
// unproven is non-nil if the statement calls functions that may write, and only
// running them can show whether they do. It is the error to return in that case.
func (c *Conn) dispatch(ctx context.Context, scope Scope, call strategy.Call, unproven error) (Result, error) {
	switch st := call.Request.Parsed; {
	case unproven != nil:
		return c.executeDetectingWrites(ctx, scope, call, unproven)
	case c.tx != nil:
		return c.tx.execute(ctx, call)
	case st.Savepoint.Verb != 0:
		// A savepoint might begin a transaction, and the connection would return to the pool with that transaction
		// open.
		return Result{}, sqlparse.Refuse("a savepoint outside of a local transaction", "begin one with BeginTx and execute it there")
	case !plan.Protected(st) && call.Facts.Need == read.None:
		return c.session.Run(ctx, call.Request.Command(call.Fetch))
	}
	return c.executeAutocommit(ctx, scope, call)
}

// executeAutocommit runs a statement in an implicit transaction, which AT begins and
// commits itself. Some plain queries need no transaction in the database: those that
// AT may safely run twice, and those whose result it checks with the coordinator
// afterwards. See txstate.AutocommitQuery.
func (c *Conn) executeAutocommit(ctx context.Context, scope Scope, call strategy.Call) (result Result, err error) {
	kind := txstate.AutocommitStatement
	if isBareQuery(call.Request.Parsed, call.Facts) {
		kind = txstate.AutocommitQuery
	} else {
		// Buffer the rows, so that the caller can update each row on another connection while it iterates, as it can
		// with the plain driver.
		call.Fetch = session.Buffer
	}
	err = c.autocommit(ctx, kind, scope, func(tx *Tx) (err error) {
		result, err = tx.execute(ctx, call)
		return err
	})
	return result, err
}

// startWrite registers a write in progress, so that the global commit waits for it. The caller must end the returned
// operation.
//
// In an explicit transaction the result is nil. The whole transaction counts as one operation, from its first write
// until it ends.
func (c *Conn) startWrite(scope Scope) (op *inflight.Op, err error) {
	if c.tx == nil {
		op, err = scope.Caller.StartWrite(scope.XID, c.source.StatementName)
	} else if c.tx.pendingWrite == nil {
		c.tx.pendingWrite, err = scope.Caller.StartWrite(scope.XID, c.source.TxName)
		c.tx.pendingWrite.AbortsWith(c.tx.ctxErr)
	}
	if err != nil {
		return nil, fmt.Errorf("%w: %s: %w", rm.ErrNotActive, scope.XID, err)
	}
	return op, nil
}

// Lend runs work, which uses the driver's connection directly. AT cannot take images of such work, so Lend refuses it
// inside a global transaction.
func (c *Conn) Lend(ctx context.Context, work func() error) error {
	if c.tx != nil {
		c.tx.joinable = false
		c.tx.noteBypass()
	}
	scope, err := c.scope(ctx)
	if err != nil {
		return err
	}
	if scope.Tolerant {
		if err := c.Bypass(ctx, "work on the driver's own connection"); err != nil {
			return err
		}
	} else if scope.XID != "" {
		return c.decorateError(ctx, "", sqlparse.Refuse(
			"work on the driver's own connection inside of the global transaction "+scope.XID+", which a rollback would not undo",
			"do it outside of that, with a context that does not carry it"))
	}
	c.session.AssumeAnything()
	return work()
}

// BoundXID returns the XID of the global transaction to which the open local transaction belongs, or "" if it belongs
// to none. bound is false if the context of the next statement decides instead, because no local transaction is open or
// the open one can still join a global transaction.
func (c *Conn) BoundXID() (xid string, bound bool) {
	if c.tx == nil {
		return "", false
	}
	return c.tx.state.Scope().XID, !c.tx.joinable
}

// Idle reports whether the connection is usable and has no open transaction.
func (c *Conn) Idle() bool { return c.tx == nil && !c.session.Broken }

// Release must be called when the connection returns to its pool. It reports whether the connection may be reused.
func (c *Conn) Release() bool {
	if c.session.Migrated() { // other connections may have cached the schema before the migration committed
		c.session.ForgetMigration()
		c.source.forgetSchema()
	}
	return !c.session.Broken
}

// Close calls closeDriver and discards any open transaction. The database rolls that transaction back when the
// connection closes.
func (c *Conn) Close(closeDriver func() error) error {
	if t := c.tx; t != nil {
		t.schema.Forget()
		defer t.detach()
		defer t.pendingWrite.Done(errors.New("its connection was closed"))
	}
	return closeDriver()
}
