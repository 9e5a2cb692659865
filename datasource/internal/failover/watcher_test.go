//go:build unix

package failover

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"errors"
	"log/slog"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/go-sql-driver/mysql"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
	"github.com/qiao-tx/qiao/protocol/ext"
)

// hazardsOf returns a function that checks the database once, and returns the hazards that the check has reported.
func hazardsOf(t *testing.T, w *Watcher) func() []ext.Hazard {
	w.Close() // Stop the polling loop, because the test runs the checks itself.
	return func() (found []ext.Hazard) {
		w.AnnounceBy(func(hazards ...ext.Hazard) { found = hazards })
		require.Eventually(t, func() bool { return w.check(t.Context()) }, time.Minute, time.Millisecond)
		return found
	}
}

func TestARestartWithAnotherServerIDIsNoFailover(t *testing.T) {
	server, dsn := testenv.OwnMariaDB(t, "--log-bin=binlog", "--server-id=1")
	db, err := sql.Open("mysql", dsn)
	require.NoError(t, err)
	defer db.Close()
	var w Watcher
	w.Start(t.Context(), Config{Pool: db, Dialect: schema.MySQL})
	check := hazardsOf(t, &w)
	server.Kill()
	server.AddOptions("--server-id=2")
	server.Restart()
	require.Empty(t, check())

	// A promoted replica may have the same host name and data directory, but its replication position differs.
	_, err = db.Exec("SET GLOBAL server_id = 3, GLOBAL gtid_slave_pos = '0-2-100'")
	require.NoError(t, err)
	require.Len(t, check(), 1)
}

// interrupted is a connector that fails the next few queries that contain text. failures is the number of failures
// left.
type interrupted struct {
	driver.Connector
	text     string
	failures atomic.Int32
}

func (c *interrupted) Connect(ctx context.Context) (driver.Conn, error) {
	conn, err := c.Connector.Connect(ctx)
	return interruptedConn{conn, c}, err
}

type interruptedConn struct {
	driver.Conn
	connector *interrupted
}

func (c interruptedConn) Prepare(query string) (driver.Stmt, error) {
	if strings.Contains(query, c.connector.text) && c.connector.failures.Add(-1) >= 0 {
		return nil, errors.New("the query was interrupted")
	}
	return c.Conn.Prepare(query)
}

func TestAnIdentityThatCannotBeReadIsLoggedAndAskedForAgain(t *testing.T) {
	inner, err := mysql.MySQLDriver{}.OpenConnector(testenv.MariaDB(t))
	require.NoError(t, err)
	for _, text := range []string{"VERSION()", "server_id"} {
		connector := &interrupted{Connector: inner, text: text}
		connector.failures.Store(2)
		db := sql.OpenDB(connector)
		defer db.Close()
		var log strings.Builder
		var w Watcher
		w.Start(t.Context(), Config{Pool: db, Dialect: schema.MySQL, Log: slog.New(slog.NewTextHandler(&log, nil))})
		require.Contains(t, log.String(), "the query was interrupted")
		require.NotNil(t, w.stop, "the checks run")

		check := hazardsOf(t, &w)
		for range 10 {
			require.Empty(t, check())
		}
		seen, _ := w.Latest()
		require.NotEmpty(t, seen.Server)
		require.Equal(t, 1, strings.Count(log.String(), "level=WARN"))
	}
}
