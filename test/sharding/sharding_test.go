//go:build linux

package sharding

import (
	"cmp"
	"context"
	"database/sql"
	"database/sql/driver"
	"errors"
	"fmt"
	"log"
	"log/slog"
	"regexp"
	"testing"

	_ "github.com/jackc/pgx/v5/stdlib"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/client"
	"github.com/qiao-tx/qiao/datasource"
	"github.com/qiao-tx/qiao/internal/shardproxy"
	"github.com/qiao-tx/qiao/internal/testing/javapeer"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
	"github.com/qiao-tx/qiao/outbox"
	"github.com/qiao-tx/qiao/rm"
	"github.com/qiao-tx/qiao/rm/tcc/fence"
	"github.com/qiao-tx/qiao/server/servertest"
	"github.com/qiao-tx/qiao/tm"
)

const (
	arana          = "Arana"
	shardingSphere = "ShardingSphere-Proxy"
	credit         = "UPDATE account SET balance = balance + 1 WHERE id = 1"
)

var errDeclined = errors.New("declined")

// server is a driver.Connector that fakes a proxy. It replaces some queries with queries that return the proxy's
// results.
type server struct {
	driver, dsn string
	replace     map[string]string
}

type fullConn interface {
	driver.Conn
	driver.ConnBeginTx
	driver.ExecerContext
	driver.QueryerContext
}

type replacingConn struct {
	fullConn
	replace map[string]string
}

func (c replacingConn) QueryContext(ctx context.Context, query string, args []driver.NamedValue) (driver.Rows, error) {
	return c.fullConn.QueryContext(ctx, cmp.Or(c.replace[query], query), args)
}

func (s server) Driver() driver.Driver {
	db, _ := sql.Open(s.driver, s.dsn)
	defer db.Close()
	return db.Driver()
}

func (s server) Connect(context.Context) (driver.Conn, error) {
	conn, err := s.Driver().Open(s.dsn)
	if err != nil || s.replace == nil {
		return conn, err
	}
	return replacingConn{conn.(fullConn), s.replace}, nil
}

func open(t *testing.T, c driver.Connector) *sql.DB {
	db := sql.OpenDB(c)
	t.Cleanup(func() { _ = db.Close() })
	return db
}

func execute(t *testing.T, db *sql.DB, statement string) {
	t.Helper()
	_, err := db.Exec(statement)
	require.NoError(t, err)
}

// createTables creates Qiao's tables, and one account in a table of its own.
func createTables(t *testing.T, s server, table string, account int) {
	db := open(t, s)
	ctx := t.Context()
	dialect, err := datasource.DialectOf(s.driver)
	require.NoError(t, err)
	require.NoError(t, datasource.CreateUndoTable(ctx, db, dialect))
	require.NoError(t, fence.CreateTable(ctx, db, s.driver))
	if s.driver == "mysql" {
		execute(t, db, "CREATE TABLE IF NOT EXISTS plain_fence LIKE tcc_fence_log")
	}
	require.NoError(t, outbox.CreateTables(ctx, db, s.driver))
	require.NoError(t, outbox.CreateInboxTable(ctx, db, s.driver))
	execute(t, db, "CREATE TABLE "+table+" (id INTEGER PRIMARY KEY, balance INTEGER NOT NULL)")
	execute(t, db, fmt.Sprintf("INSERT INTO %s VALUES (%d, 100)", table, account))
}

func balance(ctx context.Context, t *testing.T, db *sql.DB, account int) (n int) {
	t.Helper()
	require.NoError(t, db.QueryRowContext(ctx, fmt.Sprint("SELECT balance FROM account WHERE id = ", account)).Scan(&n))
	return n
}

// expectRefusals checks that AT refuses a proxy, and that XA refuses it too unless XA may work through it.
func expectRefusals(t *testing.T, s server, proxy string) {
	ctx := t.Context()
	refusal := proxy + ".*docs/databases.md"
	coordinator, err := servertest.NewServer()
	require.NoError(t, err)
	defer coordinator.Close()
	c, err := client.Open(ctx, client.Config{Addresses: []string{coordinator.Address}, ApplicationID: "bank"})
	require.NoError(t, err)
	defer c.Close(ctx)
	cfg := datasource.Config{Driver: s.driver, DSN: s.dsn}
	_, err = datasource.Wrap(ctx, c.RM(), s, cfg)
	require.Regexp(t, refusal, err)
	require.ErrorContains(t, err, "commits each shard separately")

	var logged javapeer.Log
	cfg.Mode, cfg.Log = datasource.XA, slog.New(slog.NewTextHandler(&logged, nil))
	connector, err := datasource.Wrap(ctx, c.RM(), s, cfg)
	if proxy == shardingSphere {
		require.NoError(t, err, "reads and local work are right")
		db := open(t, connector)
		_, err = db.ExecContext(datasource.AllowLocal(ctx), credit)
		require.NoError(t, err)
		err = c.TM().Run(ctx, tm.Options{Name: "credit"}, func(ctx context.Context) error {
			require.Equal(t, 101, balance(ctx, t, db, 1))
			_, err := db.ExecContext(ctx, credit)
			return err
		})
		if s.driver == "mysql" {
			require.Regexp(t, refusal, logged.String())
			require.Equal(t, s.replace != nil, err == nil, "only the stand-in has a single data source: %v", err)
			require.Equal(t, err == nil, balance(ctx, t, db, 1) == 102)
			return
		}
		require.Equal(t, 101, balance(ctx, t, db, 1))
	}
	require.ErrorIs(t, err, datasource.ErrNotSupported)
	require.Regexp(t, refusal, err)
}

