package undolog

import (
	"database/sql/driver"
	"testing"
	"time"

	gomysql "github.com/go-sql-driver/mysql"
	"github.com/jackc/pgx/v5/stdlib"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/datasource/internal/dialect"
	"github.com/qiao-tx/qiao/datasource/internal/dialect/mysql"
	"github.com/qiao-tx/qiao/datasource/internal/dialect/postgres"
	"github.com/qiao-tx/qiao/datasource/internal/sidepool"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
	_ "github.com/qiao-tx/qiao/datasource/sqlparse/tidb"
	"github.com/qiao-tx/qiao/internal/phasetwo"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/rm"
)

func TestOnlyAnExpectedRecordIsMissed(t *testing.T) {
	t.Run("PostgreSQL", func(t *testing.T) { testMissing(t, postgres.New(), new(stdlib.Driver), testenv.PostgreSQL(t)) })
	t.Run("MariaDB", func(t *testing.T) {
		d, err := mysql.New(sqlparse.MySQL)
		require.NoError(t, err)
		testMissing(t, d, gomysql.MySQLDriver{}, testenv.MariaDB(t))
	})
}

func openLog(t *testing.T, d dialect.Dialect, opener driver.DriverContext, dsn string) (*Log, *sidepool.Pool) {
	ctx := t.Context()
	connector, err := opener.OpenConnector(dsn)
	require.NoError(t, err)
	pool := sidepool.New(connector, d, sidepool.Options{})
	t.Cleanup(func() { pool.Close() })
	require.NoError(t, Create(ctx, pool.DB, d.ID()))
	require.NoError(t, pool.Do(ctx, func(s *sidepool.Session) error { _, err := d.Open(ctx, s, "db"); return err }))
	l, err := Open(ctx, pool, d, Options{Compressor: "zip"})
	require.NoError(t, err)
	t.Cleanup(l.Close)
	return l, pool
}

func testMissing(t *testing.T, d dialect.Dialect, opener driver.DriverContext, dsn string) {
	ctx := t.Context()
	l, pool := openLog(t, d, opener, dsn)
	key := Key{XID: "x", BranchID: 1}
	insert := func() {
		require.NoError(t, pool.Do(ctx, func(s *sidepool.Session) error { return l.insertTombstone(ctx, s, key) }))
	}
	misses := func() bool {
		missing := &phasetwo.Missing{Context: ctx}
		status, err := l.Commit(missing, rm.Branch{XID: key.XID, ID: key.BranchID})
		require.NoError(t, err)
		require.Equal(t, protocol.BranchPhaseTwoCommitted, status)
		return missing.Marked()
	}

	require.False(t, misses(), "phase one has failed, still runs, or ran elsewhere")
	insert()
	l.Expect(key)
	require.False(t, misses())
	require.False(t, misses(), "a repeated request")
	l.Expect(key)
	require.True(t, misses())

	insert()
	kept, lost := &deletion{key: key}, &deletion{key: Key{XID: "x", BranchID: 2}, writtenAt: time.Now().Add(-time.Second)}
	require.NoError(t, l.deleteCommitted(ctx, []*deletion{kept, lost}))
	require.False(t, kept.absent)
	require.True(t, lost.absent)
}
