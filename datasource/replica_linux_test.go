package datasource_test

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
	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/client"
	"github.com/qiao-tx/qiao/datasource"
	"github.com/qiao-tx/qiao/datasource/internal/dialect"
	mysqldialect "github.com/qiao-tx/qiao/datasource/internal/dialect/mysql"
	"github.com/qiao-tx/qiao/datasource/internal/dialect/postgres"
	"github.com/qiao-tx/qiao/datasource/internal/sidepool"
	qiaopgx "github.com/qiao-tx/qiao/datasource/pgx"
	"github.com/qiao-tx/qiao/internal/testing/syncbuf"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
	"github.com/qiao-tx/qiao/tm"
)

const readPrice = "SELECT n FROM price WHERE id = 1"

// createPrices creates the table that readPrice reads, and returns a shop with a plain connection pool.
func createPrices(t *testing.T, driver, dsn string) *shop {
	prepared(t, driver, dsn)
	db, err := sql.Open(driver, dsn)
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, db.Close()) })
	admin := &shop{T: t, db: db}
	admin.exec(t.Context(), "CREATE TABLE price (id INT PRIMARY KEY, n INT)")
	admin.exec(t.Context(), "INSERT INTO price VALUES (1, 10)")
	return admin
}

func connectShop(t *testing.T, cfg datasource.Config) *shop {
	c := connect(t, client.Config{})
	db := byOpen(t, c, cfg)
	t.Cleanup(func() { require.NoError(t, db.Close()) })
	return &shop{T: t, tm: c.TM(), driver: cfg.Driver, db: db}
}

func (s *shop) inGlobal(work func(context.Context) error) error {
	return s.tm.Run(s.Context(), tm.Options{}, work)
}

func (s *shop) readPrice(ctx context.Context) error {
	return s.db.QueryRowContext(ctx, readPrice).Scan(new(int))
}

// testQueriesOnReplica checks queries with and without CommittedReads on a server that is already a replica.
func testQueriesOnReplica(t *testing.T, driver, dsn string) {
	t.Run("refused by default", func(t *testing.T) {
		s := connectShop(t, datasource.Config{Driver: driver, DSN: dsn})
		stmt, err := s.db.Prepare(readPrice)
		require.NoError(t, err)
		defer stmt.Close()
		for name, read := range map[string]func(context.Context) error{
			"autocommit":  s.readPrice,
			"aggregate":   s.autocommit("SELECT count(*) FROM price"),
			"recursive":   s.autocommit("WITH RECURSIVE p AS (SELECT n FROM price UNION SELECT n FROM p) SELECT * FROM p"),
			"transaction": s.explicit(nil, readPrice),
			"read-only":   s.explicit(&sql.TxOptions{ReadOnly: true, Isolation: sql.LevelRepeatableRead}, readPrice),
			"prepared":    s.explicit(nil, stmt),
		} {
			err := s.inGlobal(read)
			require.ErrorIs(t, err, datasource.ErrReplicaRead, name)
			require.ErrorContains(t, err, "AllowDirty", name)
			require.NoError(t, s.inGlobal(func(ctx context.Context) error { return read(datasource.AllowDirty(ctx)) }), name)
			require.NoError(t, read(t.Context()), name)
		}
		require.ErrorIs(t, s.inGlobal(s.autocommit(readPrice+"; "+readPrice)), datasource.ErrReplicaRead)
		require.NoError(t, s.inGlobal(s.autocommit("SELECT 1")))
	})
	t.Run("refused under LockReads", func(t *testing.T) {
		s := connectShop(t, datasource.Config{Driver: driver, DSN: dsn, Isolation: datasource.LockReads})
		require.ErrorIs(t, s.inGlobal(s.readPrice), datasource.ErrReplicaRead)
	})
	for name, c := range map[string]struct {
		isolation datasource.Isolation
		warnings  int
	}{
		"without CommittedReads":           {},
		"LockReads without CommittedReads": {isolation: datasource.LockReads, warnings: 1},
	} {
		t.Run(name, func(t *testing.T) {
			var log syncbuf.Buffer
			s := connectShop(t, datasource.Config{
				Driver: driver, DSN: dsn, Without: client.CommittedReads, Isolation: c.isolation, Log: slog.New(slog.NewTextHandler(&log, nil)),
			})
			s.db.SetMaxIdleConns(0) // a new connection must not warn again
			if c.isolation == datasource.LockReads && driver == "pgx" {
				// A standby rejects the locking clause, so the query fails before Qiao checks for a replica.
				require.ErrorContains(t, s.inGlobal(s.readPrice), "read-only transaction")
				require.NotContains(t, log.String(), "read-only replica")
				return
			}
			for range 2 {
				err := s.inGlobal(s.readPrice)
				require.NotErrorIs(t, err, datasource.ErrReplicaRead)
				if c.isolation != datasource.LockReads { // the server may reject the locking clause
					require.NoError(t, err)
				}
			}
			require.Equal(t, c.warnings, strings.Count(log.String(), "read-only replica"))
		})
	}
}

