package at

import (
	"context"
	"database/sql/driver"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/qiao-tx/qiao/datasource/internal/exec"
	"github.com/qiao-tx/qiao/datasource/internal/pipeline"
	"github.com/qiao-tx/qiao/datasource/internal/poolwatch"
	"github.com/qiao-tx/qiao/internal/connwait"
	"github.com/qiao-tx/qiao/internal/lru"
)

const (
	// orphanWait is how long a physical connection waits for a new database/sql connection to take it over.
	orphanWait = 3 * time.Second
	// maxOrphanAge is the age from which a physical connection is no longer taken over. Each takeover restarts the time of
	// SetConnMaxLifetime, which a driver cannot read.
	maxOrphanAge = time.Minute
)

// physicalConn is a real connection to the database, with its caches. Several database/sql connections (innerConn, the
// entries of the application's sql.DB pool) can take turns using it.
type physicalConn struct {
	// epoch counts the calls of ForgetPrepared. A statement from an earlier epoch was prepared under different session
	// settings.
	epoch int
	// modeEpoch is the epoch that began with the latest change of MySQL's sql_mode.
	modeEpoch int
	conn      driver.Conn
	// pgx is the underlying pgx connection, or nil for other drivers.
	pgx *pgx.Conn
	// tracesQueriesOnly is true if the pgx connection has a tracer that would miss the statements of a batch.
	tracesQueriesOnly bool
	// readsText is true if pgx fetches results in text format, except for prepared statements.
	readsText bool
	// prepared caches prepared statements. It saves a round trip with drivers that must prepare every statement that
	// has arguments.
	prepared lru.Cache[driver.Stmt]
	// appStmts holds the prepared statements of user.
	appStmts map[*stmt]appStmt
	// cache holds the executor's knowledge of the session between checkouts.
	cache exec.SessionCache
	// rationer is set if the server limits prepared statements.
	rationer pipeline.Rationer
	// argumentTypes describes the types of a statement's arguments. The description is part of the cache key on servers
	// where arguments affect later executions.
	argumentTypes pipeline.ArgumentTypes
	// opener is the database/sql connection that has opened this physical connection, or has taken it over. Both are
	// closed together, so that the connection lifetimes set on the sql.DB still apply.
	opener   *innerConn
	openedAt time.Time
	// user is the database/sql connection of the latest checkout.
	user *innerConn
	// owner is the database/sql connection that has changed the session's state, or nil. No other connection may use
	// the session.
	owner *innerConn

	// replicaCheckedAt is when the executor last checked whether this connection
	// leads to a read-only replica.
	replicaCheckedAt time.Time
}

// appStmt is the driver's form of a prepared statement of the application.
type appStmt struct {
	driver.Stmt
	cacheKey string
	// epoch is the value of physicalConn.epoch when the statement was prepared.
	epoch int
}

func (p *physicalConn) ReplicaCheckedAt() *time.Time { return &p.replicaCheckedAt }

// ForgetPrepared drops the cached statements, because a changed session setting may
// have altered their meaning.
func (p *physicalConn) ForgetPrepared() {
	p.CloseStatements()
	p.epoch++
}

// HasStatements and CloseStatements implement pipeline.StatementCache.
func (p *physicalConn) HasStatements() bool { return len(p.prepared) > 0 }

func (p *physicalConn) CloseStatements() {
	for _, e := range p.prepared {
		_ = e.Value.Close()
	}
	p.prepared = nil
}

func (p *physicalConn) close() error {
	p.ForgetPrepared()
	for _, s := range p.appStmts {
		_ = s.Close()
	}
	p.appStmts = nil
	return p.conn.Close()
}

func (p *physicalConn) reset(ctx context.Context) error {
	if r, ok := p.conn.(driver.SessionResetter); ok {
		return r.ResetSession(ctx)
	}
	return nil
}

// orphaned reports whether database/sql has closed p's opener, and p may be taken over.
func (p *physicalConn) orphaned() bool { return p.owner == nil && p.opener.passesOn.Load() }

// retired reports whether p must be closed, because database/sql has closed its owner or its opener.
func (p *physicalConn) retired() bool {
	switch {
	case p.owner != nil:
		return p.owner.closed.Load()
	case p.orphaned():
		return p.opener.res.closed.Load() || time.Since(p.opener.closedAt) >= orphanWait || time.Since(p.openedAt) >= maxOrphanAge
	}
	return p.opener.closed.Load() && !p.orphaned() // The opener may have been closed since the first check.
}

// connPool holds the physical connections. It has one slot for each allowed connection. A caller that gets a slot also gets
// an idle physical connection if one is available, and otherwise opens a connection itself.
//
// database/sql may hold its own mutex while it closes a connection, so mu is never held during a call of database/sql.
type connPool struct {
	watch *poolwatch.Watch

	mu sync.Mutex
	// limit is the number of slots that the latest caller has passed, or 0 for no limit.
	limit int
	inUse int
	idle  []*physicalConn
	// holderQueue and otherQueue are FIFO queues of callers that wait for a slot. holderQueue has the transactions that
	// hold global locks. It is served first, because other transactions may be waiting for those locks.
	holderQueue, otherQueue []chan *physicalConn
	// sweeping is true while a timer is set to close orphaned connections.
	sweeping bool
}