// expectWarnings checks that outbox, inbox and fence accept a proxy, and that each warns once.
func expectWarnings(t *testing.T, s server, proxy string) {
	var logged javapeer.Log
	defer log.SetOutput(log.Writer())
	log.SetOutput(&logged)
	db := open(t, s)
	ctx := t.Context()
	tables := []string{"qiao_outbox", "qiao_inbox"}
	_, err := outbox.Open(ctx, db, s.driver)
	require.NoError(t, err)
	_, err = outbox.OpenInbox(ctx, db, s.driver, "bank")
	require.NoError(t, err)
	if s.driver == "mysql" {
		tables = append(tables, "plain_fence")
		f, err := fence.New(db, "plain_fence") // Arana has no rule for this name
		require.NoError(t, err)
		for id := range int64(2) {
			branch := rm.Branch{XID: "127.0.0.1:8091:1", ID: id + 1}
			nothing := func(*sql.Tx) error { return nil }
			require.NoError(t, f.Try(ctx, branch, nothing))
			require.NoError(t, f.Confirm(ctx, branch, nothing))
			require.NoError(t, f.Confirm(ctx, branch, nothing))
		}
	}
	for _, table := range tables {
		require.Len(t, regexp.MustCompile(proxy+".*"+table+".*docs/databases.md").FindAllString(logged.String(), -1), 1, table)
	}
}

func TestStandIns(t *testing.T) {
	const setting, rules = "SHOW /* /* */ */ block_size", "SHOW SHARDING TABLE RULES"
	for _, c := range []struct {
		proxy, driver string
		database      func(testing.TB) string
		replace       map[string]string
	}{
		{arana, "mysql", testenv.MariaDB, map[string]string{"SHOW NODES FROM ``": "SELECT 1 AS cluster", "XA RECOVER": "?"}},
		{shardingSphere, "mysql", testenv.MySQL, map[string]string{"SELECT VERSION()": "SELECT '8.4.2-ShardingSphere-Proxy 5.1.0'"}},
		{shardingSphere, "pgx", testenv.PostgreSQL, map[string]string{setting: "?", rules: `SELECT "org.apache.shardingsphere.sharding"`}},
		{shardingSphere, "pgx", testenv.PostgreSQL, map[string]string{setting: "SELECT ''", rules: "SELECT 1 AS actual_data_nodes WHERE false"}},
	} {
		t.Run(c.proxy+"/"+c.driver, func(t *testing.T) {
			s := server{c.driver, c.database(t), c.replace}
			createTables(t, s, "account", 1)
			expectRefusals(t, s, c.proxy)
			expectWarnings(t, s, c.proxy)
		})
	}
}

func TestOtherServersAreNoProxies(t *testing.T) {
	lenient := map[string]string{"SHOW NODES FROM ``": "SELECT 1", "SHOW SHARDING TABLE RULES": "SELECT 1", "SHOW VITESS_TARGET": "SELECT 1"}
	for dsn, name := range map[string]string{testenv.MariaDB(t): "mysql", testenv.MySQL(t): "mysql", testenv.PostgreSQL(t): "pgx"} {
		for _, replace := range []map[string]string{nil, lenient} {
			expectNoProxy(t, server{name, dsn, replace})
		}
	}
}

func TestPostgreSQLGetsNoProbeThatItWouldLog(t *testing.T) {
	telltale := map[string]string{"SHOW SHARDING TABLE RULES": "SELECT 1 AS actual_data_nodes"}
	expectNoProxy(t, server{"pgx", testenv.PostgreSQL(t), telltale})
}

func expectNoProxy(t *testing.T, s server) {
	proxy, err := shardproxy.Detect(t.Context(), open(t, s), s.driver == "pgx")
	require.NoError(t, err)
	require.Empty(t, proxy)
}