func TestQueriesOnAPostgreSQLStandby(t *testing.T) {
	t.Parallel()
	_, primary := testenv.OwnPostgreSQL(t)
	createPrices(t, "pgx", primary)
	standby := testenv.PostgreSQLReplica(t, primary)
	testQueriesOnReplica(t, "pgx", standby)

	c := connect(t, client.Config{})
	pool, err := qiaopgx.Open(t.Context(), c.RM(), datasource.Config{DSN: standby})
	require.NoError(t, err)
	defer pool.Close()
	s := &shop{T: t, tm: c.TM(), db: pool.DB()}
	reads := map[string]func(context.Context) error{
		"database/sql": s.readPrice,
		"pgx":          func(ctx context.Context) error { return pool.QueryRow(ctx, readPrice).Scan(new(int)) },
		"batch": func(ctx context.Context) error {
			var batch pgx.Batch
			batch.Queue("SELECT 1")
			batch.Queue(readPrice)
			return pool.SendBatch(ctx, &batch).Close()
		},
	}
	for name, read := range reads {
		require.ErrorIs(t, s.inGlobal(read), datasource.ErrReplicaRead, name)
	}
	s.exec(t.Context(), "SELECT pg_promote()")
	for name, read := range reads {
		require.NoError(t, s.inGlobal(read), name)
	}
}

func TestQueriesOnADemotedMySQLPrimary(t *testing.T) {
	for _, server := range testenv.OwnMySQLServers() {
		t.Run(server.Name, func(t *testing.T) {
			dsn := server.Database(t)
			admin := createPrices(t, "mysql", dsn)
			s := connectShop(t, datasource.Config{Driver: "mysql", DSN: dsn, MaxConns: 1})
			require.NoError(t, s.inGlobal(s.readPrice))
			oldConnection := s.session()

			defer admin.exec(t.Context(), "SET GLOBAL read_only = 0")
			admin.exec(t.Context(), "SET GLOBAL read_only = 1")
			if server.Name == "MySQL" {
				admin.exec(t.Context(), "SET GLOBAL super_read_only = 1")
			}
			testQueriesOnReplica(t, "mysql", dsn)
			require.Eventually(t, func() bool { return errors.Is(s.inGlobal(s.readPrice), datasource.ErrReplicaRead) }, testTimeout, 20*time.Millisecond)
			require.NotEqual(t, oldConnection, s.session(), "the pool must reconnect to find the new primary")

			admin.exec(t.Context(), "SET GLOBAL read_only = 0")
			require.NoError(t, s.inGlobal(s.readPrice))
		})
	}
}

// checkSpy is a MySQL connector that counts the replica checks, and fails them if err is set.
type checkSpy struct {
	driver.Connector
	err    error
	checks atomic.Int64
}

