package isolation

import (
	"context"
	"crypto/rand"
	"database/sql"
	"testing"
	"time"

	_ "github.com/go-sql-driver/mysql" // driver "mysql"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	_ "modernc.org/sqlite" // driver "sqlite"

	"github.com/qiao-tx/qiao/client"
	"github.com/qiao-tx/qiao/datasource"
	"github.com/qiao-tx/qiao/internal/testing/leaks"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
)

func TestMain(m *testing.M) { leaks.VerifyTestMain(m) }

// patience is the timeout after which a hanging test fails.
const patience = 2 * time.Minute

// testDatabase describes how to open one database, with or without global transactions.
type testDatabase struct{ name, driver, dsn string }

// createDatabases creates two SQLite files and a MariaDB database, and runs the statements in tables on each.
func createDatabases(t *testing.T, tables ...string) []testDatabase {
	t.Helper()
	all := []testDatabase{{"SQLite 1", "sqlite", testenv.SQLite(t)}, {"SQLite 2", "sqlite", testenv.SQLite(t)}, {"MariaDB", "mysql", testenv.MariaDB(t)}}
	for _, p := range all {
		p.create(t, tables...)
	}
	return all
}

// create creates the undo table and runs the statements.
func (p testDatabase) create(t testing.TB, tables ...string) {
	t.Helper()
	db, err := sql.Open(p.driver, p.dsn)
	require.NoError(t, err)
	dialect, err := datasource.DialectOf(p.driver)
	require.NoError(t, err)
	require.NoError(t, datasource.CreateUndoTable(t.Context(), db, dialect))
	for _, table := range tables {
		_, err := db.ExecContext(t.Context(), table)
		require.NoError(t, err)
	}
	require.NoError(t, db.Close())
}

// openPlain opens a pool that bypasses Qiao.
func (p testDatabase) openPlain(t testing.TB) *sql.DB {
	db, err := sql.Open(p.driver, p.dsn)
	require.NoError(t, err)
	t.Cleanup(func() { assert.NoError(t, db.Close()) })
	return db
}

// service is a process of an application: a client with its databases.
type service struct {
	client *client.Client
	dbs    []*sql.DB
}

func start(t testing.TB, address string, places []testDatabase, cfg datasource.Config) *service {
	t.Helper()
	c, err := client.Open(t.Context(), client.Config{Addresses: []string{address}, ApplicationID: "test-" + rand.Text()})
	require.NoError(t, err)
	s := &service{client: c}
	cfg.BusyWait = patience
	for _, p := range places {
		cfg.Driver, cfg.DSN = p.driver, p.dsn
		db, err := datasource.Open(t.Context(), c.RM(), cfg)
		require.NoError(t, err)
		s.dbs = append(s.dbs, db)
	}
	t.Cleanup(func() {
		ctx, cancel := context.WithTimeout(context.Background(), patience)
		defer cancel()
		assert.NoError(t, c.Close(ctx))
		for _, db := range s.dbs {
			assert.NoError(t, db.Close())
		}
	})
	return s
}
