package bubble

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"errors"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"github.com/stretchr/testify/assert"
	"modernc.org/sqlite"
)

// ErrDown is the error that a Pool's statements return after Fail.
var ErrDown = errors.New("the database is down")

// NewDatabase returns the DSN of a new SQLite database.
func NewDatabase(t *testing.T) string {
	return "file:" + filepath.Join(t.TempDir(), "shop.db") +
		"?_pragma=journal_mode(WAL)&_pragma=busy_timeout(10000)&_pragma=synchronous(OFF)&_txlock=immediate"
}

// Pool is a connection pool to a SQLite database, into which a test can inject faults. Each simulated process opens a
// separate Pool, so that a fault affects only that process.
type Pool struct {
	*sql.DB
	dsn string

	mu sync.Mutex
	// fault runs before each statement. If it returns an error, the statement fails with that error. It is nil while no
	// fault is injected.
	fault func(ctx context.Context, statement string) error
	// healed is closed when the fault ends.
	healed chan struct{}
}

// OpenPool opens a Pool, which is closed when the test ends.
func OpenPool(t *testing.T, dsn string) *Pool {
	p := &Pool{dsn: dsn, healed: make(chan struct{})}
	p.DB = sql.OpenDB(connector{p})
	t.Cleanup(func() {
		p.Heal()
		assert.NoError(t, p.Close())
	})
	return p
}

// Fail makes every statement that contains the given text fail with ErrDown, until Heal is called.
func (p *Pool) Fail(containing string) { p.FailWith(containing, ErrDown) }

// FailWith is like Fail, but the statements fail with err.
func (p *Pool) FailWith(containing string, err error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.fault = func(_ context.Context, statement string) error {
		if strings.Contains(statement, containing) {
			return err
		}
		return nil
	}
}

// Hang makes all statements wait until Heal, or until their context ends.
func (p *Pool) Hang() {
	p.mu.Lock()
	defer p.mu.Unlock()
	healed := p.healed
	p.fault = func(ctx context.Context, _ string) error {
		select {
		case <-healed:
			return nil
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// Heal removes the injected fault, and releases the statements that Hang has blocked.
func (p *Pool) Heal() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.fault = nil
	close(p.healed)
	p.healed = make(chan struct{})
}

// applyFault applies the injected fault, if any, to a statement that is about to run.
func (p *Pool) applyFault(ctx context.Context, statement string) error {
	p.mu.Lock()
	fault := p.fault
	p.mu.Unlock()
	if fault == nil {
		return nil
	}
	return fault(ctx, statement)
}

type connector struct{ pool *Pool }

func (connector) Driver() driver.Driver { return &sqlite.Driver{} }

func (c connector) Connect(context.Context) (driver.Conn, error) {
	inner, err := c.Driver().Open(c.pool.dsn)
	if err != nil {
		return nil, err
	}
	return faultyConn{inner.(sqliteConn), c.pool}, nil
}

type sqliteConn interface {
	driver.Conn
	driver.ConnBeginTx
	driver.ExecerContext
	driver.QueryerContext
}

// faultyConn is a SQLite connection that applies the pool's fault before each statement.
type faultyConn struct {
	sqliteConn
	pool *Pool
}

func (c faultyConn) BeginTx(ctx context.Context, options driver.TxOptions) (driver.Tx, error) {
	if err := c.pool.applyFault(ctx, "BEGIN"); err != nil {
		return nil, err
	}
	return c.sqliteConn.BeginTx(ctx, options)
}

func (c faultyConn) ExecContext(ctx context.Context, statement string, args []driver.NamedValue) (driver.Result, error) {
	if err := c.pool.applyFault(ctx, statement); err != nil {
		return nil, err
	}
	return c.sqliteConn.ExecContext(ctx, statement, args)
}

func (c faultyConn) QueryContext(ctx context.Context, statement string, args []driver.NamedValue) (driver.Rows, error) {
	if err := c.pool.applyFault(ctx, statement); err != nil {
		return nil, err
	}
	return c.sqliteConn.QueryContext(ctx, statement, args)
}
