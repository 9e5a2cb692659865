package datasource

import (
	"context"
	"database/sql/driver"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"runtime"
	"slices"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/qiao-tx/qiao/datasource/internal/migration"
	"github.com/qiao-tx/qiao/datasource/meta"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
	"github.com/qiao-tx/qiao/datasource/wrap"
	"github.com/qiao-tx/qiao/internal/errdoc"
	"github.com/qiao-tx/qiao/internal/sqlctx"
	"github.com/qiao-tx/qiao/internal/sqlerr"
	"github.com/qiao-tx/qiao/protocol/xid"
)

// Strictness selects how a data source handles a write whose context has neither a global transaction nor AllowLocal.
type Strictness uint8

// Values of Config.Strict.
const (
	// StrictOff runs the write.
	StrictOff Strictness = iota
	// StrictLog runs the write, and logs a warning once for each call site.
	StrictLog
	// StrictRefuse fails the write with ErrLocalWrite, and logs the same warning.
	StrictRefuse
)

// ErrLocalWrite means that StrictRefuse kept a statement from running. The error names the caller's file and line.
var ErrLocalWrite = errors.New("a write outside of any global transaction")

// strictRemedy is the advice that accompanies ErrLocalWrite. It mentions the middleware first, because the other fixes
// would hide the fact that the middleware is missing.
const strictRemedy = "if a calling service has a transaction, add Qiao's middleware to this route and its transport to the caller; " +
	"otherwise pass the transaction's context (in GORM, with WithContext), " +
	"or one from datasource.AllowLocal if the write is meant to be local; " +
	"wrap such local work in Run instead if global transactions change the same rows"

// AllowLocal returns a context whose writes Config.Strict accepts outside of a global transaction. Pass it to BeginTx,
// or to an autocommit statement. If ctx carries a global transaction, the writes still belong to that transaction.
// In a function of a TCC action, AllowLocal permits writes without the fence.
func AllowLocal(ctx context.Context) context.Context {
	if hasExplicitScope(ctx) {
		return sqlctx.WithoutAction(ctx)
	}
	return xid.NewContext(ctx, "")
}

// hasExplicitScope reports whether ctx carries a global transaction, or was explicitly marked as having none. AllowLocal,
// tm.Suspend, phase two of TCC and saga steps all set that mark. Any other context may have lost its transaction by
// accident.
func hasExplicitScope(ctx context.Context) bool { return ctx.Value(xid.ContextKey) != nil }

// strictConnector implements Config.Strict. It wraps the connector of any mode, and checks each write before it runs.
type strictConnector struct {
	driver.Connector
	dialect     Dialect
	localTables tableSet
	functions   *storedFunctions
	refuses     bool
	log         *slog.Logger
	warnedSites sync.Map // warnedSites is the set of call sites that have been warned about.
	// versionWritesLeft counts the writes that may still record the version of the latest DDL.
	versionWritesLeft atomic.Int64
}

func (s *strictConnector) Close() error { return s.Connector.(io.Closer).Close() }

func (s *strictConnector) Connect(ctx context.Context) (driver.Conn, error) {
	inner, err := s.Connector.Connect(ctx)
	if err != nil {
		return nil, err
	}
	return wrap.ConnAlike(&strictConn{Conn: inner.(wrap.Conn), connector: s}, inner), nil
}

// CheckWrite logs or refuses a local write that the calling goroutine is about to
// make on conn, directly or through a stored function. datasource/pgx calls it too.
//
// A write is accepted if its context is explicit (see hasExplicitScope), if it is
// Qiao's own bookkeeping, if all its tables are in Config.LocalTables, or if a
// migration makes it.
func (s *strictConnector) CheckWrite(ctx context.Context, conn meta.Queryer, query string) error {
	if hasExplicitScope(ctx) || sqlctx.IsBookkeeping(ctx) {
		return nil
	}
	if err := s.checkKeywords(ctx, query); err != nil {
		return err
	}
	return s.checkCalls(ctx, conn, query)
}

