package ownsql

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"sync/atomic"
	"time"

	"github.com/qiao-tx/qiao/internal/backoff"
	"github.com/qiao-tx/qiao/internal/sleep"
	"github.com/qiao-tx/qiao/internal/sqlctx"
	"github.com/qiao-tx/qiao/internal/sqlerr"
)

// Pool runs statements that must commit by themselves and see current rows, on connections that belong to the application.
// It converts their placeholders.
//
// With MySQL's completion_type=CHAIN or autocommit=0, an idle connection can be inside a transaction. Pool then gives each
// statement a transaction of its own, because it must not change the application's session.
type Pool struct {
	DB *sql.DB
	Dialect
	// needsTx is nil until the server's settings have been read.
	needsTx atomic.Pointer[bool]
}

// runner is a *sql.DB or a *sql.Tx.
type runner interface {
	ExecContext(context.Context, string, ...any) (sql.Result, error)
	QueryContext(context.Context, string, ...any) (*sql.Rows, error)
	QueryRowContext(context.Context, string, ...any) *sql.Row
}

// ExecContext runs a statement, and repeats it if it loses a race.
func (p *Pool) ExecContext(ctx context.Context, statement string, args ...any) (result sql.Result, err error) {
	err = RetryRaces(ctx, sqlerr.Deadlock, func() error {
		return p.run(ctx, func(r runner) (err error) {
			result, err = r.ExecContext(ctx, p.Rebind(statement), args...)
			return err
		})
	})
	return result, err
}

// ScanRow reads the first row of a query, or returns sql.ErrNoRows.
func (p *Pool) ScanRow(ctx context.Context, query string, args []any, into ...any) error {
	return p.run(ctx, func(r runner) error { return r.QueryRowContext(ctx, p.Rebind(query), args...).Scan(into...) })
}

// Query passes the result of a query to read, and then closes it.
func (p *Pool) Query(ctx context.Context, query string, args []any, read func(*sql.Rows) error) error {
	return p.run(ctx, func(r runner) error {
		rows, err := r.QueryContext(ctx, p.Rebind(query), args...)
		if err != nil {
			return err
		}
		defer rows.Close()
		return read(rows)
	})
}

// ForEachRow calls scan for each row of a query.
func (p *Pool) ForEachRow(ctx context.Context, query string, args []any, scan func(*sql.Rows) error) error {
	return p.Query(ctx, query, args, func(rows *sql.Rows) error {
		for rows.Next() {
			if err := scan(rows); err != nil {
				return err
			}
		}
		return rows.Err()
	})
}

func (p *Pool) run(ctx context.Context, statement func(runner) error) error {
	needsTx, err := p.NeedsTransactions(ctx)
	if err != nil {
		return err
	}
	if !needsTx {
		return statement(p.DB)
	}
	return p.inTransaction(ctx, true /* mayChain */, sql.LevelDefault, func(tx *sql.Tx) error { return statement(tx) })
}

// Update runs a statement, and returns the number of rows that it has changed. It reads that number inside a transaction,
// because RowsAffected can wait for the next user of a connection that is back in the pool.
func (p *Pool) Update(ctx context.Context, statement string, args ...any) (changed int64, err error) {
	err = p.Transact(ctx, sql.LevelDefault, func(tx *sql.Tx) error {
		result, err := tx.ExecContext(ctx, p.Rebind(statement), args...)
		if err != nil {
			return err
		}
		changed, err = result.RowsAffected()
		return err
	})
	return changed, err
}

// Transact runs work in a transaction, which commits unless work fails.
func (p *Pool) Transact(ctx context.Context, level sql.IsolationLevel, work func(*sql.Tx) error) error {
	mayChain, err := p.NeedsTransactions(ctx)
	if err != nil {
		return err
	}
	return p.inTransaction(ctx, mayChain, level, work)
}

// inTransaction runs statement in a transaction of its own. mayChain is the result of NeedsTransactions.
func (p *Pool) inTransaction(ctx context.Context, mayChain bool, level sql.IsolationLevel, statement func(*sql.Tx) error) error {
	conn, err := p.DB.Conn(ctx)
	if err != nil {
		return err
	}
	defer conn.Close()
	if mayChain {
		defer endChain(conn)
	}
	tx, err := conn.BeginTx(ctx, &sql.TxOptions{Isolation: level})
	if err != nil {
		return err
	}
	defer func() { _ = tx.Rollback() }() // does nothing after Commit
	if err := statement(tx); err != nil {
		return err
	}
	return tx.Commit()
}

// endChain releases a connection outside of any transaction, so that the application's next statement commits by itself.
func endChain(conn *sql.Conn) {
	ctx, cancel := context.WithTimeout(sqlctx.Bookkeeping(context.Background()), time.Second)
	defer cancel()
	if _, err := conn.ExecContext(ctx, "ROLLBACK AND NO CHAIN"); err != nil {
		_ = conn.Raw(func(any) error { return driver.ErrBadConn }) // This discards the connection.
	}
	_ = conn.Close()
}

// NeedsTransactions reports whether an idle connection can be inside a transaction.
func (p *Pool) NeedsTransactions(ctx context.Context) (bool, error) {
	if p.Dialect != MySQL {
		return false, nil
	}
	if known := p.needsTx.Load(); known != nil {
		return *known, nil
	}
	var completion, autocommit string
	err := p.DB.QueryRowContext(sqlctx.Bookkeeping(ctx), "SELECT @@completion_type, @@autocommit").Scan(&completion, &autocommit)
	if sqlerr.Transient(err) {
		return false, err
	}
	// If the pool can connect, any other error means that a proxy or a mock lacks these settings.
	if err != nil {
		conn, err := p.DB.Conn(ctx)
		if err != nil {
			return false, err
		}
		_ = conn.Close()
	}
	needsTx := completion == "CHAIN" || autocommit == "0"
	p.needsTx.Store(&needsTx)
	return needsTx, nil
}

// raceAttempts limits the attempts of RetryRaces.
const raceAttempts = 10

// RetryRaces repeats attempt, after short pauses, while lost reports that a concurrent transaction has made it fail.
func RetryRaces(ctx context.Context, lost func(error) bool, attempt func() error) error {
	for n := 1; ; n++ {
		err := attempt()
		if !lost(err) || n == raceAttempts || sleep.For(ctx, backoff.Delay(n-1, time.Millisecond, 50*time.Millisecond)) != nil {
			return err
		}
	}
}
