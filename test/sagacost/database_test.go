//go:build unix

package sagacost

import (
	"database/sql"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/internal/ownsql"
	"github.com/qiao-tx/qiao/internal/testing/slowdb"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
)

// server is a kind of database server.
type server struct {
	name, driver string
	// newDatabase creates an empty database and returns its DSN.
	newDatabase func(testing.TB) string
}

var servers = []server{
	{"PostgreSQL", "pgx", testenv.PostgreSQL},
	{"MariaDB", "mysql", testenv.MariaDB},
	{"MySQL", "mysql", testenv.MySQL},
}

// database is a test database. The log and the steps reach it through separate relays, so that the log's round trips
// can be counted alone.
type database struct {
	t      testing.TB
	driver string
	// admin connects directly, to create tables and check results.
	admin *sql.DB
	// log and steps have the default pool settings of database/sql.
	log, steps          *sql.DB
	logRelay, stepRelay *slowdb.Relay
}

func openDatabase(t testing.TB, s server) *database {
	t.Helper()
	dsn := s.newDatabase(t)
	d := &database{t: t, driver: s.driver}
	d.admin = d.open(dsn)
	d.log, d.logRelay = d.openThroughRelay(dsn)
	d.steps, d.stepRelay = d.openThroughRelay(dsn)
	return d
}

func (d *database) open(dsn string) *sql.DB {
	db, err := sql.Open(d.driver, dsn)
	require.NoError(d.t, err)
	d.t.Cleanup(func() { _ = db.Close() })
	return db
}

func (d *database) openThroughRelay(dsn string) (*sql.DB, *slowdb.Relay) {
	r, relayedDSN := slowdb.Start(d.t, d.driver, dsn)
	return d.open(relayedDSN), r
}

// setDelay sets the time added to each round trip of the log and of the steps.
func (d *database) setDelay(delay time.Duration) {
	d.logRelay.SetDelay(delay)
	d.stepRelay.SetDelay(delay)
}

// rebind converts the ? placeholders of a statement to the database's syntax.
func (d *database) rebind(statement string) string {
	if d.driver == "mysql" {
		return statement
	}
	return ownsql.PostgreSQL.Rebind(statement)
}

func (d *database) exec(statement string, args ...any) {
	d.t.Helper()
	_, err := d.admin.ExecContext(d.t.Context(), d.rebind(statement), args...)
	require.NoError(d.t, err, statement)
}

// reserveConnection takes a connection from a pool until the test ends.
func (d *database) reserveConnection(pool *sql.DB) *sql.Conn {
	conn, err := pool.Conn(d.t.Context())
	require.NoError(d.t, err)
	d.t.Cleanup(func() { _ = conn.Close() })
	return conn
}

func (d *database) prepare(conn *sql.Conn, statement string) *sql.Stmt {
	prepared, err := conn.PrepareContext(d.t.Context(), d.rebind(statement))
	require.NoError(d.t, err, statement)
	d.t.Cleanup(func() { _ = prepared.Close() })
	return prepared
}

// requireCount checks the result of a query that returns one number.
func (d *database) requireCount(want int, query string) {
	d.t.Helper()
	var got int
	require.NoError(d.t, d.admin.QueryRowContext(d.t.Context(), query).Scan(&got), query)
	require.Equal(d.t, want, got, query)
}
