package sagalog

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/qiao-tx/qiao/internal/sqlctx"
	"github.com/qiao-tx/qiao/internal/sqlerr"
)

// connection is a database connection for writing, with its prepared statements. One goroutine uses it at a time.
type connection struct {
	store *SQL
	// conn is nil before the first use, and after a failure.
	conn *sql.Conn
	// prepared has the most recently used statement last.
	prepared []preparedStatement
	lastUsed time.Time
}

type preparedStatement struct {
	text string
	*sql.Stmt
}

// maxPrepared bounds the prepared statements of a connection. MySQL limits their number for the whole server.
const maxPrepared = 48

func (s *SQL) newConnection() *connection { return &connection{store: s} }

func (c *connection) drop() {
	for _, p := range c.prepared {
		_ = p.Close()
	}
	c.prepared = nil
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
	if err != nil {
		c.drop()
		return fmt.Errorf("%w: %w", errNoConnection, err)
	}
	return nil
}

// use runs f on an open connection. If the database had closed the idle connection, it runs f again on a new one.
func (c *connection) use(ctx context.Context, f func() error) error {
	reused := c.conn != nil
	if err := c.connect(ctx); err != nil {
		return err
	}
	err := f()
	c.lastUsed = time.Now()
	if err == nil || isRefusal(err) && !sqlerr.IsAny(err, ErrUnanswered, errNotRolledBack) {
		return err
	}
	c.drop()
	if reused && errors.Is(err, errNotBegun) {
		return c.use(ctx, f)
	}
	return err
}

// isRefusal reports whether a write has failed for a reason that diagnose can find.
func isRefusal(err error) bool { return errors.Is(err, errCondition) || sqlerr.Duplicate(err) }

// writeMode says how a group is sent.
type writeMode uint8

const (
	// packed sends a single statement if the database has one for the group.
	packed writeMode = iota
	// stepwise sends an ordinary transaction.
	stepwise
	// patient is stepwise for a request that may wait for a lock. It locks the node's row only after its changes, so that
	// it does not hold up the heartbeat.
	patient
)

// write makes all requests durable, or none. It fails with errCondition if one of their conditions does not hold.
func (c *connection) write(ctx context.Context, group []request, epoch int64, mode writeMode) error {
	s := c.store
	err := c.use(ctx, func() error {
		if mode != packed {
			return c.transact(ctx, group, epoch, mode)
		}
		st, ok := s.pack(s.atOnce, group, epoch)
		if !ok {
			return c.transact(ctx, group, epoch, mode)
		}
		if err := c.pingIfIdle(ctx, group); err != nil {
			return err
		}
		return c.sendPacked(ctx, st)
	})
	s.noteOutcome(err)
	return err
}

// pingAfter is how long a connection may have been idle before pingIfIdle tests it.
const pingAfter = 5 * time.Millisecond

// pingIfIdle finds out whether the database has closed the connection, as after its restart. A single statement would
// fail with an unknown outcome then. A running saga gets over that by itself, so the extra round trip is spent only on
// writes that have no run behind them and return their error to the application, such as a start or a signal.
func (c *connection) pingIfIdle(ctx context.Context, group []request) error {
	if time.Since(c.lastUsed) < pingAfter || !slices.ContainsFunc(group, func(r request) bool { return !r.fromRun }) {
		return nil
	}
	ctx, cancel := c.limit(ctx)
	defer cancel()
	if err := c.conn.PingContext(ctx); err != nil {
		return fmt.Errorf("%w: %w", errNotBegun, err)
	}
	return nil
}

// sendPacked executes the statement of a oneStatement.
func (c *connection) sendPacked(ctx context.Context, st statement) error {
	ctx, cancel := c.limit(ctx)
	defer cancel()
	prepared, err := c.prepare(ctx, st.text)
	if err != nil {
		return fmt.Errorf("%w: %w", errNotBegun, err)
	}
	holds := true
	if c.store.dialect == postgresql {
		err = prepared.QueryRowContext(ctx, st.args...).Scan(&holds)
	} else {
		_, err = prepared.ExecContext(ctx, st.args...)
	}
	switch {
	case err == nil && !holds, sqlerr.MySQLNumber(err) == mysqlNullRefused:
		return errCondition
	case err == nil, certainlyFailed(err):
		return err
	}
	return fmt.Errorf("%w: %w", ErrUnanswered, err)
}

// transact writes a group with an ordinary transaction.
func (c *connection) transact(ctx context.Context, group []request, epoch int64, mode writeMode) error {
	before := c.store.conditionsOf(group, epoch)
	var after []condition
	if mode == patient {
		before, after = before[:len(before)-1], before[len(before)-1:]
	}
	checks, ifLocked := stages(before), waitForLocks
	if mode == packed && c.store.upsertsRows && len(before) <= maxConditions {
		checks, ifLocked = [][]condition{before}, skipLocked
	}
	return c.inTransaction(ctx, func(ctx context.Context) error {
		for _, stage := range checks {
			if err := c.check(ctx, stage, ifLocked); err != nil {
				return err
			}
		}
		for _, st := range c.store.statementsOf(group) {
			if _, err := c.exec(ctx, st); err != nil {
				return err
			}
		}
		return c.check(ctx, after, waitForLocks)
	})
}