// checkCalls implements CheckWrite for the stored functions that a text calls.
func (s *strictConnector) checkCalls(ctx context.Context, conn meta.Queryer, query string) error {
	writer, err := s.functions.writerIn(ctx, conn, query, s.localTables)
	if writer == "" && err == nil {
		return nil
	}
	stack := sqlCallers()
	if inMigration(stack) || s.admitsAsMigration(query, nil, false /* allKnown */) {
		return nil
	}
	if err != nil {
		return s.lookupFailed(ctx, err)
	}
	return s.report(ctx, ErrLocalWrite, stack, "the function "+writer+" may change rows; "+strictRemedy)
}

// lookupFailed handles an error of storedFunctions. StrictRefuse returns it, and StrictLog only logs it.
func (s *strictConnector) lookupFailed(ctx context.Context, err error) error {
	if s.refuses {
		return err
	}
	s.log.WarnContext(ctx, "strict mode cannot check a statement", "error", err)
	return nil
}

// checkKeywords implements CheckWrite for the writes that a text makes directly.
func (s *strictConnector) checkKeywords(ctx context.Context, query string) error {
	if !sqlparse.Writes(s.dialect, query) {
		return nil
	}
	tables, allTablesKnown := sqlparse.WrittenTables(s.dialect, query)
	allTablesKnown = allTablesKnown && len(tables) > 0 // an empty list does not show which tables are written
	unlisted := slices.DeleteFunc(tables, s.localTables.has)
	if allTablesKnown && len(unlisted) == 0 {
		return nil
	}
	stack := sqlCallers()
	if inMigration(stack) || s.admitsAsMigration(query, unlisted, allTablesKnown) {
		return nil
	}
	remedy := strictRemedy
	// Suggest LocalTables only outside of tm.Run and tm.Go. Inside them, the write
	// has probably just lost its context.
	if allTablesKnown && !inTransactionManager(stack) {
		slices.Sort(unlisted)
		remedy += fmt.Sprintf("; if they never change %q, add it to LocalTables", strings.Join(slices.Compact(unlisted), ", "))
	}
	return s.report(ctx, ErrLocalWrite, stack, remedy)
}

// report logs a warning about problem, once for each call site. Under StrictRefuse it also returns an error. The
// warning is needed even then, because HTTP handlers often turn an error into a bare status 500.
func (s *strictConnector) report(ctx context.Context, problem error, stack []runtime.Frame, remedy string) error {
	site := callSite(stack)
	if problem == ErrLocalWrite {
		remedy = errdoc.LocalWrite.Text(remedy)
	}
	if _, known := s.warnedSites.LoadOrStore(site, true); !known {
		s.log.WarnContext(ctx, problem.Error(), "caller", site, "remedy", remedy)
	}
	if s.refuses {
		return fmt.Errorf("%w at %s: %s", problem, site, remedy)
	}
	return nil
}

// strictConn is a connection of a strictConnector.
type strictConn struct {
	wrap.Conn
	connector *strictConnector
	tx        strictTx
}

// strictTx describes a connection's local transaction. It is zero in autocommit mode.
type strictTx struct {
	open        bool
	ddl         migration.DDL // the kinds of DDL that it has run
	joinable    bool          // it has run no statement yet
	global      bool          // it belongs to a global transaction
	allowsLocal bool          // its writes need no global transaction
	action      wrap.ActionTx
}

// joinGlobalTx marks the open local transaction as global if it has run no statement yet and ctx carries a global transaction.
// The wrapped connection joins the global transaction in the same case.
func (c *strictConn) joinGlobalTx(ctx context.Context) {
	if !c.tx.global && c.tx.joinable && wrap.XID(ctx) != "" {
		c.tx.global = true
	}
}

