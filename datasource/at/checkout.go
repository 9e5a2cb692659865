package at

import (
	"context"
	"database/sql/driver"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/qiao-tx/qiao/datasource/internal/exec"
	"github.com/qiao-tx/qiao/datasource/internal/pipeline"
	"github.com/qiao-tx/qiao/datasource/internal/poolwatch"
	"github.com/qiao-tx/qiao/datasource/internal/sidepool"
	"github.com/qiao-tx/qiao/datasource/wrap"
)

// checkout holds the state of a database/sql connection's use of a physical connection.
//
// A database/sql connection (innerConn) is an entry in the application's sql.DB pool. A physical connection is a real session
// with the database, and belongs to a second pool, connPool. That pool enforces both Config.MaxConns and SetMaxOpenConns.
//
// A database/sql connection borrows (checks out) a physical connection, and gives it back on returning to the application's
// pool. It normally gets the same one each time. In a limited pool, it also gives it back while it waits for global locks; see
// Park. Otherwise the waiters could occupy all slots, and the transaction that holds the locks could not finish.
type checkout struct {
	res      *Resource
	executor *exec.Conn
	// placeholder stands in for the physical connection between checkouts.
	placeholder physicalConn
	// statementCount counts the statements since the connection left the application's pool. From the second statement on,
	// the session cannot be replaced, because a statement may depend on an earlier one, as with LAST_INSERT_ID.
	statementCount int
	// stateful is true if the application may have changed the session beyond the end of a transaction, for example
	// with SET.
	stateful bool
	// localXID is the global transaction of the open local transaction, if that has begun in one. admitted is true while the
	// local transaction counts for poolwatch.BeginLocal.
	localXID string
	admitted bool
	// retiring is true if AT has asked database/sql to close this connection, although its session is sound.
	retiring bool

	// closed is set by Close. passesOn is set before it, if another connection may take over the physical connections that this
	// one has opened. closedAt is set before both.
	closedAt         time.Time
	closed, passesOn atomic.Bool
}

var _ exec.Pooled = (*innerConn)(nil)

// noConn is a placeholder for the physical connection between checkouts. Any attempt to use it fails with errNoConn.
type noConn struct{}

var errNoConn = errors.New("the connection was given up during a wait for global locks")

func (noConn) Prepare(string) (driver.Stmt, error) { return nil, errNoConn }
func (noConn) Begin() (driver.Tx, error)           { return nil, errNoConn }
func (noConn) Close() error                        { return nil }

// attached reports whether c has a physical connection at the moment.
func (c *innerConn) attached() bool { return c.physicalConn != &c.placeholder }

