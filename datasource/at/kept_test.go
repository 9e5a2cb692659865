package at_test

import (
	"context"
	"database/sql/driver"
	"fmt"
	"sync/atomic"
	"testing"

	"github.com/go-sql-driver/mysql"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/protocol/xid"
)

// preparingConnector is a connector whose connections execute only prepared statements. It counts the statements that were
// prepared, and the statements that are still open.
type preparingConnector struct {
	driver.Connector
	prepared, open atomic.Int64
}

func (p *preparingConnector) Connect(ctx context.Context) (driver.Conn, error) {
	c, err := p.Connector.Connect(ctx)
	return preparingConn{c, p}, err
}

type preparingConn struct {
	driver.Conn
	p *preparingConnector
}

func (c preparingConn) ExecContext(context.Context, string, []driver.NamedValue) (driver.Result, error) {
	return nil, driver.ErrSkip
}

func (c preparingConn) QueryContext(context.Context, string, []driver.NamedValue) (driver.Rows, error) {
	return nil, driver.ErrSkip
}

func (c preparingConn) Prepare(query string) (driver.Stmt, error) {
	s, err := c.Conn.Prepare(query)
	if err != nil {
		return nil, err
	}
	c.p.prepared.Add(1)
	c.p.open.Add(1)
	return countedStmt{s, c.p}, nil
}

type countedStmt struct {
	driver.Stmt
	p *preparingConnector
}

func (s countedStmt) Close() error {
	s.p.open.Add(-1)
	return s.Stmt.Close()
}

// A connection prepares each statement once and caches a bounded number of statements. It drops a statement that has
// failed, and closes all statements when it is closed.
func TestStatementsAreKept(t *testing.T) {
	s := settings{wrap: func(c driver.Connector) driver.Connector { return &preparingConnector{Connector: c} }}
	test := func(t *testing.T, e *env) {
		p := e.inner.(*preparingConnector)
		e.db.SetMaxOpenConns(1)
		change := func(comment string) error {
			ctx, x := e.global()
			defer e.tc.release(x)
			_, err := e.db.ExecContext(ctx, "UPDATE stock SET n = n + ? /* "+comment+" */ WHERE id = ?", 1, 1)
			return err
		}
		require.NoError(t, change(""))
		idle, known := p.open.Load(), p.prepared.Load()
		require.NoError(t, change(""))
		require.Equal(t, known, p.prepared.Load(), "nothing was prepared again")
		require.Equal(t, idle, p.open.Load())

		for i := range 100 {
			require.NoError(t, change(fmt.Sprint(i)))
			require.LessOrEqual(t, p.open.Load(), int64(32))
		}

		ctx, _ := e.global()
		insert := "INSERT INTO stock (id, n) VALUES (?, ?)"
		e.exec(ctx, insert, 50, 1)
		_, err := e.db.ExecContext(ctx, insert, 50, 1)
		require.Error(t, err, "the key is there already")
		e.exec(ctx, insert, 51, 1)

		require.NoError(t, e.db.Close())
		assert.Zero(t, p.open.Load())
	}
	// PostgreSQL is left out, because its driver executes texts directly and has its own statement cache.
	onMySQL(t, s, stock, test)
	t.Run("SQLite", func(t *testing.T) { test(t, onSQLite(t, s, stock...)) })
}

// A cached statement must behave as if it had just been prepared, however the application has changed its session.
func TestKeptStatementsFollowTheSession(t *testing.T) {
	onMySQL(t, settings{dsn: func(c *mysql.Config) { c.MultiStatements = true }}, nil, func(t *testing.T, e *env) {
		e.db.SetMaxIdleConns(-1) // Use a new session for each case.
		for _, change := range []string{
			"SET SESSION sql_mode = 'PIPES_AS_CONCAT'", "\n set session sql_mode = 'PIPES_AS_CONCAT'", "/*!50000 SET sql_mode = 'PIPES_AS_CONCAT' */",
			"SELECT 1; SET sql_mode = 'PIPES_AS_CONCAT'", "USE information_schema",
		} {
			conn, err := e.db.Conn(t.Context())
			require.NoError(t, err)
			ask := func() (answer string) {
				ctx := xid.NewContext(t.Context(), e.tc.begin())
				require.NoError(t, conn.QueryRowContext(ctx, "SELECT CONCAT('a' || 'b', DATABASE()) FROM DUAL WHERE ? = 1", 1).Scan(&answer))
				return answer
			}
			before := ask()
			_, err = conn.ExecContext(t.Context(), change)
			require.NoError(t, err)
			require.NotEqual(t, before, ask(), change)
			require.NoError(t, conn.Close())
		}
	})
}

// MySQL 8 rounds a text argument like a float if the prepared statement has ever been executed with a float.
func TestKeptStatementsDoNotConvertArguments(t *testing.T) {
	onMySQL(t, settings{}, stock, func(t *testing.T, e *env) {
		ctx, _ := e.global()
		const set = "UPDATE stock SET n = ? WHERE id = ?"
		for _, value := range []any{-3.5, "2.5"} {
			e.exec(ctx, set, value, 1)
			e.run(set, value, 2)
			require.Equal(t, e.dump("SELECT n FROM stock WHERE id = 2"), e.dump("SELECT n FROM stock WHERE id = 1"), value)
		}
	})
}

// Tracing libraries put a comment before each statement.
func TestACommentKeepsTheStatementCache(t *testing.T) {
	e := onMariaDB(t, settings{}, stock)
	e.db.SetMaxOpenConns(1)
	prepares := func() (n int) {
		ctx, x := e.global()
		e.exec(ctx, "/* app=shop */ UPDATE stock SET n = n + ? WHERE id = ?", 1, 1)
		e.exec(ctx, "WITH one AS (SELECT 1) SELECT * FROM one")
		e.tc.commit(x)
		require.NoError(t, e.db.QueryRow(
			"SELECT variable_value FROM information_schema.session_status WHERE variable_name = 'COM_STMT_PREPARE'").Scan(&n))
		return n
	}
	const runs = 20
	first, last := prepares(), 0
	for range runs {
		last = prepares()
	}
	require.Less(t, last-first, runs) // another test's DDL may cause a few
}
