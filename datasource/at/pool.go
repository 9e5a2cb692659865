package at

import (
	"context"
	"database/sql/driver"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/qiao-tx/qiao/datasource/internal/pipeline"
	"github.com/qiao-tx/qiao/internal/connwait"
	"github.com/qiao-tx/qiao/internal/lru"
)

// physicalConn is a real connection to the database, with its cache of prepared
// statements. Under Config.MaxConns, several database/sql connections (innerConn,
// the entries of the application's sql.DB pool) take turns using it.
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
	// rationer is set if the server limits prepared statements.
	rationer pipeline.Rationer
	// argumentTypes describes the types of a statement's arguments. The description is part of the cache key on servers
	// where arguments affect later executions.
	argumentTypes pipeline.ArgumentTypes
	// opener is the database/sql connection that opened this physical connection. Both are closed together, so that the
	// connection lifetimes set on the sql.DB still apply.
	opener *innerConn
	// owner is the database/sql connection that has changed the session's state, or nil. No other connection may use
	// the session.
	owner *innerConn

	// replicaCheckedAt is when the executor last checked whether this connection
	// leads to a read-only replica.
	replicaCheckedAt time.Time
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
	return p.conn.Close()
}

func (p *physicalConn) reset(ctx context.Context) error {
	if r, ok := p.conn.(driver.SessionResetter); ok {
		return r.ResetSession(ctx)
	}
	return nil
}

// connPool enforces Config.MaxConns. It has one slot for each allowed connection. A caller that gets a slot also gets
// an idle physical connection if one is available, and otherwise opens a connection itself.
type connPool struct {
	limit int

	mu    sync.Mutex
	inUse int
	idle  []*physicalConn
	// holderQueue and otherQueue are FIFO queues of callers that wait for a slot. holderQueue has the transactions that
	// hold global locks. It is served first, because other transactions may be waiting for those locks.
	holderQueue, otherQueue []chan *physicalConn
}

// get waits for a free slot, and returns the slot's connection. That may be nil, broken, or owned by another
// database/sql connection; the caller must then open a new one. The caller returns the slot with put.
//
// holdsRows is true if the global transaction xid holds global locks.
func (p *connPool) get(ctx context.Context, xid string, holdsRows bool) (*physicalConn, error) {
	p.mu.Lock()
	if p.inUse < p.limit {
		defer p.mu.Unlock()
		found := p.takeIdle(func(c *physicalConn) bool { return c.owner == nil })
		// Take a session that another connection owns only if there is no room to open a new one.
		if found == nil && p.inUse+len(p.idle) == p.limit {
			found = p.takeIdle(func(*physicalConn) bool { return true })
		}
		if found == nil {
			p.inUse++ // takeIdle has counted the slot in the other cases.
		}
		return found, nil
	}

	// All slots are in use, so wait for put to hand one over.
	handoff := make(chan *physicalConn, 1)
	queue := &p.otherQueue
	if holdsRows {
		queue = &p.holderQueue
	}
	*queue = append(*queue, handoff)
	p.mu.Unlock()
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
	return nil, fmt.Errorf("wait for one of the %d connections that MaxConns allows: %w", p.limit, ctx.Err())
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
		// Do not hold the mutex during I/O.
		p.mu.Unlock()
		_ = c.close()
		c = nil
		p.mu.Lock()
	}
	for _, queue := range []*[]chan *physicalConn{&p.holderQueue, &p.otherQueue} {
		if len(*queue) > 0 {
			(*queue)[0] <- c
			*queue = (*queue)[1:]
			return
		}
	}
	p.inUse--
	if c != nil {
		p.idle = append(p.idle, c)
	}
}

// retired reports whether p must be closed, because database/sql has closed its opener or its owner.
func (p *physicalConn) retired() bool {
	if p.opener.closed.Load() {
		return true
	}
	return p.owner != nil && p.owner.closed.Load()
}

// closeRetired closes the idle connections that are retired. Retired connections that are in use are closed later, by
// put.
func (p *connPool) closeRetired() {
	for {
		c := p.take((*physicalConn).retired)
		if c == nil {
			return
		}
		p.put(c) // put closes a retired connection.
	}
}
