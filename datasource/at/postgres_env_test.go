package at_test

import (
	"context"
	"database/sql/driver"
	"fmt"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5/stdlib"

	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
)

// onPostgres opens a test database on PostgreSQL. The test's SQL is sent without translation.
func onPostgres(t testing.TB, s settings, ddl ...string) *env {
	t.Helper()
	s.asWritten = true
	return openPostgres(t, s, ddl)
}

func openPostgres(t testing.TB, s settings, ddl []string) *env {
	t.Helper()
	database := testenv.PostgreSQL
	if s.newest {
		database = testenv.NewestPostgreSQL
	}
	connector := postgresConnector{database(t) + s.urlSuffix}
	e := open(t, schema.PostgreSQL, connector, connector, s, ddl)
	e.dsn = connector.dsn
	return e
}

type postgresConnector struct{ dsn string }

func (c postgresConnector) Connect(context.Context) (driver.Conn, error) {
	return stdlib.GetDefaultDriver().Open(c.dsn)
}
func (c postgresConnector) Driver() driver.Driver { return stdlib.GetDefaultDriver() }

// translating is a connector that translates "?", `name` and LONGTEXT for PostgreSQL, so that the same tests can run on
// all databases.
type translating struct{ driver.Connector }

func (c translating) Connect(ctx context.Context) (driver.Conn, error) {
	inner, err := c.Connector.Connect(ctx)
	if err != nil {
		return nil, err
	}
	return translatingConn{inner.(fullConn)}, nil
}

func (c translating) Close() error {
	if closer, ok := c.Connector.(interface{ Close() error }); ok {
		return closer.Close()
	}
	return nil
}

// fullConn combines the driver interfaces that the connections of both AT and pgx implement.
type fullConn interface {
	driver.Conn
	driver.ConnBeginTx
	driver.ConnPrepareContext
	driver.ExecerContext
	driver.QueryerContext
	driver.Pinger
	driver.SessionResetter
	driver.NamedValueChecker
}

type translatingConn struct{ fullConn }

func (c translatingConn) PrepareContext(ctx context.Context, query string) (driver.Stmt, error) {
	return c.fullConn.PrepareContext(ctx, numbered(query))
}

func (c translatingConn) ExecContext(ctx context.Context, query string, args []driver.NamedValue) (driver.Result, error) {
	return c.fullConn.ExecContext(ctx, numbered(query), args)
}

func (c translatingConn) QueryContext(ctx context.Context, query string, args []driver.NamedValue) (driver.Rows, error) {
	return c.fullConn.QueryContext(ctx, numbered(query), args)
}

func (c translatingConn) IsValid() bool {
	v, ok := c.fullConn.(driver.Validator)
	return !ok || v.IsValid()
}

func numbered(query string) string {
	query = strings.NewReplacer("`", `"`, "LONGTEXT", "TEXT").Replace(query)
	for n := 1; strings.Contains(query, "?"); n++ {
		query = strings.Replace(query, "?", fmt.Sprintf("$%d", n), 1)
	}
	return query
}

// transact runs statements in one local transaction, and returns the first error.
func (e *env) transact(ctx context.Context, statements ...string) error {
	tx, err := e.db.BeginTx(ctx, nil)
	if err != nil {
		return err
	}
	defer tx.Rollback()
	for _, statement := range statements {
		if _, err := tx.ExecContext(ctx, statement); err != nil {
			return fmt.Errorf("%s: %w", statement, err)
		}
	}
	return tx.Commit()
}
