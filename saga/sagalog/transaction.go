package sagalog

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"errors"
	"fmt"
	"time"

	"github.com/qiao-tx/qiao/internal/ownsql"
	"github.com/qiao-tx/qiao/internal/sqlctx"
	"github.com/qiao-tx/qiao/internal/sqlerr"
)

// A process can freeze inside a transaction, and would then hold its locks indefinitely. Two timeouts limit the damage.
// The database aborts a transaction of the store that stays idle for idleTimeout. And a transaction waits only
// lockTimeout for a lock before it fails and releases its own locks.
const (
	lockTimeout    = time.Second
	minIdleTimeout = 5 * time.Second
)

// idleTimeout returns the time after which the database ends an idle transaction. It is longer than the interval
// between heartbeats, because MySQL also applies it to idle connections outside of transactions.
func (s *SQL) idleTimeout() time.Duration {
	const longest = 24 * time.Hour // a value that every database accepts
	return min(max(s.cfg.Lease/2, minIdleTimeout), longest)
}

// session holds the SQL statements that prepare a connection for writing and begin a transaction on it.
type session struct {
	// setup sets the timeouts of a new connection. It may be empty. If it is not, the connection must never return to
	// the application's pool, because it keeps these settings.
	setup string
	begin string
	// complete is true if the database has accepted all settings, on which single-statement writes rely.
	complete bool
}

// chooseSession returns a session with as many of the store's settings as the database and its proxy accept.
func (s *SQL) chooseSession(ctx context.Context) session {
	var candidates []session
	plain := session{begin: "BEGIN IMMEDIATE"}
	switch s.dialect {
	case mysql:
		plain.begin = "START TRANSACTION"
		timeouts := fmt.Sprintf("SET SESSION wait_timeout = %d, innodb_lock_wait_timeout = %d", s.idleTimeout()/time.Second, lockTimeout/time.Second)
		candidates = []session{{setup: timeouts + ", " + ownsql.MySQLSession, begin: plain.begin, complete: true}, {setup: timeouts, begin: plain.begin}}
	case postgresql: // Use SET LOCAL, because a connection pooler passes the session on to other clients.
		plain.begin = "BEGIN"
		begin := fmt.Sprintf("BEGIN; SET LOCAL idle_in_transaction_session_timeout = %d; SET LOCAL lock_timeout = %d",
			s.idleTimeout().Milliseconds(), lockTimeout.Milliseconds())
		candidates = []session{{begin: begin, complete: true}}
	}
	for _, c := range candidates {
		if c.run(ctx, s.cfg.DB, func(context.Context, *sql.Conn) error { return nil }) == nil {
			return c
		}
	}
	return plain
}

// inTx runs f in a transaction on a separate connection, bypassing the queue in
// which the sagas' writes are combined. It retries after a lock timeout or a
// deadlock, until ctx ends.
func (s *SQL) inTx(ctx context.Context, f func(context.Context, *sql.Conn) error) error {
	for {
		err := s.session.run(ctx, s.cfg.DB, f)
		retryable := sqlerr.LockTimeout(err) || isDeadlockVictim(err)
		if !retryable || ctx.Err() != nil {
			return err
		}
	}
}

// isDeadlockVictim reports whether the database has rolled a transaction back in favour of a concurrent one.
func isDeadlockVictim(err error) bool { return sqlerr.Deadlock(err) && !errors.Is(err, ErrUnanswered) }

// run takes a connection from the pool, and runs f in a transaction on it. It does not retry.
func (s session) run(ctx context.Context, db *sql.DB, f func(context.Context, *sql.Conn) error) error {
	c, err := s.connect(ctx, db)
	if err != nil {
		return err
	}
	defer func() { _ = c.Close() }()
	ctx = sqlctx.Bookkeeping(ctx)
	exec := func(statement string) error {
		_, err := c.ExecContext(ctx, statement)
		return err
	}
	err = s.transact(exec, func() error { return f(ctx, c) })
	hasChangedSettings := s.setup != ""
	if err != nil || hasChangedSettings {
		discard(c)
	}
	return err
}

// connect takes a connection from the pool, and runs the session's setup statement on it.
func (s session) connect(ctx context.Context, db *sql.DB) (*sql.Conn, error) {
	c, err := db.Conn(ctx)
	if err != nil {
		return nil, err
	}
	if s.setup == "" {
		return c, nil
	}
	if _, err := c.ExecContext(sqlctx.Bookkeeping(ctx), s.setup); err != nil {
		discard(c)
		return nil, err
	}
	return c, nil
}

// errNotBegun marks a failure that occurred before any change was sent, for example in a transaction's BEGIN.
var errNotBegun = errors.New("begin a transaction")

// errNotRolledBack marks a failure of ROLLBACK, after which the transaction may still be open.
var errNotRolledBack = errors.New("roll back")

// transact runs f in a transaction. exec must send a statement on the connection that f uses. If the outcome of the
// commit is unknown, the error wraps ErrUnanswered. After an error the connection may still be inside the transaction,
// so the caller should discard it.
func (s session) transact(exec func(statement string) error, f func() error) error {
	if err := exec(s.begin); err != nil {
		return fmt.Errorf("%w: %w", errNotBegun, err)
	}
	if err := f(); err != nil {
		if rollbackErr := exec("ROLLBACK"); rollbackErr != nil {
			return errors.Join(err, fmt.Errorf("%w: %w", errNotRolledBack, rollbackErr))
		}
		return err
	}
	const serializationFailure = "40001" // With this SQLSTATE, PostgreSQL has certainly rolled the transaction back.
	err := exec("COMMIT")
	if err != nil && sqlerr.SQLState(err) != serializationFailure {
		return fmt.Errorf("%w: %w", ErrUnanswered, err)
	}
	return err
}

// discard closes a connection that must not return to the pool.
func discard(c *sql.Conn) {
	_ = c.Raw(func(any) error { return driver.ErrBadConn })
}

// contextMutex is a mutex whose waiters give up when their context ends. That makes it safe to hold during a database query.
type contextMutex chan struct{}

func newContextMutex() contextMutex { return make(contextMutex, 1) }

func (l contextMutex) acquire(ctx context.Context) error {
	select {
	case l <- struct{}{}:
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

func (l contextMutex) release() { <-l }
