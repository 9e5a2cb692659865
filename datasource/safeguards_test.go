package datasource_test

import (
	"context"
	"crypto/rand"
	"database/sql"
	"database/sql/driver"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/go-sql-driver/mysql"
	"github.com/stretchr/testify/require"
	"modernc.org/sqlite"

	"github.com/qiao-tx/qiao/client"
	qiaohttp "github.com/qiao-tx/qiao/client/http"
	"github.com/qiao-tx/qiao/datasource"
	qiaopgx "github.com/qiao-tx/qiao/datasource/pgx"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
	"github.com/qiao-tx/qiao/rm"
	"github.com/qiao-tx/qiao/rm/tcc"
	"github.com/qiao-tx/qiao/saga"
	"github.com/qiao-tx/qiao/saga/sagalog"
	"github.com/qiao-tx/qiao/tm"
)

type unwrapper struct{ rm.Coordinator }

func (w unwrapper) Unwrap() rm.Coordinator { return w.Coordinator }

func TestDataSourcesAreStrict(t *testing.T) {
	quiet := slog.New(slog.DiscardHandler)
	safe := connect(t, client.Config{}).RM()
	lax := connect(t, client.Config{Without: client.StrictWrites}).RM()
	for name, c := range map[string]struct {
		rm   rm.Coordinator
		cfg  datasource.Config
		want error
	}{
		"by default":                  {rm: safe, want: datasource.ErrLocalWrite},
		"behind Unwrap":               {rm: unwrapper{safe}, want: datasource.ErrLocalWrite},
		"behind a wrapper that hides": {rm: struct{ rm.Coordinator }{safe}, want: datasource.ErrLocalWrite},
		"without another safeguard":   {rm: safe, cfg: datasource.Config{Without: client.CommittedReads}, want: datasource.ErrLocalWrite},
		"turned off here":             {rm: safe, cfg: datasource.Config{Without: client.StrictWrites}},
		"turned off in the client":    {rm: unwrapper{lax}},
		"overridden":                  {rm: safe, cfg: datasource.Config{Strict: datasource.StrictLog}},
	} {
		t.Run(name, func(t *testing.T) {
			c.cfg.Dialect = datasource.SQLite
			c.cfg.Log = quiet
			name := "strict-" + rand.Text()
			dsn := testenv.SQLite(t)
			prepared(t, "sqlite", dsn)
			datasource.Register(c.rm, name, &sqlite.Driver{}, c.cfg)
			db, err := sql.Open(name, dsn)
			require.NoError(t, err)
			defer db.Close()
			_, err = db.Exec("DELETE FROM undo_log")
			require.ErrorIs(t, err, c.want)
		})
	}
	t.Run("pgx", func(t *testing.T) {
		dsn := testenv.PostgreSQL(t)
		prepared(t, "pgx", dsn)
		pool, err := qiaopgx.Open(t.Context(), safe, datasource.Config{DSN: dsn})
		require.NoError(t, err)
		defer pool.Close()
		_, err = pool.Exec(t.Context(), "DELETE FROM undo_log")
		require.ErrorIs(t, err, datasource.ErrLocalWrite)
	})
}

// scriptedServer is a MySQL connector that runs another query in place of each query that contains a key of replies.
type scriptedServer struct {
	driver.Connector
	replies map[string]string
}

func (s scriptedServer) Connect(ctx context.Context) (driver.Conn, error) {
	conn, err := s.Connector.Connect(ctx)
	if err != nil {
		return nil, err
	}
	return scriptedConn{conn, s.replies}, nil
}

type scriptedConn struct {
	driver.Conn
	replies map[string]string
}

func (c scriptedConn) QueryContext(ctx context.Context, query string, args []driver.NamedValue) (driver.Rows, error) {
	for text, reply := range c.replies {
		if strings.Contains(query, text) {
			query = reply
			break
		}
	}
	return c.Conn.(driver.QueryerContext).QueryContext(ctx, query, args)
}

// TestXAIsRefusedWhereGaleraRefusesIt makes the same check for Galera.
func TestUnsafeServersAreRefusedWithoutCommittedReads(t *testing.T) {
	dsn := testenv.MariaDB(t)
	prepared(t, "mysql", dsn)
	inner, err := mysql.MySQLDriver{}.OpenConnector(dsn)
	require.NoError(t, err)
	lax := connect(t, client.Config{Without: client.CommittedReads}).RM()
	for reason, replies := range map[string]map[string]string{
		"Vitess, which commits each shard separately": {
			"SHOW VITESS_TARGET": "SELECT 'shop@primary' AS Target",
			"SHOW VITESS_SHARDS": "SELECT 'shop/-80' AS Shards UNION SELECT 'shop/80-'",
		},
		"add tidb_enable_shared_lock_promotion=ON": {
			"tidb_enable_noop_functions": "SELECT 'tidb_enable_noop_functions', 'OFF' UNION SELECT 'tidb_enable_shared_lock_promotion', 'OFF'",
		},
	} {
		server := scriptedServer{inner, replies}
		_, err := datasource.Wrap(t.Context(), lax, server, datasource.Config{Driver: "mysql", DSN: dsn})
		require.ErrorContains(t, err, reason, "turned off in the client")
		_, err = datasource.Wrap(t.Context(), new(coordinator), server, datasource.Config{Driver: "mysql", DSN: dsn, Without: client.CommittedReads})
		require.ErrorContains(t, err, reason, "turned off in the data source")
	}
}

