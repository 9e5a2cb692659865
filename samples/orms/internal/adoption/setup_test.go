// These tests cover the parts of an application that do not belong to its global transactions: migrations, and the other
// writers of its tables.
package adoption_test

import (
	"context"
	"database/sql"
	"testing"

	"github.com/go-sql-driver/mysql"
	_ "github.com/jackc/pgx/v5/stdlib"
	"github.com/stretchr/testify/require"
	"gorm.io/gorm"
	"gorm.io/gorm/logger"

	"github.com/qiao-tx/qiao/client"
	"github.com/qiao-tx/qiao/datasource"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
	"github.com/qiao-tx/qiao/samples/orms/ormtest"
	"github.com/qiao-tx/qiao/samples/orms/withgorm"
)

func onEachServer(t *testing.T, test func(t *testing.T, server string)) {
	for _, server := range []string{ormtest.SQLite, ormtest.MariaDB, ormtest.PostgreSQL} {
		t.Run(server, func(t *testing.T) { test(t, server) })
	}
}

// newDatabase creates a database that has only the undo table.
func newDatabase(t *testing.T, server string) (cfg datasource.Config) {
	switch server {
	case ormtest.SQLite:
		cfg = datasource.Config{Driver: "sqlite", Dialect: datasource.SQLite, DSN: testenv.SQLite(t)}
	case ormtest.PostgreSQL:
		cfg = datasource.Config{Driver: "pgx", Dialect: datasource.PostgreSQL, DSN: testenv.PostgreSQL(t)}
	case ormtest.MariaDB:
		dsn, err := mysql.ParseDSN(testenv.MariaDB(t))
		require.NoError(t, err)
		dsn.ParseTime = true       // goose needs this
		dsn.MultiStatements = true // golang-migrate needs this
		cfg = datasource.Config{Driver: "mysql", Dialect: datasource.MySQL, DSN: dsn.FormatDSN()}
	}
	plain, err := sql.Open(cfg.Driver, cfg.DSN)
	require.NoError(t, err)
	defer plain.Close()
	require.NoError(t, datasource.CreateUndoTable(t.Context(), plain, cfg.Dialect))
	return cfg
}

// startService opens a Qiao client and its database. Both are closed when the test ends.
func startService(t *testing.T, address string, cfg datasource.Config) (*client.Client, *sql.DB) {
	c, err := client.Open(t.Context(), client.Config{Addresses: []string{address}, ApplicationID: "shop"})
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, c.Close(context.Background())) })
	db, err := datasource.Open(t.Context(), c.RM(), cfg)
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, db.Close()) })
	return c, db
}

func openGORM(t *testing.T, db *sql.DB, server string) *gorm.DB {
	orm, err := withgorm.Open(db, server)
	require.NoError(t, err)
	orm.Logger = logger.Discard
	return orm
}

func number(t *testing.T, db *sql.DB, query string) (n int64) {
	t.Helper()
	require.NoError(t, db.QueryRow(query).Scan(&n))
	return n
}
