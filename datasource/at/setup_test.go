package at_test

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"flag"
	"fmt"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/go-sql-driver/mysql"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"modernc.org/sqlite"

	"github.com/qiao-tx/qiao/datasource/at"
	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/internal/testing/leaks"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
	"github.com/qiao-tx/qiao/protocol/xid"
)

// patience is the timeout for a test that hangs.
const patience = time.Minute

func TestMain(m *testing.M) { leaks.VerifyTestMain(m) }

// env is one test database. The pool db takes part in global transactions, and the pool plain bypasses AT.
type env struct {
	t         testing.TB
	dialect   schema.Dialect
	tc        *coordinator
	connector *at.Connector
	inner     driver.Connector // the driver's connector, which connector wraps
	db, plain *sql.DB
	id        string
	// dsn is the data source name, set only for PostgreSQL.
	dsn string
	// reopen opens the database once more, as another service would.
	reopen func(s settings) *env
}

// settings controls how a test opens its database.
type settings struct {
	config func(*at.Config)
	dsn    func(*mysql.Config)
	// dsnSuffix is added to SQLite's data source name.
	dsnSuffix string
	// urlSuffix is added to PostgreSQL's URL.
	urlSuffix string
	// asWritten sends the test's SQL to PostgreSQL without translating it from MySQL's syntax.
	asWritten bool
	wrap      func(driver.Connector) driver.Connector
	// oneByOne gives AT the MySQL driver's own connector, on which it cannot send several statements together.
	oneByOne bool
	// ownServers gives the test dedicated servers, because it changes server-wide settings.
	ownServers bool
	// newest also runs the test on the newest versions of MySQL and PostgreSQL.
	newest bool
}

// onMySQL runs a test on each server of MySQL's dialect.
func onMySQL(t *testing.T, s settings, ddl []string, test func(t *testing.T, e *env)) {
	t.Helper()
	testenv.Together(t, partsOnMySQL(s, ddl, test))
}

func partsOnMySQL(s settings, ddl []string, test func(t *testing.T, e *env)) map[string]func(*testing.T) {
	servers := testenv.MySQLServers()
	if s.ownServers {
		servers = testenv.OwnMySQLServers()
		if !*long {
			servers = servers[:1] // each takes seconds to start
		}
	}
	if s.newest {
		servers = append(servers, testenv.MySQLServer{Name: "newest MySQL", Database: testenv.NewestMySQL})
	}
	parts := map[string]func(*testing.T){}
	for _, server := range servers {
		parts[server.Name] = func(t *testing.T) {
			cfg, err := mysql.ParseDSN(server.Database(t))
			require.NoError(t, err)
			if s.dsn != nil {
				s.dsn(cfg)
			}
			plain, err := mysql.NewConnector(cfg)
			require.NoError(t, err)
			var inner driver.Connector = plain
			if !s.oneByOne {
				inner, err = at.NewMySQL(cfg)
				require.NoError(t, err)
			}
			test(t, open(t, schema.MySQL, inner, plain, s, ddl))
		}
	}
	return parts
}

// onMariaDB opens a test database on MariaDB, for behaviour that only this server has.
func onMariaDB(t *testing.T, s settings, ddl []string) *env {
	t.Helper()
	cfg, err := mysql.ParseDSN(testenv.MariaDB(t))
	require.NoError(t, err)
	plain, err := mysql.NewConnector(cfg)
	require.NoError(t, err)
	inner, err := at.NewMySQL(cfg)
	require.NoError(t, err)
	return open(t, schema.MySQL, inner, plain, s, ddl)
}

func onSQLite(t testing.TB, s settings, ddl ...string) *env {
	t.Helper()
	// Only the plain connection lets the driver wait for the file lock. Syncing to disk is off, because AT's connection
	// waits for at most BusyWait.
	dsn := filepath.Join(t.TempDir(), "test.db") + "?_pragma=journal_mode(wal)&_pragma=synchronous(off)" + s.dsnSuffix
	return open(t, schema.SQLite, sqliteConnector{dsn}, sqliteConnector{dsn + "&_pragma=busy_timeout(60000)"}, s, ddl)
}

