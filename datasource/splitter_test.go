package datasource_test

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"errors"
	"strings"
	"testing"

	"github.com/go-sql-driver/mysql"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/client"
	"github.com/qiao-tx/qiao/datasource"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
	"github.com/qiao-tx/qiao/server/servertest"
)

// splitter is a connector that imitates a proxy which sends every non-locking SELECT to a replica.
type splitter struct{ primary, replica driver.Connector }

func (s splitter) Driver() driver.Driver { return s.primary.Driver() }

func (s splitter) Connect(ctx context.Context) (driver.Conn, error) {
	primary, err := s.primary.Connect(ctx)
	if err != nil {
		return nil, err
	}
	replica, err := s.replica.Connect(ctx)
	if err != nil {
		return nil, errors.Join(err, primary.Close())
	}
	return splitConn{primary.(mysqlConn), replica.(mysqlConn)}, nil
}

type mysqlConn interface {
	driver.Conn
	driver.ConnBeginTx
	driver.ConnPrepareContext
	driver.ExecerContext
	driver.QueryerContext
}

type splitConn struct {
	mysqlConn
	replica mysqlConn
}

func (c splitConn) server(query string) mysqlConn {
	if strings.HasPrefix(query, "SELECT") && !strings.HasSuffix(query, "FOR UPDATE") {
		return c.replica
	}
	return c.mysqlConn
}

func (c splitConn) PrepareContext(ctx context.Context, query string) (driver.Stmt, error) {
	return c.server(query).PrepareContext(ctx, query)
}

func (c splitConn) QueryContext(ctx context.Context, query string, args []driver.NamedValue) (driver.Rows, error) {
	return c.server(query).QueryContext(ctx, query, args)
}

func (c splitConn) Close() error { return errors.Join(c.mysqlConn.Close(), c.replica.Close()) }

// AT's internal reads must go to the primary. The replica in this test has the same tables but different rows, so a
// read from it would be noticed.
func TestWhatATReadsOnMySQLComesFromThePrimary(t *testing.T) {
	parts := map[string]func(*testing.T){}
	for _, server := range testenv.MySQLServers() {
		parts[server.Name] = func(t *testing.T) { readsFromThePrimary(t, server.Database(t), server.Database(t)) }
	}
	testenv.Together(t, parts)
}

func readsFromThePrimary(t *testing.T, primary, replica string) {
	open := func(dsn, row string) (*sql.DB, driver.Connector) {
		prepared(t, "mysql", dsn)
		connector, err := mysql.MySQLDriver{}.OpenConnector(dsn)
		require.NoError(t, err)
		db := sql.OpenDB(connector)
		t.Cleanup(func() { require.NoError(t, db.Close()) })
		for _, statement := range []string{
			"CREATE TABLE item (id INT PRIMARY KEY, n INT)", "INSERT INTO item VALUES " + row,
			"CREATE TABLE part (id INT PRIMARY KEY, item INT, FOREIGN KEY (item) REFERENCES item (id) ON DELETE CASCADE)",
		} {
			_, err := db.Exec(statement)
			require.NoError(t, err, statement)
		}
		return db, connector
	}
	direct, first := open(primary, "(1, 10), (2, 20), (3, 30), (7, 70)")
	_, second := open(replica, "(1, 1)")
	_, err := direct.Exec("INSERT INTO part VALUES (1, 2), (2, 2)")
	require.NoError(t, err)

	c, err := client.Open(t.Context(), client.Config{Addresses: []string{servertest.Start(t)}, ApplicationID: "shop"})
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, c.Close(context.Background())) })
	connector, err := datasource.Wrap(t.Context(), c.RM(), splitter{first, second}, datasource.Config{Driver: "mysql", DSN: primary})
	require.NoError(t, err)
	s := &shop{T: t, tm: c.TM(), driver: "mysql", db: sql.OpenDB(connector)}
	t.Cleanup(func() { require.NoError(t, s.db.Close()) })
	require.Equal(t, 1, s.number("SELECT SUM(n) FROM item"), "a plain read is the replica's")

	for _, commit := range []bool{false, true} {
		ctx, end := s.begin()
		for _, statement := range []string{
			"INSERT INTO item VALUES (3, 0) ON DUPLICATE KEY UPDATE n = n + 1",
			"INSERT INTO item VALUES ((SELECT m FROM (SELECT MAX(id) AS m FROM item) AS i), 0) ON DUPLICATE KEY UPDATE n = n + 1",
			"UPDATE item SET n = n + 1 WHERE n = 10",
			"DELETE FROM item WHERE id = 2",
			"INSERT INTO item VALUES (5, 50)",
		} {
			s.exec(ctx, statement)
		}
		end(commit)
		var rows string
		require.NoError(t, direct.QueryRow("SELECT CONCAT(GROUP_CONCAT(id, ':', n ORDER BY id SEPARATOR ' '), ' parts ', (SELECT COUNT(*) FROM part)) FROM item").Scan(&rows))
		assert.Equal(t, map[bool]string{false: "1:10 2:20 3:30 7:70 parts 2", true: "1:11 3:31 5:50 7:71 parts 0"}[commit], rows)
	}
}
