package sagalog

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/qiao-tx/qiao/internal/ownsql"
	"github.com/qiao-tx/qiao/internal/sqlctx"
	"github.com/qiao-tx/qiao/internal/sqlerr"
)

// This file sends groups and heartbeats to the database. A group is refused if a condition does not hold or a key is a
// duplicate.

// connection is a database connection that writes groups of requests and heartbeats, with a cache of prepared
// statements. It connects on first use, and reconnects after a failure. Only one goroutine may use it at a time.
type connection struct {
	store *SQL
	// conn is nil before the first use, and after a failure.
	conn     *sql.Conn
	prepared ownsql.Statements
	lastUsed time.Time
}

func (s *SQL) newConnection() *connection { return &connection{store: s} }

// drop closes the database connection instead of returning it to the pool. The next use of c opens a new one.
func (c *connection) drop() {
	c.prepared.Close()
	if c.conn != nil {
		discard(c.conn)
		_ = c.conn.Close()
		c.conn = nil
	}
}

// errNoConnection marks a failure to connect.
var errNoConnection = errors.New("no connection to write on")

// connect opens the connection unless it is open.
func (c *connection) connect(ctx context.Context) error {
	if c.conn != nil {
		return nil
	}
	mayBeInTx, err := c.store.pool.NeedsTransactions(ctx)
	if err != nil {
		return fmt.Errorf("%w: %w", errNoConnection, err)
	}
	conn, err := c.store.session.connect(ctx, c.store.cfg.DB)
	if err != nil {
		return fmt.Errorf("%w: %w", errNoConnection, err)
	}
	c.conn = conn
	c.lastUsed = time.Now()
	if c.store.dialect != mysql {
		return nil
	}
	// Without strict mode, MySQL silently truncates a value that is too long.
	_, err = conn.ExecContext(sqlctx.Bookkeeping(ctx), "SET SESSION sql_mode = CONCAT(@@sql_mode, ',STRICT_ALL_TABLES')")
	if err == nil && mayBeInTx { // A single-statement write would join the transaction that the application's last commit has chained.
		_, err = conn.ExecContext(sqlctx.Bookkeeping(ctx), "COMMIT")
	}
	if err != nil {
		c.drop()
		return fmt.Errorf("%w: %w", errNoConnection, err)
	}
	return nil
}

// withConnection connects if necessary, and runs f. It drops the connection if f
// fails, unless the write was merely refused and is known to be rolled back. If a
// reused connection fails before any change was sent, the database has probably
// closed it while it was idle. In that case f runs again on a new connection.
func (c *connection) withConnection(ctx context.Context, f func() error) error {
	reused := c.conn != nil
	if err := c.connect(ctx); err != nil {
		return err
	}
	err := f()
	c.lastUsed = time.Now()
	if err == nil {
		return nil
	}
	if isRefusal(err) && !sqlerr.IsAny(err, ErrUnanswered, errNotRolledBack) {
		return err
	}
	c.drop()
	if reused && errors.Is(err, errNotBegun) {
		return c.withConnection(ctx, f)
	}
	return err
}

// isRefusal reports whether a write failed because of a violated condition or a duplicate key. diagnose can find the
// responsible request for these errors.
func isRefusal(err error) bool { return errors.Is(err, errCondition) || sqlerr.Duplicate(err) }

// writeMode selects how a group of requests is sent to the database.
type writeMode uint8

const (
	// packed sends the whole group as a single statement (see onestatement.go). If that is not possible, it falls back
	// to an ordinary transaction.
	packed writeMode = iota
	// stepwise sends an ordinary transaction.
	stepwise
	// lockNodeLast sends an ordinary transaction for a request that may have to wait for a lock. It locks the node's row
	// only after making the changes, so that the wait does not block the heartbeat.
	lockNodeLast
)

// write stores all requests of the group atomically. It returns errCondition if one of their conditions does not hold.
func (c *connection) write(ctx context.Context, group []request, epoch int64, mode writeMode) error {
	s := c.store
	err := c.withConnection(ctx, func() error {
		if mode != packed {
			return c.transact(ctx, group, epoch, mode)
		}
		st, ok := s.pack(s.buildSingleStatement, group, epoch)
		if !ok {
			return c.transact(ctx, group, epoch, mode)
		}
		if err := c.pingIfIdle(ctx, group); err != nil {
			return err
		}
		err := c.sendPacked(ctx, st)
		if sqlerr.Rejected(err) && !isRefusal(err) && !sqlerr.LockTimeout(err) { // The server may accept ordinary statements.
			return c.transact(ctx, group, epoch, stepwise)
		}
		return err
	})
	s.noteOutcome(err)
	return err
}