type sqliteConnector struct{ dsn string }

func (c sqliteConnector) Connect(context.Context) (driver.Conn, error) {
	return (&sqlite.Driver{}).Open(c.dsn)
}
func (c sqliteConnector) Driver() driver.Driver { return &sqlite.Driver{} }

func open(t testing.TB, d schema.Dialect, inner, plain driver.Connector, s settings, ddl []string) *env {
	t.Helper()
	translate := d == schema.PostgreSQL && !s.asWritten
	if translate {
		plain = translating{plain}
	}
	e := &env{t: t, dialect: d, tc: newCoordinator(t), plain: sql.OpenDB(plain)}
	t.Cleanup(func() { require.NoError(t, e.plain.Close()) })
	e.reopen = func(s settings) *env { return open(t, d, inner, plain, s, nil) }
	require.NoError(t, at.CreateUndoTable(t.Context(), e.plain, d))
	for _, statement := range ddl {
		e.run(statement)
	}
	config := at.Config{Dialect: d, Coordinator: e.tc, BusyWait: 2 * time.Second}
	if d == schema.MySQL {
		config.ResourceID = "jdbc:mysql://test:3306/" + t.Name()
	}
	if d == schema.PostgreSQL {
		config.ResourceID = "jdbc:postgresql://test:5432/" + t.Name()
	}
	if s.config != nil {
		s.config(&config)
	}
	if s.wrap != nil {
		inner = s.wrap(inner)
	}
	e.inner = inner
	var err error
	e.connector, err = at.Open(t.Context(), inner, config)
	require.NoError(t, err)
	e.id = e.connector.Resource().ID()
	var connector driver.Connector = e.connector
	if translate {
		connector = translating{connector}
	}
	e.db = sql.OpenDB(connector)
	t.Cleanup(func() { require.NoError(t, e.db.Close()) })
	return e
}

// onEachDatabase runs a test on each server of MySQL's dialect, on PostgreSQL and on SQLite.
func onEachDatabase(t *testing.T, s settings, ddl []string, test func(t *testing.T, e *env)) {
	t.Helper()
	testenv.Together(t, partsOnEach(s, ddl, test))
}

func partsOnEach(s settings, ddl []string, test func(t *testing.T, e *env)) map[string]func(*testing.T) {
	parts := partsOnMySQL(s, ddl, test)
	if s.newest {
		newest := s
		parts["newest PostgreSQL"] = func(t *testing.T) { test(t, openPostgres(t, newest, ddl)) }
		s.newest = false
	}
	parts["PostgreSQL"] = func(t *testing.T) { test(t, openPostgres(t, s, ddl)) }
	parts["SQLite"] = func(t *testing.T) { test(t, onSQLite(t, s, ddl...)) }
	return parts
}

// long makes each test run on every database.
var long = flag.Bool("long", false, "run each test on MariaDB and on MySQL, also where one of the two is enough")

// onEachDialect is like onEachDatabase, for behaviour that does not depend on the server. Without -long, it tests
// MySQL's dialect on only one server.
func onEachDialect(t *testing.T, s settings, ddl []string, test func(t *testing.T, e *env)) {
	t.Helper()
	parts := partsOnEach(s, ddl, test)
	if !*long {
		delete(parts, "MySQL")
	}
	testenv.Together(t, parts)
}

// each runs a subtest for every case on the same database. Before each case, it restores the initial rows of stock,
// deletes the undo records, and resets the coordinator.
func each[C any](t *testing.T, e *env, cases map[string]C, test func(t *testing.T, name string, c C)) {
	t.Helper()
	for name, c := range cases {
		t.Run(name, func(t *testing.T) {
			e.in(t)
			e.tc.forget()
			e.db.SetMaxOpenConns(0)
			e.run("DELETE FROM undo_log")
			e.run("DELETE FROM stock")
			e.run(stock[1])
			test(t, name, c)
		})
	}
	e.in(t)
}