// get waits for one of limit slots, and returns the slot's connection. That may be nil, broken, or owned by another
// database/sql connection; the caller must then open a new one. The caller returns the slot with put.
func (p *connPool) get(ctx context.Context, user *innerConn, xid string, limit int) (*physicalConn, error) {
	p.mu.Lock()
	p.setLimit(limit)
	if p.allows(p.inUse + 1) {
		defer p.mu.Unlock()
		return p.takeSlot(user), nil
	}

	// All slots are in use, so wait for put to hand one over.
	handoff := make(chan *physicalConn, 1)
	holdsRows := p.watch.IsHolder(xid)
	queue := &p.otherQueue
	if holdsRows {
		queue = &p.holderQueue
	}
	*queue = append(*queue, handoff)
	p.mu.Unlock()
	p.watch.Queue()
	defer p.watch.Dequeue()
	// Record the wait of a lock holder in package connwait, which helps to detect
	// deadlocks between global locks and the pool. Call Done first: the SDK's
	// contexts watch calls of Done, and such a call may clear the record of a wait.
	done := ctx.Done()
	if holdsRows {
		connwait.Start(xid)
		defer connwait.Stop(xid)
	}
	select {
	case c := <-handoff:
		return c, nil
	case <-done:
	}

	// ctx has ended. Leave the queue, and return the slot if put has handed one over in the meantime.
	p.mu.Lock()
	*queue = slices.DeleteFunc(*queue, func(c chan *physicalConn) bool { return c == handoff })
	p.mu.Unlock()
	if len(handoff) > 0 {
		p.put(<-handoff)
	}
	return nil, fmt.Errorf("wait for one of the pool's %d connections: %w", limit, ctx.Err())
}

// getUnused is like get for a new database/sql connection, but neither waits nor takes the session of another one. ok is false if
// it has taken no slot.
func (p *connPool) getUnused(limit int) (c *physicalConn, ok bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.setLimit(limit)
	if !p.allows(p.inUse + 1) {
		return nil, false
	}
	if c := p.takeIdle((*physicalConn).orphaned); c != nil {
		return c, true
	}
	if !p.allows(p.inUse + len(p.idle) + 1) {
		return nil, false
	}
	p.inUse++
	return nil, true
}

// allows reports whether n connections are within the limit. The caller must hold mu.
func (p *connPool) allows(n int) bool { return p.limit == 0 || n <= p.limit }

// setLimit changes the number of slots. The caller must hold mu.
func (p *connPool) setLimit(limit int) {
	p.limit = limit
	p.serveQueues()
}

// takeSlot claims a free slot with the best idle connection for user, or with none. The caller must hold mu.
func (p *connPool) takeSlot(user *innerConn) *physicalConn {
	if c := p.takeIdle(func(c *physicalConn) bool { return c.user == user && c.owner == nil }); c != nil {
		return c
	}
	// Take a session that another connection owns only if there is no room to open a new one.
	if c := p.takeIdle(func(c *physicalConn) bool { return c.owner == nil }); c != nil {
		return c
	}
	if !p.allows(p.inUse + len(p.idle) + 1) {
		return p.takeIdle(func(*physicalConn) bool { return true })
	}
	p.inUse++
	return nil
}

// take claims a matching idle connection and its slot, without waiting. It returns nil if there is none.
func (p *connPool) take(match func(*physicalConn) bool) *physicalConn {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.takeIdle(match)
}

// takeIdle is like take, but the caller must hold mu.
func (p *connPool) takeIdle(match func(*physicalConn) bool) *physicalConn {
	for i, c := range slices.Backward(p.idle) {
		if match(c) {
			p.idle = slices.Delete(p.idle, i, i+1)
			p.inUse++
			return c
		}
	}
	return nil
}

// put returns a slot to the pool, or hands it to the first waiter. c is the slot's connection, or nil if it has none.
func (p *connPool) put(c *physicalConn) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if c != nil && c.retired() {
		p.closeUnlocked(c)
	} else if c != nil {
		p.idle = append(p.idle, c)
		if c.orphaned() {
			p.scheduleSweep()
		}
	}
	p.inUse--
	for len(p.idle) > 0 && !p.allows(p.inUse+len(p.idle)) { // The program has lowered the limit.
		oldest := p.idle[0]
		p.idle = slices.Delete(p.idle, 0, 1)
		p.closeUnlocked(oldest)
	}
	p.serveQueues()
}

// closeUnlocked closes c. The caller must hold mu, which is released during the I/O.
func (p *connPool) closeUnlocked(c *physicalConn) {
	p.mu.Unlock()
	defer p.mu.Lock()
	_ = c.close()
}

// serveQueues hands free slots to the waiters. The caller must hold mu.
func (p *connPool) serveQueues() {
	for _, queue := range [...]*[]chan *physicalConn{&p.holderQueue, &p.otherQueue} {
		for len(*queue) > 0 && p.allows(p.inUse+1) {
			(*queue)[0] <- p.takeSlot(nil)
			*queue = (*queue)[1:]
		}
	}
}

// closeRetired closes the idle connections that are retired. Retired connections that are in use are closed later, by
// put.
func (p *connPool) closeRetired() {
	for {
		c := p.take((*physicalConn).retired)
		if c == nil {
			break
		}
		p.put(c) // put closes a retired connection.
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if slices.ContainsFunc(p.idle, (*physicalConn).orphaned) {
		p.scheduleSweep()
	}
}

// scheduleSweep makes sure that an orphaned connection is closed if it is not taken over. The caller must hold mu.
func (p *connPool) scheduleSweep() {
	if p.sweeping {
		return
	}
	p.sweeping = true
	time.AfterFunc(orphanWait/3, func() {
		p.mu.Lock()
		p.sweeping = false
		p.mu.Unlock()
		p.closeRetired()
	})
}
