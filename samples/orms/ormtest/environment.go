package ormtest

import (
	"context"
	"database/sql"
	"net/url"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/go-sql-driver/mysql"
	"github.com/stretchr/testify/require"
	_ "modernc.org/sqlite" // the driver "sqlite"

	"github.com/qiao-tx/qiao/client"
	"github.com/qiao-tx/qiao/datasource"
	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/internal/scrape"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
	"github.com/qiao-tx/qiao/protocol/xid"
	"github.com/qiao-tx/qiao/rm"
	"github.com/qiao-tx/qiao/server/servertest"
	"github.com/qiao-tx/qiao/tm"
)

// The names of the database servers on which a suite can run.
const (
	MariaDB    = "MariaDB"
	MySQL      = "MySQL"
	PostgreSQL = "PostgreSQL"
	SQLite     = "SQLite"
)

// testTimeout is the timeout that ends a hanging test.
const testTimeout = time.Minute

// Environment holds a running coordinator and a client that is connected to it. Tests create their databases through
// it.
type Environment struct {
	// Isolation is the isolation setting of the data sources that Database opens. Changing it does not affect databases
	// that are already open.
	Isolation datasource.Isolation
	// Without turns safeguards off in those data sources.
	Without client.Safeguard

	address string
	client  *client.Client
	// postgreSQLDriver is the name of the driver for PostgreSQL.
	postgreSQLDriver string
	// counters is the value for datasource.Config.Counters: the columns that
	// concurrent transactions may add to and subtract from.
	counters string
}

// New starts a coordinator and connects a client. Both are closed when the test ends.
func New(t *testing.T) *Environment {
	t.Helper()
	e := &Environment{address: servertest.Start(t), postgreSQLDriver: "pgx"}
	var err error
	e.client, err = client.Open(t.Context(), client.Config{Addresses: []string{e.address}, ApplicationID: "orms"})
	require.NoError(t, err)
	t.Cleanup(func() {
		ctx, cancel := context.WithTimeout(context.Background(), testTimeout)
		defer cancel()
		require.NoError(t, e.client.Close(ctx))
	})
	return e
}

// TM returns the client's transaction manager.
func (e *Environment) TM() *tm.Manager { return e.client.TM() }

// RM returns the client's resource manager, with which data sources register.
func (e *Environment) RM() rm.Coordinator { return e.client.RM() }

// Run runs call in a global transaction, and returns the transaction's error. Before it returns, it waits for phase two
// to end, and checks with Settled that no lock or undo record is left.
func (e *Environment) Run(t *testing.T, call func(context.Context) error, databases ...*Database) error {
	t.Helper()
	var globalXID string
	runErr := e.TM().Run(t.Context(), tm.Options{Name: t.Name()}, func(ctx context.Context) error {
		globalXID = xid.FromContext(ctx)
		return call(ctx)
	})
	ctx, cancel := context.WithTimeout(t.Context(), testTimeout)
	defer cancel()
	status, err := e.TM().Wait(ctx, globalXID)
	require.NoError(t, err, "phase two of %s: %s", globalXID, status)
	e.Settled(t, databases...)
	return runErr
}

// Settled fails the test if one of the databases has an undo record, or if the coordinator holds a row lock.
func (e *Environment) Settled(t *testing.T, databases ...*Database) {
	t.Helper()
	for _, d := range databases {
		require.Equal(t, []string{"0"}, d.query(t, "SELECT COUNT(*) FROM undo_log"), "undo records")
	}
	metrics, err := scrape.Fetch(t.Context(), "http://"+e.address+"/metrics")
	require.NoError(t, err)
	require.Contains(t, metrics, "qiao_store_locks")
	require.Zero(t, metrics["qiao_store_locks"], "row locks")
}

// dialects maps driver names to their SQL dialects.
var dialects = map[string]schema.Dialect{
	"mysql":    datasource.MySQL,
	"pgx":      datasource.PostgreSQL,
	"postgres": datasource.PostgreSQL,
	"pg":       datasource.PostgreSQL,
	"sqlite":   datasource.SQLite,
}

// Database is a database that was created for one test. The code under test uses DB. The test inspects the rows through
// the pool plain, which bypasses Qiao.
type Database struct {
	DB      *sql.DB
	dialect schema.Dialect
	plain   *sql.DB
	tables  []string
}

// Plain creates a database that takes part in no global transaction.
func (e *Environment) Plain(t *testing.T, server string) *Database {
	t.Helper()
	driver, dsn := e.createDatabase(t, server)
	db, err := sql.Open(driver, dsn)
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, db.Close()) })
	return &Database{DB: db, dialect: dialects[driver], plain: db}
}

// Database creates a database that takes part in global transactions.
func (e *Environment) Database(t *testing.T, server string) *Database {
	t.Helper()
	driver, dsn := e.createDatabase(t, server)
	plain, err := sql.Open(driver, dsn)
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, plain.Close()) })
	dialect := dialects[driver]
	require.NoError(t, datasource.CreateUndoTable(t.Context(), plain, dialect))
	db, err := datasource.Open(t.Context(), e.client.RM(), datasource.Config{
		Driver: driver, DSN: dsn, Dialect: dialect, Counters: e.counters, Isolation: e.Isolation, Without: e.Without,
	})
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, db.Close()) })
	return &Database{DB: db, dialect: dialect, plain: plain}
}

// createDatabase creates an empty database on the named server. The DSN has the settings that the ORMs require.
func (e *Environment) createDatabase(t *testing.T, server string) (driver, dsn string) {
	t.Helper()
	switch server {
	case PostgreSQL:
		return e.postgreSQLDriver, testenv.PostgreSQL(t)
	case SQLite:
		settings := url.Values{"_pragma": {"journal_mode(wal)", "foreign_keys(1)", "busy_timeout(10000)", "synchronous(off)"}}
		return "sqlite", "file:" + filepath.Join(t.TempDir(), "test.db") + "?" + settings.Encode()
	}

	servers := testenv.MySQLServers()
	i := slices.IndexFunc(servers, func(s testenv.MySQLServer) bool { return s.Name == server })
	require.GreaterOrEqual(t, i, 0, server)
	cfg, err := mysql.ParseDSN(servers[i].Database(t))
	require.NoError(t, err)
	cfg.ParseTime = true
	return "mysql", cfg.FormatDSN()
}