// pingAfter is the idle time after which pingIfIdle tests a connection.
const pingAfter = 5 * time.Millisecond

// pingIfIdle checks whether the database has closed an idle connection, for example because it was restarted. On a
// closed connection, a single-statement write would fail with an unknown outcome.
//
// A running saga recovers from an unknown outcome by itself. So the extra round trip is made only if the group contains
// a write whose error would reach the application, such as a start or a signal.
func (c *connection) pingIfIdle(ctx context.Context, group []request) error {
	if time.Since(c.lastUsed) < pingAfter {
		return nil
	}
	errorReachesApplication := slices.ContainsFunc(group, func(r request) bool { return !r.fromRun })
	if !errorReachesApplication {
		return nil
	}
	ctx, cancel := c.withStatementTimeout(ctx)
	defer cancel()
	if err := c.conn.PingContext(ctx); err != nil {
		return fmt.Errorf("%w: %w", errNotBegun, err)
	}
	return nil
}

// sendPacked executes a single-statement write that was built by a oneStatement. It returns errCondition if a condition
// did not hold, and an error that wraps ErrUnanswered if the outcome is unknown.
func (c *connection) sendPacked(ctx context.Context, st statement) error {
	ctx, cancel := c.withStatementTimeout(ctx)
	defer cancel()
	prepared, release, err := c.prepare(ctx, st.text)
	if err != nil {
		return fmt.Errorf("%w: %w", errNotBegun, err)
	}
	defer release()
	holds := true
	if c.store.dialect == postgresql {
		err = prepared.QueryRowContext(ctx, st.args...).Scan(&holds)
	} else {
		_, err = prepared.ExecContext(ctx, st.args...)
	}
	// PostgreSQL's statement returns false if a condition does not hold. The
	// statements for MySQL and MariaDB instead fail on purpose, with the error
	// mysqlNullRefused.
	switch {
	case err == nil && !holds, sqlerr.MySQLNumber(err) == mysqlNullRefused:
		return errCondition
	case err == nil, sqlerr.Rejected(err):
		return err
	}
	return fmt.Errorf("%w: %w", ErrUnanswered, err)
}

// transact writes a group with an ordinary transaction.
func (c *connection) transact(ctx context.Context, group []request, epoch int64, mode writeMode) error {
	checkedFirst := c.store.conditionsOf(group, epoch)
	var checkedLast []condition
	if mode == lockNodeLast {
		last := len(checkedFirst) - 1 // The last condition is nodeInEpoch.
		checkedLast = checkedFirst[last:]
		checkedFirst = checkedFirst[:last]
	}
	// Normally one query locks the sagas' rows, and a second query checks the other
	// conditions. On MySQL (upsertsRows), the first attempt saves a round trip by
	// checking everything at once. That query must not wait for a lock, because its
	// snapshot would miss the changes of the lock's holder. A locked saga therefore
	// fails its condition, and the group is sent again in the mode stepwise.
	checks := splitIntoStages(checkedFirst)
	ifLocked := waitForLocks
	if mode == packed && c.store.upsertsRows && len(checkedFirst) <= maxConditions {
		checks = [][]condition{checkedFirst}
		ifLocked = skipLocked
	}
	return c.inTransaction(ctx, func(ctx context.Context) error {
		for _, stage := range checks {
			if err := c.checkConditions(ctx, stage, ifLocked); err != nil {
				return err
			}
		}
		for _, st := range c.store.statementsOf(group) {
			if _, err := c.exec(ctx, st); err != nil {
				return err
			}
		}
		return c.checkConditions(ctx, checkedLast, waitForLocks)
	})
}

// inTransaction runs f between BEGIN and COMMIT. Each of these two statements has its own statement timeout.
func (c *connection) inTransaction(ctx context.Context, f func(context.Context) error) error {
	exec := func(text string) error {
		ctx, cancel := c.withStatementTimeout(ctx)
		defer cancel()
		_, err := c.conn.ExecContext(ctx, text)
		return err
	}
	return c.store.session.transact(exec, func() error { return f(ctx) })
}

// checkConditions locks the rows of the conditions, and returns errCondition unless they all hold.
func (c *connection) checkConditions(ctx context.Context, conditions []condition, ifLocked string) error {
	for chunk := range slices.Chunk(conditions, maxConditions) {
		all := c.store.conjunction(chunk, ifLocked)
		var holds bool
		if err := c.scanRow(ctx, statement{"SELECT " + all.text, all.args}, &holds); err != nil {
			return err
		}
		if !holds {
			return errCondition
		}
	}
	return nil
}

