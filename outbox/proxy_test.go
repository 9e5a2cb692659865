package outbox

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"errors"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/datasource"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
)

// splittingProxy simulates a proxy that sends half of the reads to a replica.
type splittingProxy struct {
	driver           driver.Driver
	primary, replica string
	random           rand.PCG
}

func (s *splittingProxy) Driver() driver.Driver { return s.driver }

func (s *splittingProxy) Connect(context.Context) (driver.Conn, error) {
	primary, err := s.driver.Open(s.primary)
	if err != nil {
		return nil, err
	}
	replica, err := s.driver.Open(s.replica)
	return &splitConn{primary, replica, s}, err
}

type splitConn struct {
	driver.Conn
	replica driver.Conn
	proxy   *splittingProxy
}

func (c *splitConn) Close() error { return errors.Join(c.replica.Close(), c.Conn.Close()) }

func (c *splitConn) ExecContext(ctx context.Context, query string, args []driver.NamedValue) (driver.Result, error) {
	return c.Conn.(driver.ExecerContext).ExecContext(ctx, query, args)
}

func (c *splitConn) QueryContext(ctx context.Context, query string, args []driver.NamedValue) (driver.Rows, error) {
	to := c.Conn
	if c.proxy.random.Uint64()%2 == 0 {
		to = c.replica
	}
	return to.(driver.QueryerContext).QueryContext(ctx, query, args)
}

// A proxy may send the query for undo records to a replica that has not received them yet. No message may be sent too
// early because of that.
func TestBehindAProxyThatSplitsReads(t *testing.T) {
	proxy := &splittingProxy{primary: "file:" + t.TempDir() + "/primary.db", replica: "file:" + t.TempDir() + "/replica.db"}
	for _, dsn := range []string{proxy.primary, proxy.replica} {
		db, err := sql.Open("sqlite", dsn)
		require.NoError(t, err)
		proxy.driver = db.Driver()
		require.NoError(t, datasource.CreateUndoTable(t.Context(), db, datasource.SQLite))
		require.NoError(t, CreateTables(t.Context(), db, "sqlite"))
		require.NoError(t, db.Close())
	}
	db := sql.OpenDB(proxy)
	defer func() { require.NoError(t, db.Close()) }()
	out, err := Open(t.Context(), db, "sqlite")
	require.NoError(t, err)
	for _, statement := range []string{
		"INSERT INTO qiao_outbox (message_id, xid, topic, ordering_key, headers, body, created) VALUES ('1', 'tc:8091:1', 't', 'a', '{}', x'00', 0), ('2', '', 't', 'a', '{}', x'00', 0)",
		"INSERT INTO undo_log (branch_id, xid, context, rollback_info, log_status, log_created, log_modified) VALUES (1, 'tc:8091:1', '', x'00', 0, '', '')",
	} {
		_, err := db.ExecContext(t.Context(), statement)
		require.NoError(t, err, statement)
	}
	var sent []string
	r, err := newRelay(out, RelayConfig{Lease: time.Hour, Send: func(_ context.Context, messages []Message) error {
		for _, m := range messages {
			sent = append(sent, m.ID)
		}
		return nil
	}}, time.Now)
	require.NoError(t, err)
	rounds := func() {
		for range 100 {
			_, err := r.round(t.Context())
			require.NoError(t, err)
		}
	}
	rounds()
	require.Empty(t, sent, "the transaction has not ended")
	_, err = db.ExecContext(t.Context(), "DELETE FROM undo_log")
	require.NoError(t, err)
	rounds()
	require.Equal(t, []string{"1", "2"}, sent)
}

// laggingProxy simulates a proxy that sends reads to a lagging replica, unless they lock rows.
type laggingProxy struct{ driver.Connector }

func (b laggingProxy) Connect(ctx context.Context) (driver.Conn, error) {
	c, err := b.Connector.Connect(ctx)
	return behindConn{c}, err
}

type behindConn struct{ driver.Conn }

func (c behindConn) ExecContext(ctx context.Context, query string, args []driver.NamedValue) (driver.Result, error) {
	return c.Conn.(driver.ExecerContext).ExecContext(ctx, query, args)
}

func (c behindConn) QueryContext(ctx context.Context, query string, args []driver.NamedValue) (driver.Rows, error) {
	if !strings.HasSuffix(query, "FOR UPDATE") {
		query = strings.ReplaceAll(query, "FROM qiao_outbox ", "FROM replica ")
	}
	return c.Conn.(driver.QueryerContext).QueryContext(ctx, query, args)
}

// A lagging replica still shows messages that were sent long ago. The relay must not keep sending them again while the
// replica catches up.
func TestAReplicaThatIsBehind(t *testing.T) {
	for name, dsn := range map[string]string{"mysql": testenv.WithParameters(testenv.MariaDB(t), "interpolateParams=true"), "pgx": testenv.PostgreSQL(t)} {
		plain, err := sql.Open(name, dsn)
		require.NoError(t, err)
		defer func() { require.NoError(t, plain.Close()) }()
		require.NoError(t, datasource.CreateUndoTable(t.Context(), plain, map[string]datasource.Dialect{"mysql": datasource.MySQL, "pgx": datasource.PostgreSQL}[name]))
		require.NoError(t, CreateTables(t.Context(), plain, name))
		out, err := Open(t.Context(), plain, name)
		require.NoError(t, err)
		require.NoError(t, out.Put(t.Context(), plain, Message{ID: "1", Topic: "t"}))
		_, err = plain.ExecContext(t.Context(), "CREATE TABLE replica AS SELECT * FROM qiao_outbox")
		require.NoError(t, err)
		connector, err := plain.Driver().(driver.DriverContext).OpenConnector(dsn)
		require.NoError(t, err)
		out.pool.DB = sql.OpenDB(laggingProxy{connector})
		defer func() { require.NoError(t, out.pool.DB.Close()) }()
		sent := 0
		r, err := newRelay(out, RelayConfig{Lease: time.Hour, Send: func(_ context.Context, messages []Message) error {
			sent += len(messages)
			return nil
		}}, time.Now)
		require.NoError(t, err)
		for range 10 {
			_, err := r.round(t.Context())
			require.NoError(t, err)
		}
		require.Equal(t, 1, sent, name)
	}
}