// dial opens a new physical connection. If the server is full, idle side connections
// are closed to make room. Those are the connections that AT keeps for its own
// queries.
func (c *innerConn) dial(ctx context.Context) (*physicalConn, error) {
	raw, err := c.res.source.Side.YieldTo(ctx, c.res.budget.Displacing(c.res.connector))
	if err != nil {
		return nil, err
	}
	if err := sidepool.SetUp(ctx, raw, c.res.source.Dialect.Capabilities().SyncSetup); err != nil {
		return nil, errors.Join(fmt.Errorf("make a connection wait for the cluster's other nodes: %w", err), raw.Close())
	}
	p := &physicalConn{conn: raw, pgx: underlyingPgxConn(raw), opener: c, openedAt: time.Now()}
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
// the slot's connection or opens a new one.
func (c *innerConn) Unpark(ctx context.Context, xid string) error {
	if err := c.admit(ctx); err != nil {
		return err
	}
	if c.attached() {
		return nil
	}
	if c.stateful {
		return driver.ErrBadConn // Discard has failed to replace the session.
	}
	p, err := c.res.conns.get(ctx, c, xid, c.res.connLimit())
	if err != nil {
		return err
	}
	return c.fillSlot(ctx, p)
}

// admit waits until the open local transaction may have a connection, which it may keep during waits for rows.
func (c *innerConn) admit(ctx context.Context) error {
	if c.localXID == "" || c.admitted {
		return nil
	}
	limit := c.res.connLimit()
	if !poolwatch.Gated(c.localXID, limit) {
		c.localXID = ""
		return nil
	}
	err := c.res.source.Watch.BeginLocal(ctx, c.localXID, limit, func() bool {
		if c.statementCount == 0 && !c.stateful {
			c.detach()
		}
		return !c.attached()
	})
	c.admitted = err == nil
	return err
}

// dismiss gives back the place that admit has obtained, if any.
func (c *innerConn) dismiss() {
	if c.admitted {
		c.admitted = false
		c.res.source.Watch.EndLocal()
	}
}

// endLocal must be called when a local transaction has ended, or has failed to begin.
func (c *innerConn) endLocal() {
	c.localXID = ""
	c.dismiss()
}

// fillSlot makes p, the connection of a slot that c has obtained, the physical connection of c. If p is nil or unfit, it opens a
// new connection. After an error, the slot has been given back.
func (c *innerConn) fillSlot(ctx context.Context, p *physicalConn) (err error) {
	// Do not reuse the session if its state belongs to another connection, or if it fails to reset.
	if p != nil && (p.owner != nil || p.reset(ctx) != nil) {
		_ = p.close()
		p = nil
	}
	if p == nil {
		p, err = c.dial(ctx)
		if err != nil {
			c.res.conns.put(nil)
			return err
		}
	}
	c.use(p)
	return nil
}

// use makes p the physical connection of c. The prepared statements of p's previous user move into its cache, where c can reuse
// them.
func (c *innerConn) use(p *physicalConn) {
	c.physicalConn = p
	c.swapCache()
	if p.orphaned() {
		p.opener = c
	}
	if p.user == c {
		return
	}
	p.user = c
	for _, s := range p.appStmts {
		if twin, cached := p.prepared.Take(s.cacheKey); cached {
			_ = twin.Close()
		}
		if s.epoch == p.epoch {
			c.releaseStmt(s.cacheKey, s.Stmt, nil)
		} else {
			_ = s.Close()
		}
	}
	clear(p.appStmts)
}

// swapCache moves the knowledge of the session between the executor and the physical connection. A stateful c keeps it, because
// nobody else gets that session.
func (c *innerConn) swapCache() {
	if !c.stateful {
		c.executor.Swap(&c.cache)
	}
}

// reclaim checks out the physical connection that c has used last, and reports whether that was idle.
func (c *innerConn) reclaim() bool {
	p := c.res.conns.take(func(p *physicalConn) bool { return p.user == c && (p.owner == c) == c.stateful })
	if p != nil {
		c.use(p)
	}
	return p != nil
}

// unuse ends c's use of its physical connection, and returns that connection. c still has the slot.
func (c *innerConn) unuse() *physicalConn {
	p := c.physicalConn
	c.swapCache()
	c.physicalConn = &c.placeholder
	return p
}

// detach returns the physical connection to the pool, if c has one.
func (c *innerConn) detach() {
	if !c.attached() {
		return
	}
	if c.stateful {
		c.owner = c
	}
	c.res.conns.put(c.unuse())
}

// Replaceable implements exec.Pooled. The session can be replaced during the first statement of a checkout, unless the
// application has changed its state.
func (c *innerConn) Replaceable() bool { return c.statementCount == 1 && !c.stateful }

// Park implements exec.Pooled. It returns a replaceable connection to a limited pool, so that other transactions can use it
// while this one waits for global locks.
func (c *innerConn) Park() bool {
	if !c.Replaceable() || !c.attached() || c.res.connLimit() == 0 {
		return false
	}
	c.detach()
	c.dismiss()
	return true
}

// Discard implements exec.Pooled. It closes the physical connection and opens a replacement at once, because the
// application may hold c as a sql.Conn and keep using it.
func (c *innerConn) Discard(ctx context.Context) bool {
	if !c.attached() {
		return false
	}
	_ = c.unuse().close() // Close it first, to stay within the pool's limit.
	return c.fillSlot(ctx, nil) == nil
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
//
// The physical connections that c has opened are closed too, unless AT is the reason why database/sql closes c. That is so if
// c is retiring, and while the pool's limit is raised.
func (c *innerConn) Close() (err error) {
	if c.closed.Load() {
		return nil
	}
	watch := c.res.source.Watch
	c.closedAt = time.Now()
	c.passesOn.Store(c.retiring || watch.Raised())
	c.closed.Store(true)
	watch.Open.Add(-1)
	c.endLocal()
	if c.attached() {
		err = c.unuse().close()
		c.res.conns.put(nil) // Give the slot back, without a connection.
	}
	c.res.conns.closeRetired()
	return err
}
