package at

import (
	"context"
	"database/sql/driver"
	"errors"
	"sync/atomic"

	"github.com/qiao-tx/qiao/datasource/internal/exec"
	"github.com/qiao-tx/qiao/datasource/internal/pipeline"
	"github.com/qiao-tx/qiao/datasource/wrap"
)

// checkout holds the state of a database/sql connection's use of a physical connection.
//
// A database/sql connection (innerConn) is an entry in the application's sql.DB
// pool. A physical connection is a real session with the database. Without
// Config.MaxConns, a database/sql connection normally keeps one physical connection
// for life.
//
// Under MaxConns, the physical connections belong to a second pool, connPool, which
// has one slot for each allowed connection. A database/sql connection borrows
// (checks out) a physical connection on first use, and gives it back on returning to
// the application's pool. It can also give it back while it waits for global locks;
// see Park. Otherwise the waiters could occupy all slots, and the transaction that
// holds the locks could not finish.
type checkout struct {
	res *Resource
	// statementCount counts the statements since the connection left the application's pool. From the second statement on,
	// the session cannot be replaced, because a statement may depend on an earlier one, as with LAST_INSERT_ID.
	statementCount int
	// stateful is true if the application may have changed the session beyond the end of a transaction, for example
	// with SET. Only MaxConns needs this field.
	stateful bool
	// preparedStmts is the set of the application's statements that are prepared on the physical connection.
	preparedStmts map[*stmt]struct{}
	closed        atomic.Bool
}

var _ exec.Pooled = (*innerConn)(nil)

// noConn is a placeholder for the physical connection between checkouts. Any attempt to use it fails with errNoConn.
type noConn struct{}

var errNoConn = errors.New("the connection was given up during a wait for global locks")

func (noConn) Prepare(string) (driver.Stmt, error) { return nil, errNoConn }
func (noConn) Begin() (driver.Tx, error)           { return nil, errNoConn }
func (noConn) Close() error                        { return nil }

// attached reports whether c has a physical connection at the moment.
func (c *innerConn) attached() bool { return c.opener != nil }

// dial opens a new physical connection. If the server is full, idle side connections
// are closed to make room. Those are the connections that AT keeps for its own
// queries.
func (c *innerConn) dial(ctx context.Context) (*physicalConn, error) {
	raw, err := c.res.source.Side.YieldTo(ctx, c.res.budget.Displacing(c.res.connector))
	if err != nil {
		return nil, err
	}
	p := &physicalConn{conn: raw, pgx: underlyingPgxConn(raw), opener: c}
	if rationer, ok := raw.(pipeline.Rationer); ok {
		// The server limits prepared statements, so apply its quota to p's statement cache.
		p.rationer = rationer
		rationer.Ration(p)
	}
	if p.pgx != nil {
		config := p.pgx.Config()
		p.tracesQueriesOnly = tracesQueriesOnly(config.Tracer)
		p.readsText = pipeline.ReadsText(config)
	}
	return p, nil
}

// attach checks out a physical connection, unless c already has one, and makes it ready for a statement.
func (c *innerConn) attach(ctx context.Context) error {
	c.bufferTail()
	return c.Unpark(ctx, wrap.XID(ctx))
}

// Unpark implements exec.Pooled. Unless c has a physical connection, it waits for a slot in the pool, and then reuses
// the slot's connection or opens a new one. A stateful c needs its former session back instead.
func (c *innerConn) Unpark(ctx context.Context, xid string) error {
	if c.attached() {
		return nil
	}
	if c.stateful {
		return c.reclaim(ctx)
	}
	p, err := c.res.conns.get(ctx, xid, c.res.source.Watch.IsHolder(xid))
	if err != nil {
		return err
	}
	// Do not reuse the session if its state belongs to another connection, or if it fails to reset.
	if p != nil && (p.owner != nil || p.reset(ctx) != nil) {
		_ = p.close()
		p = nil
	}
	if p == nil {
		p, err = c.dial(ctx)
		if err != nil {
			c.res.conns.put(nil) // Give the slot back, without a connection.
			return err
		}
	}
	c.physicalConn = p
	return nil
}

// reclaim checks out the session whose state c has changed. If the pool has closed that session to free its slot,
// reclaim returns driver.ErrBadConn, so that database/sql drops c too.
func (c *innerConn) reclaim(ctx context.Context) error {
	p := c.res.conns.take(func(p *physicalConn) bool { return p.owner == c })
	if p == nil {
		return driver.ErrBadConn
	}
	c.physicalConn = p
	return p.reset(ctx)
}

// detach returns the physical connection to the pool, and reports whether it did. Without MaxConns it does nothing.
func (c *innerConn) detach() bool {
	if c.res.conns == nil || !c.attached() {
		return false
	}
	if c.stateful {
		c.owner = c
	}
	c.res.conns.put(c.swapPhysical(&physicalConn{conn: noConn{}}))
	return true
}

// swapPhysical replaces the physical connection with next, and returns the old connection. The application's prepared
// statements move into the old connection's cache, where its next user can reuse them.
func (c *innerConn) swapPhysical(next *physicalConn) (old *physicalConn) {
	for s := range c.preparedStmts {
		c.releaseStmt(s.cacheKey(), s.inner, nil)
		s.inner = nil
	}
	clear(c.preparedStmts)
	old = c.physicalConn
	c.physicalConn = next
	return old
}

// Replaceable implements exec.Pooled. The session can be replaced during the first statement of a checkout, unless the
// application has changed its state.
func (c *innerConn) Replaceable() bool { return c.statementCount == 1 && !c.stateful }

// Park implements exec.Pooled. It returns a replaceable connection to the pool, so that other transactions can use it
// while this one waits for global locks.
func (c *innerConn) Park() bool { return c.Replaceable() && c.detach() }

// Discard implements exec.Pooled. It closes the physical connection and opens a replacement at once, because the
// application may hold c as a sql.Conn and keep using it.
func (c *innerConn) Discard(ctx context.Context) bool {
	p, err := c.dial(ctx)
	if err != nil {
		return false
	}
	_ = c.swapPhysical(p).close()
	return true
}

// replaceDeadConn replaces a connection that was already dead when it left the pool. It reports whether the caller should repeat
// the call that failed with err. earlierStatements counts the statements before that
// call in this checkout. It must be 0, because an earlier statement shows that the
// connection was alive.
//
// database/sql does this itself for BeginTx and for autocommit statements. But AT defers BEGIN until the first
// statement, and database/sql does not retry a statement inside of a transaction.
func (c *conn) replaceDeadConn(ctx context.Context, err error, earlierStatements int) bool {
	if earlierStatements != 0 || !errors.Is(err, driver.ErrBadConn) {
		return false
	}
	return c.exec.BeginAgain(func() bool { return c.inner.Discard(ctx) })
}

// Close closes the database/sql connection. If c still has a physical connection, that is closed rather than returned
// to the pool, because it may be broken or inside of a transaction.
func (c *innerConn) Close() error {
	if c.closed.Swap(true) {
		return nil
	}
	c.res.source.Watch.Open.Add(-1)
	err := c.close()
	if pool := c.res.conns; pool != nil {
		if c.attached() {
			pool.put(nil) // Give the slot back, without a connection.
		}
		pool.closeRetired()
	}
	return err
}