// inTransaction runs f between BEGIN and COMMIT, each of which has the time limit of a statement.
func (c *connection) inTransaction(ctx context.Context, f func(context.Context) error) error {
	exec := func(text string) error {
		ctx, cancel := c.limit(ctx)
		defer cancel()
		_, err := c.conn.ExecContext(ctx, text)
		return err
	}
	return c.store.session.transact(exec, func() error { return f(ctx) })
}

// check locks the rows of the conditions, and returns errCondition unless they all hold.
func (c *connection) check(ctx context.Context, conditions []condition, ifLocked string) error {
	for some := range slices.Chunk(conditions, maxConditions) {
		all := c.store.conjunction(some, ifLocked)
		var holds bool
		if err := c.scan(ctx, statement{"SELECT " + all.text, all.args}, &holds); err != nil {
			return err
		}
		if !holds {
			return errCondition
		}
	}
	return nil
}

// diagnose finds the requests that have made a group fail, with one query. It returns the refusal of each request, which
// is nil if its conditions hold, and the node's present epoch, which is 0 if the node has no row.
func (c *connection) diagnose(ctx context.Context, group []request) (refusals []error, epoch int64, err error) {
	type owned struct {
		condition
		request int
	}
	var all []owned
	for n, r := range group {
		for _, condition := range r.conditions {
			all = append(all, owned{condition, n})
		}
	}
	refusals = make([]error, len(group))
	for first := true; first || len(all) > 0; first = false {
		some := all[:min(len(all), maxConditions)]
		all = all[len(some):]
		columns := []string{"COALESCE((SELECT epoch FROM qiao_saga_node WHERE node = ?), 0)"}
		args := []any{c.store.cfg.Node}
		holds := make([]bool, len(some))
		into := []any{&epoch}
		for n, o := range some {
			columns = append(columns, predicate(o.kind, ""))
			args = append(args, o.key...)
			into = append(into, &holds[n])
		}
		query := statement{"SELECT " + strings.Join(columns, ", "), args}
		if err := c.use(ctx, func() error { return c.scan(ctx, query, into...) }); err != nil {
			return nil, 0, err
		}
		for n, o := range some {
			if !holds[n] && refusals[o.request] == nil {
				refusals[o.request] = o.refusal()
			}
		}
	}
	return refusals, epoch, nil
}

// statementTimeout ends the wait for a statement's answer, so that a connection which has gone silent does not hold its
// sagas for ever while the heartbeat uses another one.
const statementTimeout = 30 * time.Second

// limit returns the context for one statement.
func (c *connection) limit(ctx context.Context) (context.Context, context.CancelFunc) {
	ctx = sqlctx.Bookkeeping(ctx)
	if c.store.dialect == sqlite { // the application chooses its busy_timeout
		return ctx, func() {}
	}
	return context.WithTimeout(ctx, max(statementTimeout, c.store.cfg.Lease))
}

func (c *connection) exec(ctx context.Context, st statement) (sql.Result, error) {
	ctx, cancel := c.limit(ctx)
	defer cancel()
	prepared, err := c.prepare(ctx, st.text)
	if err != nil {
		return nil, err
	}
	return prepared.ExecContext(ctx, st.args...)
}

// scan runs a query that returns one row.
func (c *connection) scan(ctx context.Context, st statement, into ...any) error {
	ctx, cancel := c.limit(ctx)
	defer cancel()
	prepared, err := c.prepare(ctx, st.text)
	if err != nil {
		return err
	}
	return prepared.QueryRowContext(ctx, st.args...).Scan(into...)
}

// runner executes one statement.
type runner interface {
	ExecContext(ctx context.Context, args ...any) (sql.Result, error)
	QueryRowContext(ctx context.Context, args ...any) *sql.Row
}

// unprepared leaves it to the driver whether a statement is prepared.
type unprepared struct {
	conn *sql.Conn
	text string
}

func (u unprepared) ExecContext(ctx context.Context, args ...any) (sql.Result, error) {
	return u.conn.ExecContext(ctx, u.text, args...)
}

func (u unprepared) QueryRowContext(ctx context.Context, args ...any) *sql.Row {
	return u.conn.QueryRowContext(ctx, u.text, args...)
}

// prepare returns the runner of a statement. On PostgreSQL it prepares nothing: pgx has a cache of its own, which its users
// turn off behind a pooler that cannot keep prepared statements.
func (c *connection) prepare(ctx context.Context, text string) (runner, error) {
	if c.store.dialect == postgresql {
		return unprepared{c.conn, c.store.q(text)}, nil
	}
	for n, p := range slices.Backward(c.prepared) {
		if p.text == text {
			c.prepared = append(slices.Delete(c.prepared, n, n+1), p)
			return p.Stmt, nil
		}
	}
	if len(c.prepared) == maxPrepared {
		_ = c.prepared[0].Close()
		c.prepared = slices.Delete(c.prepared, 0, 1)
	}
	st, err := c.conn.PrepareContext(ctx, c.store.q(text))
	if err != nil {
		return nil, err
	}
	c.prepared = append(c.prepared, preparedStatement{text, st})
	return st, nil
}
