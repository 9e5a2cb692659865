// Package sidepool provides the "side connections" that AT opens in addition to the application's pool. AT uses them
// for phase two, and for reads that must not run in the application's transaction.
//
// Start reading at [Pool]. Callers that already hold a connection use [Pool.Try], which cannot block for long.
package sidepool

import (
	"context"
	"database/sql/driver"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/qiao-tx/qiao/datasource/internal/connbudget"
	"github.com/qiao-tx/qiao/datasource/internal/dialect"
	"github.com/qiao-tx/qiao/datasource/wrap"
	"github.com/qiao-tx/qiao/internal/sqlerr"
)

// rollbackTimeout is the timeout of a ROLLBACK, which must run even if the caller's context has ended.
const rollbackTimeout = 5 * time.Second

// Options configure a Pool.
type Options struct {
	// Synced makes reads wait until the node has applied the commits of the other nodes of a database cluster.
	Synced bool
	// BusyWait is the maximum wait for a lock on the whole database, as in SQLite.
	BusyWait time.Duration
	// Poll is the first delay between attempts to get that lock.
	Poll time.Duration
	// Displaces, if set, is a pool of lower priority. It gives up its connections when the server refuses a connection
	// for this pool because of its connection limit.
	Displaces *Pool
	// AsApplication skips AT's session setup, so that sessions have the application's settings and can run its
	// queries. Their transactions read from a snapshot.
	AsApplication bool
	// Budget is the data source's share of the database server's connections. Nil
	// means no limit.
	Budget *connbudget.Account
	// Purpose says whether statements of the application wait for this pool.
	Purpose connbudget.Purpose
}

// Pool is a small connection pool that uses the application's driver. Closing it leaves the driver's connector open.
type Pool struct {
	*connbudget.Pool
	dialect dialect.Dialect
	options Options
	// afterClose arranges for a function to run when the pool is closed. It is context.AfterFunc on the context that
	// signalClose cancels.
	afterClose  func(func()) (stop func() bool)
	signalClose context.CancelFunc

	// failedWaitTime is the total time.Duration that callers of Try have waited without getting a connection, since the last
	// success or suspension.
	failedWaitTime atomic.Int64
	mu             sync.Mutex
	// resumeAt is when the current suspension ends. It is zero if the pool is not suspended.
	resumeAt time.Time
}

// New returns a pool, which connects when it is first used.
func New(inner driver.Connector, d dialect.Dialect, options Options) *Pool {
	// A connector may offer a variant that is tuned for AT's own statements, such as
	// those of a rollback.
	if c, ok := inner.(interface{ ForOwnStatements() driver.Connector }); ok {
		inner = c.ForOwnStatements()
	}
	if options.Budget == nil {
		options.Budget = connbudget.Alone()
	}
	p := &Pool{dialect: d, options: options}
	lifetime, cancel := context.WithCancel(context.Background())
	p.signalClose = cancel
	p.afterClose = func(f func()) func() bool { return context.AfterFunc(lifetime, f) }
	p.Pool = options.Budget.OpenPool(connector{inner, p}, options.Purpose)
	return p
}

// Budget returns the data source's share of the server's connections.
func (p *Pool) Budget() *connbudget.Account { return p.options.Budget }

// Close closes the connections, and ends the requests that Try has abandoned.
func (p *Pool) Close() error {
	p.signalClose()
	return p.DB.Close()
}

// connector wraps the driver's connector, and applies AT's session setup to each new connection.
type connector struct {
	driver.Connector
	pool *Pool
}

// setupSQL returns the SQL that initializes a new connection, or "" if none is needed.
func (c connector) setupSQL() string {
	if c.pool.options.AsApplication {
		return c.pool.dialect.Capabilities().SyncSetup
	}
	return c.pool.dialect.SessionSetup(c.pool.options.Synced)
}

func (c connector) Connect(ctx context.Context) (conn driver.Conn, err error) {
	if other := c.pool.options.Displaces; other != nil {
		conn, err = other.YieldTo(ctx, c.Connector)
	} else {
		conn, err = c.Connector.Connect(ctx)
	}
	if err != nil {
		return conn, err
	}
	if err := SetUp(ctx, conn, c.setupSQL()); err != nil {
		return nil, errors.Join(fmt.Errorf("prepare a connection for phase two: %w", err), conn.Close())
	}
	return conn, nil
}

// SetUp runs a statement on a new connection, unless it is "". It prepares the statement if the driver cannot run it directly.
func SetUp(ctx context.Context, conn driver.Conn, statement string) error {
	if statement == "" {
		return nil
	}
	_, err := wrap.ExecText(ctx, conn, statement, nil)
	if !errors.Is(err, driver.ErrSkip) {
		return err
	}
	stmt, err := wrap.Prepare(ctx, conn, statement)
	if err != nil {
		return err
	}
	_, err = wrap.ExecStmt(ctx, stmt, nil)
	return wrap.Also(err, stmt.Close())
}

// Do runs work on one connection of the pool. If work fails because the server is read-only, Do discards the
// connection, so that after a failover the next connection reaches the new primary.
func (p *Pool) Do(ctx context.Context, work func(*Session) error) error {
	conn, err := p.Conn(ctx)
	if err != nil {
		return fmt.Errorf("connect to the database: %w", err)
	}
	s := &Session{conn: conn}
	defer s.release()
	err = work(s)
	if sqlerr.ReadOnly(err) {
		s.Discard()
	}
	return err
}

// InTransaction runs work in a transaction, and commits if it succeeds.
func (p *Pool) InTransaction(ctx context.Context, work func(dialect.Session) error) error {
	return p.Do(ctx, func(s *Session) error {
		begin := []string{p.dialect.Begin()}
		if p.options.AsApplication {
			begin = p.dialect.BeginSnapshot()
		}
		for _, statement := range begin {
			if err := p.ExecWhenFree(ctx, s, statement); err != nil {
				return err
			}
		}
		s.aborts, _ = p.dialect.(dialect.AbortDetector)
		err := work(s)
		if s.committed { // work has sent COMMIT itself, through Session.Commit.
			return err
		}
		if err != nil {
			s.Rollback(ctx)
			return err
		}
		if err := p.ExecWhenFree(ctx, s, "COMMIT"); err != nil {
			s.Rollback(ctx)
			return err
		}
		return nil
	})
}

// ExecWhenFree runs one statement, and retries it like RetryBusy. s may be any session of the database, even one from
// another pool.
func (p *Pool) ExecWhenFree(ctx context.Context, s dialect.Session, statement string) error {
	return p.RetryBusy(ctx, func() error {
		_, err := s.Exec(ctx, statement)
		return err
	})
}

// RetryBusy runs work, and retries it for up to Options.BusyWait while another connection has locked the whole
// database.
func (p *Pool) RetryBusy(ctx context.Context, work func() error) error {
	poller := Poller{
		For:      "the " + p.dialect.ID().String() + " file, which another connection writes",
		Wait:     p.options.BusyWait,
		Interval: p.options.Poll,
		Retry:    func(err error) bool { return p.dialect.Classify(err).Is(dialect.Busy) },
	}
	return poller.Do(ctx, func(time.Duration) error { return work() })
}