// diagnose finds out which requests caused a group to be refused. It evaluates their conditions in one query per
// maxConditions conditions. It returns one error per request, which is nil if the request's conditions hold. It also
// returns the epoch that is stored in the node's row, or 0 if the node has no row.
func (c *connection) diagnose(ctx context.Context, group []request) (refusals []error, epoch int64, err error) {
	type requestCondition struct {
		condition
		request int
	}
	var remaining []requestCondition
	for n, r := range group {
		for _, condition := range r.conditions {
			remaining = append(remaining, requestCondition{condition, n})
		}
	}
	refusals = make([]error, len(group))
	// At least one query is sent, even without conditions, because it also reads the epoch.
	for first := true; first || len(remaining) > 0; first = false {
		chunk := remaining[:min(len(remaining), maxConditions)]
		remaining = remaining[len(chunk):]
		columns := []string{"COALESCE((SELECT epoch FROM qiao_saga_node WHERE node = ?), 0)"}
		args := []any{c.store.cfg.Node}
		holds, sameKey := make([]bool, len(chunk)), make([]bool, len(chunk))
		into := []any{&epoch}
		for n, o := range chunk {
			columns = append(columns, predicate(o.kind, 1, "" /* lockClause */))
			args = append(args, o.key...)
			into = append(into, &holds[n])
			if o.kind == keyIsNew || o.kind == shortKeyIsNew {
				columns = append(columns, c.store.exactKeyExists())
				args = append(append(args, o.key...), o.key...)
				into = append(into, &sameKey[n])
			}
		}
		query := statement{"SELECT " + strings.Join(columns, ", "), args}
		if err := c.withConnection(ctx, func() error { return c.scanRow(ctx, query, into...) }); err != nil {
			return nil, 0, err
		}
		for n, o := range chunk {
			switch {
			case holds[n] || refusals[o.request] != nil:
			case sameKey[n]:
				refusals[o.request] = sameKeyError{o.refusal()}
			default:
				refusals[o.request] = o.refusal()
			}
		}
	}
	return refusals, epoch, nil
}

// statementTimeout limits the wait for the response to a statement. Without it, an unresponsive connection would block
// its sagas forever, while heartbeats on another connection keep the node's lease alive.
const statementTimeout = 30 * time.Second

// withStatementTimeout returns a context with the timeout for one statement.
func (c *connection) withStatementTimeout(ctx context.Context) (context.Context, context.CancelFunc) {
	ctx = sqlctx.Bookkeeping(ctx)
	if c.store.dialect == sqlite { // For SQLite, the application sets busy_timeout instead.
		return ctx, func() {}
	}
	return context.WithTimeout(ctx, max(statementTimeout, c.store.cfg.Lease))
}

func (c *connection) exec(ctx context.Context, st statement) (sql.Result, error) {
	ctx, cancel := c.withStatementTimeout(ctx)
	defer cancel()
	prepared, release, err := c.prepare(ctx, st.text)
	if err != nil {
		return nil, err
	}
	defer release()
	return prepared.ExecContext(ctx, st.args...)
}

// scanRow runs a query that returns one row.
func (c *connection) scanRow(ctx context.Context, st statement, into ...any) error {
	ctx, cancel := c.withStatementTimeout(ctx)
	defer cancel()
	prepared, release, err := c.prepare(ctx, st.text)
	if err != nil {
		return err
	}
	defer release()
	return prepared.QueryRowContext(ctx, st.args...).Scan(into...)
}

// statementRunner executes one statement. It is either a *sql.Stmt or an unpreparedStatement.
type statementRunner interface {
	ExecContext(ctx context.Context, args ...any) (sql.Result, error)
	QueryRowContext(ctx context.Context, args ...any) *sql.Row
}

// unpreparedStatement is a statementRunner that passes the SQL text to the driver, which decides whether to prepare it.
type unpreparedStatement struct {
	conn *sql.Conn
	text string
}

func (u unpreparedStatement) ExecContext(ctx context.Context, args ...any) (sql.Result, error) {
	return u.conn.ExecContext(ctx, u.text, args...)
}

func (u unpreparedStatement) QueryRowContext(ctx context.Context, args ...any) *sql.Row {
	return u.conn.QueryRowContext(ctx, u.text, args...)
}

// prepare returns a runner for a statement, using the connection's cache of prepared statements. On PostgreSQL it
// prepares nothing. The pgx driver has its own cache, and users disable that cache behind a connection pooler that does
// not support prepared statements.
func (c *connection) prepare(ctx context.Context, text string) (_ statementRunner, release func(), _ error) {
	text = c.store.rewriteSQL(text)
	if c.store.dialect == postgresql {
		return unpreparedStatement{c.conn, text}, func() {}, nil
	}
	stmt, err := c.prepared.Take(ctx, c.conn, text)
	return stmt, func() { c.prepared.Put(text, stmt) }, err
}