func TestCallbacksRespectGlobalLocksWithoutStrictWrites(t *testing.T) {
	s, c := openCounter(t, datasource.Config{Driver: "sqlite", DSN: testenv.SQLite(t), Without: client.StrictWrites, LockWait: time.Millisecond})
	results := make(chan error, 10) // of the callbacks' writes
	step := func(ctx context.Context, _ string) error {
		_, err := s.db.ExecContext(ctx, increment)
		results <- err
		return nil
	}
	action, err := tcc.Register(t.Context(), c.RM(), tcc.Action[string]{Name: "count", Try: step, Confirm: step, Cancel: step})
	require.NoError(t, err)
	require.NoError(t, sagalog.CreateTables(t.Context(), s.db))
	store, err := sagalog.OpenSQL(t.Context(), sagalog.Config{DB: s.db, Node: "a"})
	require.NoError(t, err)
	defer store.Close()
	engine, err := saga.Open(t.Context(), saga.Config{Store: store})
	require.NoError(t, err)
	defer engine.Close(t.Context())
	flow := saga.Code("count", "1", func(c *saga.Context, _ struct{}) (int, error) {
		return saga.Step(c, "count", func(ctx context.Context) (int, error) { return 0, step(ctx, "") }, nil)
	})
	require.NoError(t, engine.Register(t.Context(), flow))

	// runCallbacks makes five writes: two tries, a confirm, a cancel and a saga step.
	runCallbacks := func(want error) {
		for _, commit := range []bool{true, false} {
			ctx, end := s.begin()
			require.NoError(t, action.Try(ctx, ""))
			end(commit)
		}
		started, err := flow.Start(t.Context(), engine, struct{}{}, saga.StartOptions{})
		require.NoError(t, err)
		_, err = started.Wait(t.Context())
		require.NoError(t, err)
		require.Len(t, results, 5)
		for range 5 {
			require.ErrorIs(t, <-results, want)
		}
	}

	holder, end := s.begin()
	s.exec(holder, increment)
	runCallbacks(rm.ErrLockConflict)
	end(false)

	runCallbacks(nil)
	s.exec(t.Context(), increment) // only the refusal of this write is turned off
	require.Equal(t, 6, s.number("SELECT n FROM counter"))
}

// Global locks do not stop a writer outside of global transactions. Only CommittedReads notices its change, and no
// other setting may turn that off.
func TestALocalWritersUpdateIsNotLost(t *testing.T) {
	for name, cfg := range map[string]datasource.Config{
		"by default":               {},
		"LockReads":                {Isolation: datasource.LockReads},
		"without other safeguards": {Without: client.StrictWrites | client.FailFast},
		"other options":            {CompareChangedOnly: true, Strict: datasource.StrictLog, MaxConns: 2, TrustedTriggers: "stock.*"},
	} {
		t.Run(name, func(t *testing.T) {
			onPools(t, cfg, byOpen, func(s *shop) {
				// takeTen loads the stock with each query in turn, and saves the last result less ten. A local writer adds
				// five after the first query.
				takeTen := func(queries ...string) error {
					return s.tm.Run(s.Context(), tm.Options{}, func(ctx context.Context) error {
						var n int
						for i, query := range queries {
							require.NoError(s, s.db.QueryRowContext(ctx, query).Scan(&n))
							if i == 0 {
								s.execLocally("UPDATE stock SET n = n + 5 WHERE id = 1")
							}
						}
						return s.autocommit(fmt.Sprintf("UPDATE stock SET n = %d WHERE id = 1", n-10))(ctx)
					})
				}
				require.ErrorIs(s, takeTen(hotStock), tm.ErrLockConflict)
				require.Equal(s, 105, s.number(hotStock))
				require.NoError(s, takeTen(hotStock, hotStock+" FOR UPDATE"))
				require.Equal(s, 100, s.number(hotStock))
			})
		})
	}
}

func TestAStrictHandlerServesAllCallers(t *testing.T) {
	s, c := openCounter(t, datasource.Config{Driver: "sqlite", DSN: testenv.SQLite(t)})
	write := func(ctx context.Context) error {
		_, err := s.db.ExecContext(ctx, increment)
		return err
	}
	for name, handle := range map[string]func(context.Context) error{
		"AllowLocal": func(ctx context.Context) error { return write(datasource.AllowLocal(ctx)) },
		"Run":        func(ctx context.Context) error { return c.TM().Run(ctx, tm.Options{}, write) },
	} {
		call := serve(t, func(ctx context.Context) int {
			if handle(ctx) != nil {
				return http.StatusInternalServerError
			}
			return http.StatusOK
		})
		before := s.number("SELECT n FROM counter")
		require.Equal(t, http.StatusOK, call(t.Context()), name)
		for _, commit := range []bool{true, false} {
			ctx, end := s.begin()
			require.Equal(t, http.StatusOK, call(ctx), name)
			end(commit)
		}
		require.Equal(t, before+2, s.number("SELECT n FROM counter"), name)
	}
}

// serve starts an HTTP service. The returned function calls the service, and returns the status code that handle has
// chosen.
func serve(t *testing.T, handle func(context.Context) int) func(context.Context) int {
	server := httptest.NewServer(qiaohttp.Middleware(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.WriteHeader(handle(r.Context()))
	}), qiaohttp.Config{}))
	t.Cleanup(server.Close)
	caller := http.Client{Transport: &qiaohttp.Transport{Base: server.Client().Transport}}
	return func(ctx context.Context) int {
		request, err := http.NewRequestWithContext(ctx, http.MethodPost, server.URL, nil)
		require.NoError(t, err)
		reply, err := caller.Do(request)
		require.NoError(t, err)
		require.NoError(t, reply.Body.Close())
		return reply.StatusCode
	}
}