func (s *checkSpy) Connect(ctx context.Context) (driver.Conn, error) {
	conn, err := s.Connector.Connect(ctx)
	if err != nil {
		return nil, err
	}
	return spiedConn{conn.(mysqlConn), s}, nil
}

type spiedConn struct {
	mysqlConn
	spy *checkSpy
}

func (c spiedConn) QueryContext(ctx context.Context, query string, args []driver.NamedValue) (driver.Rows, error) {
	if strings.Contains(query, "'%read_only'") {
		c.spy.checks.Add(1)
		if c.spy.err != nil {
			return nil, c.spy.err
		}
	}
	return c.mysqlConn.QueryContext(ctx, query, args)
}

func TestTheReplicaCheckIsCachedAndFailsClosed(t *testing.T) {
	dsn := testenv.MariaDB(t)
	createPrices(t, "mysql", dsn)
	inner, err := mysql.MySQLDriver{}.OpenConnector(dsn)
	require.NoError(t, err)
	failure := errors.New("the check failed")
	for name, c := range map[string]struct {
		onlyWarns      bool // under LockReads without CommittedReads
		checkErr, want error
	}{
		"success":                               {},
		"failure":                               {checkErr: failure, want: failure},
		"failure of a check that only warns":    {onlyWarns: true, checkErr: failure},
		"disconnect in a check that only warns": {onlyWarns: true, checkErr: mysql.ErrInvalidConn, want: mysql.ErrInvalidConn},
	} {
		t.Run(name, func(t *testing.T) {
			spy := &checkSpy{Connector: inner, err: c.checkErr}
			app := connect(t, client.Config{})
			cfg := datasource.Config{Driver: "mysql", DSN: dsn}
			if c.onlyWarns {
				cfg.Isolation, cfg.Without = datasource.LockReads, client.CommittedReads
			}
			connector, err := datasource.Wrap(t.Context(), app.RM(), spy, cfg)
			require.NoError(t, err)
			s := &shop{T: t, tm: app.TM(), db: sql.OpenDB(connector)}
			defer s.db.Close()
			start := time.Now()
			for range 10 {
				require.ErrorIs(t, s.inGlobal(s.readPrice), c.want)
			}
			require.Positive(t, spy.checks.Load())
			if c.want == nil {
				require.LessOrEqual(t, spy.checks.Load(), 1+int64(time.Since(start)/time.Second))
			}
		})
	}
}

func TestIsReplicaInAReadOnlySessionOfThePrimary(t *testing.T) {
	test := func(t *testing.T, d dialect.ReplicaDetector, driver, dsn, setSession string) {
		db, err := sql.Open(driver, dsn)
		require.NoError(t, err)
		defer db.Close()
		_, err = db.Exec("CREATE TABLE item (id INT PRIMARY KEY)")
		require.NoError(t, err)
		conn, err := db.Conn(t.Context())
		require.NoError(t, err)
		defer conn.Close()
		s := sidepool.SessionOn(conn)
		for _, statement := range []string{setSession + " TRANSACTION ISOLATION LEVEL REPEATABLE READ, READ ONLY", "BEGIN"} {
			_, err = s.Exec(t.Context(), statement)
			require.NoError(t, err)
		}

		replica, err := d.IsReplica(t.Context(), s)
		require.NoError(t, err)
		require.False(t, replica)

		_, err = db.Exec("INSERT INTO item VALUES (1)")
		require.NoError(t, err)
		count, err := dialect.QueryText(t.Context(), s, "SELECT count(*) FROM item")
		require.NoError(t, err)
		require.Equal(t, "1", count, "the check must not start the snapshot")
	}
	t.Run("PostgreSQL", func(t *testing.T) {
		test(t, new(postgres.Dialect), "pgx", testenv.PostgreSQL(t), "SET SESSION CHARACTERISTICS AS")
	})
	for _, server := range testenv.MySQLServers() {
		t.Run(server.Name, func(t *testing.T) { test(t, new(mysqldialect.Dialect), "mysql", server.Database(t), "SET SESSION") })
	}
}
