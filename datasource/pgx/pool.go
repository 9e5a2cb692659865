package qiaopgx

import (
	"context"
	"database/sql"
	"errors"
	"io"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/qiao-tx/qiao/datasource/internal/exec"
	"github.com/qiao-tx/qiao/datasource/wrap"
)

// Pool is a connection pool whose statements take part in global transactions. It has the methods of pgxpool.Pool, and
// is safe for concurrent use.
//
// A single statement, a batch, or the first statement of a transaction returns its connection to the pool while it
// waits for global locks.
type Pool struct {
	inner    *pgxpool.Pool
	source   *exec.Source
	resource io.Closer
	db       *sql.DB
	strict   writeChecker // checks writes for Config.Strict; nil under StrictOff
	// hasAcquireHook is set if a hook runs on each acquisition. The hook may set a different search path for each
	// caller.
	hasAcquireHook bool
	// queryTracer is the application's tracer if that cannot trace batches, and nil otherwise. It needs special
	// handling, or it would miss the statements that AT sends in batches.
	queryTracer pgx.QueryTracer
	// readsText is set if pgx is configured to read results in text format, except for the results of prepared
	// statements.
	readsText bool
}

// Close waits until all connections are released, and closes them. This process then stops serving phase-two requests
// for the database.
func (p *Pool) Close() {
	p.inner.Close()
	if err := errors.Join(p.db.Close(), p.resource.Close()); err != nil {
		p.source.Log.Warn("the pool did not close cleanly", "err", err)
	}
}

// DB returns the same data source as a *sql.DB, for code that needs database/sql, such as outbox.Open. It does not
// share the pool's connections, and is closed with the pool.
func (p *Pool) DB() *sql.DB { return p.db }

// Config returns a copy of the pool's config.
func (p *Pool) Config() *pgxpool.Config { return p.inner.Config() }

// Stat returns the pool's statistics.
func (p *Pool) Stat() *pgxpool.Stat { return p.inner.Stat() }

// Reset closes all connections, and leaves the pool open.
func (p *Pool) Reset() { p.inner.Reset() }

// Ping checks that the database responds.
func (p *Pool) Ping(ctx context.Context) error { return p.inner.Ping(ctx) }

// Acquire returns a connection, which the caller must release. The connection stays acquired while its statements wait
// for global locks.
func (p *Pool) Acquire(ctx context.Context) (*Conn, error) { return p.acquire(ctx, false) }

// AcquireFunc calls f with a connection, and releases it.
func (p *Pool) AcquireFunc(ctx context.Context, f func(*Conn) error) error {
	c, err := p.Acquire(ctx)
	if err != nil {
		return err
	}
	defer c.Release()
	return f(c)
}

// AcquireAllIdle acquires all idle connections.
func (p *Pool) AcquireAllIdle(ctx context.Context) (conns []*Conn) {
	for _, idle := range p.inner.AcquireAllIdle(ctx) {
		c := p.newConn(ctx, false /* transient */)
		c.checkout.attach(idle)
		conns = append(conns, c)
	}
	return conns
}

func (p *Pool) newConn(ctx context.Context, transient bool) *Conn {
	c := &Conn{transient: transient, checkout: checkout{pool: p, hookValues: ctx, pinned: !transient}}
	c.checkout.exec = p.source.NewConn(&c.checkout)
	return c
}

// acquire takes a connection from the pool. A transient connection serves one call
// or transaction, and is released automatically when its result is closed or its
// transaction ends. Any other connection is pinned: it does not return to the pool
// while a statement waits for global locks.
func (p *Pool) acquire(ctx context.Context, transient bool) (*Conn, error) {
	c := p.newConn(ctx, transient)
	if err := c.checkout.acquire(ctx, wrap.XID(ctx)); err != nil {
		return nil, err
	}
	return c, nil
}

// Exec runs a statement.
func (p *Pool) Exec(ctx context.Context, sql string, args ...any) (pgconn.CommandTag, error) {
	c, err := p.acquire(ctx, true /* transient */)
	if err != nil {
		return pgconn.CommandTag{}, err
	}
	defer c.Release()
	return c.Exec(ctx, sql, args...)
}

// Query runs a query. Its connection is released when the rows are closed.
func (p *Pool) Query(ctx context.Context, sql string, args ...any) (pgx.Rows, error) {
	c, err := p.acquire(ctx, true /* transient */)
	if err != nil {
		return failedRows(err)
	}
	return c.Query(ctx, sql, args...)
}

// QueryRow runs a query for one row. Its connection is released by Scan, which also reports any error.
func (p *Pool) QueryRow(ctx context.Context, sql string, args ...any) pgx.Row {
	return firstRow(p.Query(ctx, sql, args...))
}

// SendBatch is like [Conn.SendBatch]. Its connection is released when the results are closed.
func (p *Pool) SendBatch(ctx context.Context, b *pgx.Batch) pgx.BatchResults {
	c, err := p.acquire(ctx, true /* transient */)
	if err != nil {
		return pgx.FailedBatchResults(b, err)
	}
	return c.SendBatch(ctx, b)
}

// CopyFrom is like [Conn.CopyFrom].
func (p *Pool) CopyFrom(ctx context.Context, table pgx.Identifier, columns []string, src pgx.CopyFromSource) (int64, error) {
	c, err := p.acquire(ctx, true /* transient */)
	if err != nil {
		return 0, err
	}
	defer c.Release()
	return c.CopyFrom(ctx, table, columns, src)
}

// Begin calls BeginTx with the default options.
func (p *Pool) Begin(ctx context.Context) (pgx.Tx, error) { return p.BeginTx(ctx, pgx.TxOptions{}) }

// BeginTx is like [Conn.BeginTx]. Its connection is released by Commit or Rollback.
func (p *Pool) BeginTx(ctx context.Context, options pgx.TxOptions) (pgx.Tx, error) {
	c := p.newConn(ctx, true /* transient */)
	c.checkout.localXID = wrap.XID(ctx)
	if err := c.checkout.acquire(ctx, c.checkout.localXID); err != nil {
		return nil, err
	}
	defer c.finish() // This releases the connection only if no transaction has begun.
	return c.BeginTx(ctx, options)
}