// in makes e report failures to the subtest t from now on.
func (e *env) in(t testing.TB) *env {
	e.t, e.tc.t = t, t
	return e
}

// global begins a global transaction and returns a context that carries it.
func (e *env) global() (context.Context, string) {
	x := e.tc.begin()
	return xid.NewContext(e.t.Context(), x), x
}

// run executes a statement outside of any global transaction, on a connection without AT.
func (e *env) run(statement string, args ...any) {
	e.t.Helper()
	_, err := e.plain.Exec(statement, args...)
	require.NoError(e.t, err, statement)
}

func (e *env) exec(ctx context.Context, statement string, args ...any) {
	e.t.Helper()
	_, err := e.db.ExecContext(ctx, statement, args...)
	require.NoError(e.t, err, statement)
}

// dump returns a query's result as text.
func (e *env) dump(query string, args ...any) string {
	e.t.Helper()
	rows, err := e.plain.Query(query, args...)
	require.NoError(e.t, err, query)
	defer rows.Close()
	columns, err := rows.Columns()
	require.NoError(e.t, err)
	var b strings.Builder
	for rows.Next() {
		row := make([]any, len(columns))
		into := make([]any, len(columns))
		for i := range row {
			into[i] = &row[i]
		}
		require.NoError(e.t, rows.Scan(into...))
		for i, v := range row {
			if raw, ok := v.([]byte); ok {
				v = string(raw)
			}
			if i > 0 {
				b.WriteByte('|')
			}
			fmt.Fprintf(&b, "%v", v)
		}
		b.WriteByte('\n')
	}
	require.NoError(e.t, rows.Err())
	return b.String()
}

func atoi(t *testing.T, s string) int {
	t.Helper()
	n, err := strconv.Atoi(strings.TrimSpace(s))
	require.NoError(t, err)
	return n
}

func (e *env) undoRows() string {
	e.t.Helper()
	return strings.TrimSpace(e.dump("SELECT COUNT(*) FROM undo_log"))
}

// requireClean checks that no pooled connection is still inside of a transaction, and that no lock on the table is left
// behind. It deletes the table's rows to test that.
func (e *env) requireClean(table string) {
	e.t.Helper()
	e.db.SetMaxOpenConns(1)
	if e.dialect == schema.MySQL {
		_, err := e.db.ExecContext(e.t.Context(), "SET TRANSACTION READ WRITE") // MySQL refuses this inside of a transaction.
		require.NoError(e.t, err, "the pooled connection is inside a transaction")
	}
	// A cancelled transaction is rolled back by a goroutine of database/sql.
	require.Eventually(e.t, func() bool {
		ctx, cancel := context.WithTimeout(e.t.Context(), time.Second)
		defer cancel()
		_, err := e.plain.ExecContext(ctx, "DELETE FROM "+table+" WHERE 1 = 1")
		return err == nil
	}, patience, 10*time.Millisecond, "a lock was left behind")
}

// changeByKey updates, deletes and inserts a row whose key has the declared type, and rolls these changes back. literal
// is the key in SQL, arg is the key as an argument, and lock is the key as Java writes it in a lock key.
func (e *env) changeByKey(table, declared, literal, placeholder string, arg any, lock string) {
	e.t.Helper()
	e.run("CREATE TABLE " + table + " (k " + declared + " NOT NULL PRIMARY KEY, v INT)")
	e.run("INSERT INTO " + table + " VALUES (" + literal + ", 1)")
	ctx, x := e.global()
	e.exec(ctx, "UPDATE "+table+" SET v = 2")
	e.exec(ctx, "DELETE FROM "+table)
	e.exec(ctx, "INSERT INTO "+table+" VALUES ("+placeholder+", 3)", arg)
	want := table + ":" + lock
	assert.Equal(e.t, []string{want, want, want}, e.tc.lockKeys(x), declared)
	e.tc.rollback(x)
	assert.Equal(e.t, "1\n", e.dump("SELECT v FROM "+table+" WHERE k = "+literal), declared)
	assert.Equal(e.t, "1\n", e.dump("SELECT COUNT(*) FROM "+table), declared)
}
