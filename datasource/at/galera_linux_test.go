package at_test

import (
	"bytes"
	"context"
	"net"
	"sync/atomic"
	"testing"

	"github.com/go-sql-driver/mysql"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/datasource/at"
	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
)

// multiStatementCounter is a network connection that counts the multi-statement texts sent on it.
type multiStatementCounter struct {
	*net.TCPConn
	texts *atomic.Int64
}

func (c multiStatementCounter) Write(packet []byte) (int, error) {
	if bytes.Contains(packet, []byte("; ")) {
		c.texts.Add(1)
	}
	return c.TCPConn.Write(packet)
}

// A Galera node may roll back a local transaction between its last two statements. If both were sent in one text, the
// COMMIT would still succeed, and the application's change would be lost.
func TestAGaleraNodeGetsOneStatementAtATime(t *testing.T) {
	cfg, err := mysql.ParseDSN(testenv.Galera(t))
	require.NoError(t, err)
	plain, err := mysql.NewConnector(cfg)
	require.NoError(t, err)
	var texts atomic.Int64
	cfg.DialFunc = func(ctx context.Context, network, address string) (net.Conn, error) {
		c, err := new(net.Dialer).DialContext(ctx, network, address)
		if err != nil {
			return nil, err
		}
		return multiStatementCounter{c.(*net.TCPConn), &texts}, nil
	}
	inner, err := at.NewMySQL(cfg)
	require.NoError(t, err)
	e := open(t, schema.MySQL, inner, plain, settings{}, []string{"CREATE TABLE account (id INT PRIMARY KEY, n INT)", "INSERT INTO account VALUES (1, 100)"})
	ctx, x := e.global()
	e.exec(ctx, "UPDATE account SET n = n - 1 WHERE id = 1")
	require.Equal(t, "1|99\n", e.dump("SELECT * FROM account"))
	e.tc.rollback(x)
	require.Equal(t, "1|100\n", e.dump("SELECT * FROM account"))
	require.Zero(t, texts.Load())
	_, err = e.db.ExecContext(ctx, "UPDATE account SET id = id + 1")
	require.ErrorIs(t, err, at.ErrPrimaryKeyChanged)
	require.NotContains(t, err.Error(), "XA", "Galera has none")

	// Commits of other nodes may reach this node late, so phase two must wait for them.
	pool := e.connector.Resource().PhaseTwo()
	for range 2 { // the connection that opened the data source, and a new connection
		c, err := pool.Conn(t.Context())
		require.NoError(t, err)
		defer c.Close()
		var waits int
		require.NoError(t, c.QueryRowContext(t.Context(), "SELECT @@wsrep_sync_wait").Scan(&waits))
		require.Equal(t, 7, waits)
	}
}
