package sagalog

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"errors"
	"fmt"
	"time"

	"github.com/qiao-tx/qiao/internal/sqlctx"
	"github.com/qiao-tx/qiao/internal/sqlerr"
)

// A process can freeze inside a transaction, and keep its locks. So the database ends a transaction of ours that stays
// idle, and ours wait only briefly for a lock before they let go of their own.
const (
	lockTimeout    = time.Second
	minIdleTimeout = 5 * time.Second
)

// idleTimeout is longer than the time between two heartbeats, since MySQL also applies it outside of transactions.
func (s *SQL) idleTimeout() time.Duration {
	const longest = 24 * time.Hour // every database accepts it
	return min(max(s.cfg.Lease/2, minIdleTimeout), longest)
}

// session has the statements that begin a transaction that will write.
type session struct {
	// setup limits the waits of a connection, which must then stay out of the application's pool. It may be empty.
	setup string
	begin string
	// limited means that the database has accepted the time-outs.
	limited bool
}

// chooseSession returns the session with time-outs, or the plain one if a proxy or a compatible database refuses those.
func (s *SQL) chooseSession(ctx context.Context) session {
	var plain session
	limited := session{limited: true}
	switch s.dialect {
	case sqlite:
		return session{begin: "BEGIN IMMEDIATE"}
	case mysql:
		plain.begin = "START TRANSACTION"
		limited.begin = plain.begin
		limited.setup = fmt.Sprintf("SET SESSION wait_timeout = %d, innodb_lock_wait_timeout = %d", s.idleTimeout()/time.Second, lockTimeout/time.Second)
	case postgresql: // LOCAL, because a pooler gives the session to other clients
		plain.begin = "BEGIN"
		limited.begin = fmt.Sprintf("BEGIN; SET LOCAL idle_in_transaction_session_timeout = %d; SET LOCAL lock_timeout = %d",
			s.idleTimeout().Milliseconds(), lockTimeout.Milliseconds())
	}
	if limited.run(ctx, s.cfg.DB, func(context.Context, *sql.Conn) error { return nil }) != nil {
		return plain
	}
	return limited
}

// inTx runs f in a transaction on a connection of its own. It starts again after a lock time-out or a deadlock.
func (s *SQL) inTx(ctx context.Context, f func(context.Context, *sql.Conn) error) error {
	for {
		err := s.session.run(ctx, s.cfg.DB, f)
		if !sqlerr.LockTimeout(err) && !lostRace(err) || ctx.Err() != nil {
			return err
		}
	}
}

// lostRace reports whether the database has rolled a transaction back in favour of a concurrent one.
func lostRace(err error) bool { return sqlerr.Deadlock(err) && !errors.Is(err, ErrUnanswered) }

// run runs f in a transaction on a connection of its own.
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
	if err != nil || s.setup != "" {
		discard(c)
	}
	return err
}

func (s session) connect(ctx context.Context, db *sql.DB) (*sql.Conn, error) {
	c, err := db.Conn(ctx)
	if err != nil || s.setup == "" {
		return c, err
	}
	if _, err := c.ExecContext(sqlctx.Bookkeeping(ctx), s.setup); err != nil {
		discard(c)
		return nil, err
	}
	return c, nil
}

// errNotBegun marks a failure before any change was sent, such as that of a transaction's first statement.
var errNotBegun = errors.New("begin a transaction")

// errNotRolledBack marks a transaction that may still be open after its failure.
var errNotRolledBack = errors.New("roll back")

// transact runs f in a transaction. exec sends a statement on f's connection. After an error that connection may still be
// inside the transaction, so the caller discards it.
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
	const serializationFailure = "40001" // PostgreSQL has then rolled the transaction back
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

// forUpdate is what makes a SELECT wait for others that write the row.
func (s *SQL) forUpdate() string {
	if s.dialect == sqlite { // has one writer only
		return ""
	}
	return " FOR UPDATE"
}

// forShare makes a SELECT hold up the writers of a row, but not other readers that lock it this way.
func (s *SQL) forShare() string {
	return [...]string{mysql: " LOCK IN SHARE MODE", postgresql: " FOR SHARE", sqlite: ""}[s.dialect]
}

// lock is a mutex that may be held during a query, because a context ends the wait for it.
type lock chan struct{}

func newLock() lock { return make(lock, 1) }

func (l lock) acquire(ctx context.Context) error {
	select {
	case l <- struct{}{}:
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

func (l lock) release() { <-l }