// check applies strict mode to a statement that is about to run. An error means that the statement must not run.
func (c *strictConn) check(ctx context.Context, query string) (err error) {
	c.joinGlobalTx(ctx)
	if err := c.connector.CheckActionWrite(ctx, (*connCatalog)(c), c.tx.action.Unfenced(ctx), query); err != nil {
		return err
	}
	switch {
	case c.tx.global || wrap.XID(ctx) != "":
		err = c.connector.CheckGlobalWrite(ctx, query)
	case !c.tx.allowsLocal && !c.tx.ddl.Has(migration.OneTime):
		err = c.connector.CheckWrite(ctx, (*connCatalog)(c), query)
	}
	if err != nil {
		return err
	}
	c.tx.joinable = false
	return nil
}

// noteResult must be called after a statement has ended with err. Only DDL that has succeeded indicates a migration.
func (c *strictConn) noteResult(ctx context.Context, query string, err error) {
	if err != nil && sqlerr.NoFunction(err) { // The cache takes a missing function for a built-in one, but a migration may create it.
		c.connector.functions.forget()
	}
	if err != nil || c.tx.global || wrap.XID(ctx) != "" {
		return
	}
	ddl := c.connector.NoteDDL(query, c.tx.ddl)
	if c.tx.open {
		c.tx.ddl = ddl
	}
}

func (c *strictConn) Begin() (driver.Tx, error) {
	return c.BeginTx(context.Background(), driver.TxOptions{})
}

func (c *strictConn) BeginTx(ctx context.Context, opts driver.TxOptions) (driver.Tx, error) {
	tx, err := c.Conn.BeginTx(ctx, opts)
	if err != nil {
		return nil, err
	}
	c.tx = strictTx{open: true, joinable: true, global: wrap.XID(ctx) != "", allowsLocal: hasExplicitScope(ctx), action: wrap.BeginActionTx(ctx)}
	onEnd := func() error {
		c.tx = strictTx{}
		return nil
	}
	return &watchedTx{tx, onEnd}, nil
}

func (c *strictConn) ExecContext(ctx context.Context, query string, args []driver.NamedValue) (driver.Result, error) {
	if err := c.check(ctx, query); err != nil {
		return refusedResult(err)
	}
	result, err := wrap.ExecText(ctx, c.Conn, query, args)
	c.noteResult(ctx, query, err)
	return result, err
}

func (c *strictConn) QueryContext(ctx context.Context, query string, args []driver.NamedValue) (driver.Rows, error) {
	if err := c.check(ctx, query); err != nil {
		return nil, err
	}
	rows, err := wrap.QueryText(ctx, c.Conn, query, args)
	c.noteResult(ctx, query, err)
	return rows, err
}

func (c *strictConn) Prepare(query string) (driver.Stmt, error) {
	return c.PrepareContext(context.Background(), query)
}

func (c *strictConn) PrepareContext(ctx context.Context, query string) (driver.Stmt, error) {
	inner, err := c.Conn.PrepareContext(ctx, query)
	if err != nil {
		return nil, err
	}
	c.joinGlobalTx(ctx)
	return wrap.StmtAlike(&strictStmt{inner.(wrap.Stmt), c, query}, inner), nil
}

// strictStmt is a prepared statement of a strictConn. Each execution is checked, because each has its own context.
type strictStmt struct {
	wrap.Stmt
	conn  *strictConn
	query string
}

func (s *strictStmt) Exec(args []driver.Value) (driver.Result, error) {
	return s.ExecContext(context.Background(), wrap.Ordinals(args))
}

func (s *strictStmt) Query(args []driver.Value) (driver.Rows, error) {
	return s.QueryContext(context.Background(), wrap.Ordinals(args))
}

func (s *strictStmt) ExecContext(ctx context.Context, args []driver.NamedValue) (driver.Result, error) {
	if err := s.conn.check(ctx, s.query); err != nil {
		return refusedResult(err)
	}
	result, err := s.Stmt.ExecContext(ctx, args)
	s.conn.noteResult(ctx, s.query, err)
	return result, err
}

func (s *strictStmt) QueryContext(ctx context.Context, args []driver.NamedValue) (driver.Rows, error) {
	if err := s.conn.check(ctx, s.query); err != nil {
		return nil, err
	}
	rows, err := s.Stmt.QueryContext(ctx, args)
	s.conn.noteResult(ctx, s.query, err)
	return rows, err
}
