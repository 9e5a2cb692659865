package qiao_test

import (
	"context"
	"database/sql"
	"errors"
	"runtime"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	_ "github.com/jackc/pgx/v5/stdlib"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao"
	"github.com/qiao-tx/qiao/client"
	"github.com/qiao-tx/qiao/datasource"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
	"github.com/qiao-tx/qiao/server/servertest"
)

var errDeclined = errors.New("card declined")

func connect(t *testing.T, cfg qiao.Config) *qiao.App {
	cfg.ApplicationID = "shop"
	q, err := qiao.ConnectWith(t.Context(), cfg)
	require.NoError(t, err)
	t.Cleanup(func() { assert.NoError(t, q.Close(context.Background())) })
	return q
}

func forEachDatabase(t *testing.T, test func(t *testing.T, driver, dsn string)) {
	forDatabases(t, map[string]func(testing.TB) string{"sqlite": testenv.SQLite, "mysql": testenv.MariaDB, "pgx": testenv.PostgreSQL}, test)
}

// forDatabases runs test in parallel for each driver, on a new database.
func forDatabases(t *testing.T, byDriver map[string]func(testing.TB) string, test func(t *testing.T, driver, dsn string)) {
	for driver, create := range byDriver {
		t.Run(driver, func(t *testing.T) {
			t.Parallel()
			test(t, driver, create(t))
		})
	}
}

func openOrders(t *testing.T, q *qiao.App, driver, dsn string) *sql.DB {
	db, err := q.OpenDB(t.Context(), driver, dsn)
	require.NoError(t, err)
	_, err = db.Exec("CREATE TABLE orders (id INT PRIMARY KEY)")
	require.NoError(t, err)
	return db
}

func countOrders(t *testing.T, db *sql.DB) (count int) {
	require.NoError(t, db.QueryRow("SELECT count(*) FROM orders").Scan(&count))
	return count
}

// movableAddress is a resolver whose single address a test can change.
type movableAddress struct{ atomic.Value }

func (m *movableAddress) Resolve(context.Context) ([]string, error) {
	return []string{m.Load().(string)}, nil
}

func TestAServiceStartsWithoutTheCoordinator(t *testing.T) {
	forEachDatabase(t, func(t *testing.T, driver, dsn string) {
		coordinator := servertest.Start(t)
		var address movableAddress
		address.Store(testenv.FreeAddress(t))
		q := connect(t, qiao.Config{Resolver: &address, ResolveEvery: 10 * time.Millisecond})
		db := openOrders(t, q, driver, dsn)
		_, err := db.ExecContext(qiao.AllowLocal(t.Context()), "INSERT INTO orders VALUES (1)")
		require.NoError(t, err)
		_, err = db.Exec("INSERT INTO orders VALUES (2)")
		require.ErrorIs(t, err, datasource.ErrLocalWrite)
		declinedOrder := func(ctx context.Context) error {
			_, err := db.ExecContext(ctx, "INSERT INTO orders VALUES (3)")
			require.NoError(t, err)
			return errDeclined
		}
		require.False(t, q.Connected())
		err = q.Run(t.Context(), "order", declinedOrder)
		require.ErrorIs(t, err, qiao.ErrUnavailable)
		require.NotErrorIs(t, err, context.DeadlineExceeded)

		address.Store(coordinator)
		require.Eventually(t, q.Connected, time.Minute, time.Millisecond)
		require.ErrorIs(t, q.Run(t.Context(), "order", declinedOrder), errDeclined)
		require.Equal(t, 1, countOrders(t, db), "the rollback must reach the database that was opened during the outage")
	})
}

func TestReplicasCreateTheUndoTableConcurrently(t *testing.T) {
	forEachDatabase(t, func(t *testing.T, driver, dsn string) {
		cfg := qiao.Config{Addresses: []string{servertest.Start(t)}}
		var replicas sync.WaitGroup
		start := make(chan struct{})
		for range 6 {
			q := connect(t, cfg)
			replicas.Go(func() {
				<-start
				_, err := q.OpenDB(t.Context(), driver, dsn)
				assert.NoError(t, err)
			})
		}
		close(start)
		replicas.Wait()
	})
}

func TestOpenDBExplainsAnUndoTableThatItCannotCreate(t *testing.T) {
	q := connect(t, qiao.Config{Addresses: []string{servertest.Start(t)}})
	_, err := q.OpenDB(t.Context(), "sqlite", t.TempDir()+"/shop.db?_pragma=query_only(1)")
	require.ErrorIs(t, err, datasource.ErrNoUndoTable)
	require.ErrorContains(t, err, "qiao undo-table")
	require.ErrorContains(t, err, "readonly")
}

func TestCloseKeepsDatabasesOpenForRunningTransactions(t *testing.T) {
	dsn := testenv.SQLite(t)
	q := connect(t, qiao.Config{Addresses: []string{servertest.Start(t)}})
	db := openOrders(t, q, "sqlite", dsn)
	runtime.GC()
	closing := func() bool {
		return errors.Is(q.Run(t.Context(), "probe", func(context.Context) error { return nil }), client.ErrClosed)
	}
	closed := make(chan error, 1)
	err := q.Run(t.Context(), "order", func(ctx context.Context) error {
		go func() { closed <- q.Close(t.Context()) }()
		require.Eventually(t, closing, time.Minute, time.Millisecond)
		_, err := db.ExecContext(ctx, "INSERT INTO orders VALUES (1)")
		require.NoError(t, err)
		return errDeclined
	})
	require.ErrorIs(t, err, errDeclined)
	require.NoError(t, <-closed)
	require.ErrorContains(t, db.Ping(), "database is closed")

	plain, err := sql.Open("sqlite", dsn)
	require.NoError(t, err)
	defer plain.Close()
	require.Zero(t, countOrders(t, plain))
	_, err = q.OpenDB(t.Context(), "sqlite", dsn)
	require.ErrorIs(t, err, client.ErrClosed)
}

func TestConnectRejectsInvalidArguments(t *testing.T) {
	_, err := qiao.Connect(t.Context(), "shop")
	require.ErrorContains(t, err, "where the coordinator is")
	_, err = qiao.Connect(t.Context(), "shop", "")
	require.ErrorContains(t, err, "host:port")

}
