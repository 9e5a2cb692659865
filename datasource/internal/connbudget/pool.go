package connbudget

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"fmt"
	"sync"
	"sync/atomic"

	"github.com/qiao-tx/qiao/datasource/wrap"
)

// Purpose selects the queue in which a pool waits for the budget. Pools that serve the application's statements have a
// separate queue, so that a backlog of phase-two work does not delay them.
type Purpose uint8

// The purposes of a pool.
const (
	Background Purpose = iota
	ForStatements
)

// Pool is a pool from wrap.OpenSidePool whose connections count against a budget.
// The budget is a limit on the internal connections that all data sources of this
// process keep to one database server.
type Pool struct {
	*sql.DB
	// holder represents this pool in the budget, which counts its connections and
	// may close the idle ones.
	holder     holder
	connecting atomic.Int32

	mu sync.Mutex
	// keepsNone is the value most recently passed to KeepNoIdle.
	keepsNone bool
}

// OpenPool returns a pool, which connects when it is first used. Closing it leaves the connector open.
func (a *Account) OpenPool(inner driver.Connector, purpose Purpose) *Pool {
	p := new(Pool)
	p.holder.account = a
	p.holder.count = p.countConnections
	p.holder.closeIdle = p.closeIdle
	queue := a.server.backgroundQueue
	if purpose == ForStatements {
		queue = a.server.statementQueue
	}
	p.DB = wrap.OpenSidePool(budgetedConnector{a.Displacing(inner), p, queue})
	return p
}

// budgetedConnector is a connector that waits for room in the budget before it connects.
type budgetedConnector struct {
	driver.Connector
	pool  *Pool
	queue chan struct{}
}

func (c budgetedConnector) Connect(ctx context.Context) (driver.Conn, error) {
	c.pool.connecting.Add(1)
	defer c.pool.connecting.Add(-1)
	h := &c.pool.holder
	if err := h.account.server.admit(ctx, h, c.queue); err != nil {
		return nil, fmt.Errorf("wait for one of the connections that the data sources of this server share: %w", err)
	}
	return c.Connector.Connect(ctx)
}

// Conn calls sql.DB.Conn, and marks the pool as recently used.
func (p *Pool) Conn(ctx context.Context) (*sql.Conn, error) {
	conn, err := p.DB.Conn(ctx)
	p.holder.touch()
	return conn, err
}

// Connecting reports whether a connection is being opened, or waits for room in the budget.
func (p *Pool) Connecting() bool { return p.connecting.Load() > 0 }

// KeepNoIdle(true) makes the pool close each connection when it is released. KeepNoIdle(false) lets it keep idle
// connections again.
func (p *Pool) KeepNoIdle(keepsNone bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.keepsNone = keepsNone
	p.setMaxIdle()
}

func (p *Pool) setMaxIdle() {
	if p.keepsNone {
		p.SetMaxIdleConns(0)
		return
	}
	p.SetMaxIdleConns(p.Stats().MaxOpenConnections)
}

// closeIdle closes the idle connections. sql.DB has no method for that, but it
// closes them when their limit is lowered. So the limit is set to 0, and then
// restored.
func (p *Pool) closeIdle() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.SetMaxIdleConns(0)
	p.setMaxIdle()
}

func (p *Pool) countConnections() (open, idle int) {
	stats := p.Stats()
	return stats.OpenConnections, stats.Idle
}

// ReadServerLimit reads the server's max_connections, if the budget is in force and does not know it yet. If the query
// fails, minLimit applies.
func (p *Pool) ReadServerLimit(ctx context.Context) {
	a := p.holder.account
	if !a.server.limitApplies() || a.server.maxConnections.Load() != 0 {
		return
	}
	var n int32
	if err := p.QueryRowContext(ctx, maxConnectionsQueries[a.key.dialect]).Scan(&n); err == nil {
		a.server.maxConnections.Store(n)
	}
}
