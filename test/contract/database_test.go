//go:build linux

package contract

import (
	"context"
	"database/sql"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/datasource"
	"github.com/qiao-tx/qiao/internal/ownsql"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
)

// database is a service's database, with a pool that bypasses Qiao.
type database struct {
	driver, dsn string
	plain       *sql.DB
}

// createDatabase creates a database with an undo table, and runs the statements on it.
func createDatabase(t *testing.T, kind string, statements ...string) *database {
	var d database
	switch kind {
	case mariaDB:
		d = database{driver: "mysql", dsn: testenv.MariaDB(t)}
	case mySQL:
		d = database{driver: "mysql", dsn: testenv.MySQL(t)}
	case postgreSQL:
		d = database{driver: "pgx", dsn: testenv.PostgreSQL(t)}
	case sqlite:
		d = database{driver: "sqlite", dsn: testenv.SQLite(t)}
	}
	dialect, err := datasource.DialectOf(d.driver)
	require.NoError(t, err)
	d.plain, err = sql.Open(d.driver, d.dsn)
	require.NoError(t, err)
	t.Cleanup(func() { _ = d.plain.Close() })
	require.NoError(t, datasource.CreateUndoTable(t.Context(), d.plain, dialect))
	for _, statement := range statements {
		require.NoError(t, d.exec(statement), statement)
	}
	return &d
}

func (d *database) exec(statement string, args ...any) error {
	_, err := execute(context.Background(), d.plain, d.driver, statement, args)
	return err
}

func (d *database) query(query string, args ...any) (int64, error) {
	return querySum(context.Background(), d.plain, d.driver, query, args)
}

// statements is a *sql.DB or a *sql.Tx.
type statements interface {
	ExecContext(ctx context.Context, statement string, args ...any) (sql.Result, error)
	QueryContext(ctx context.Context, query string, args ...any) (*sql.Rows, error)
}

func forDriver(driver, statement string) string {
	if driver == "pgx" {
		return ownsql.PostgreSQL.Rebind(statement)
	}
	return statement
}

func execute(ctx context.Context, db statements, driver, statement string, args []any) (changed int64, err error) {
	result, err := db.ExecContext(ctx, forDriver(driver, statement), args...)
	if err != nil {
		return 0, err
	}
	return result.RowsAffected()
}

// querySum returns the sum of the first column over all rows of a query.
func querySum(ctx context.Context, db statements, driver, query string, args []any) (sum int64, err error) {
	rows, err := db.QueryContext(ctx, forDriver(driver, query), args...)
	if err != nil {
		return 0, err
	}
	defer rows.Close()
	columns, err := rows.Columns()
	if err != nil {
		return 0, err
	}
	var first sql.NullInt64
	targets := []any{&first}
	for range columns[1:] {
		targets = append(targets, new(any))
	}
	for rows.Next() {
		if err := rows.Scan(targets...); err != nil {
			return 0, err
		}
		sum += first.Int64
	}
	return sum, rows.Err()
}
