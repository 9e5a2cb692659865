package differential

import (
	"database/sql"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/datasource"
	"github.com/qiao-tx/qiao/internal/sqlerr"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
	"github.com/qiao-tx/qiao/protocol/xid"
)

// MySQL blocks a migration while a local transaction uses the table. OceanBase (script/on-seekdb) allows the migration,
// so AT must notice it.
func TestMigrationInTheMiddleOfALocalTransaction(t *testing.T) {
	dsn := createDatabase(t, database{driver: "mysql", create: testenv.MySQL})
	admin, err := sql.Open("mysql", dsn)
	require.NoError(t, err)
	defer admin.Close()
	admin.SetMaxOpenConns(1)
	for _, text := range []string{
		"CREATE TABLE acct (id int PRIMARY KEY, n int)", "INSERT INTO acct VALUES (1, 0)", "SET lock_wait_timeout = 1",
	} {
		_, err := admin.Exec(text)
		require.NoError(t, err)
	}
	db, err := datasource.Open(t.Context(), &coordinator{}, datasource.Config{Driver: "mysql", DSN: dsn})
	require.NoError(t, err)
	defer db.Close()
	ctx := xid.NewContext(t.Context(), "127.0.0.1:8091:1")
	tx, err := db.BeginTx(ctx, nil)
	require.NoError(t, err)
	defer func() { _ = tx.Rollback() }()
	const update = "UPDATE acct SET n = n + 1 WHERE id = 1"
	_, err = tx.ExecContext(ctx, update)
	require.NoError(t, err)

	_, migration := admin.Exec("CREATE TRIGGER late AFTER UPDATE ON acct FOR EACH ROW UPDATE tally SET n = n + 1")
	_, err = tx.ExecContext(ctx, update)
	const lockTimeout = 1205
	if sqlerr.MySQLNumber(migration) == lockTimeout {
		require.NoError(t, err)
	} else {
		require.NoError(t, migration)
		require.ErrorIs(t, err, datasource.ErrUnsupported)
	}
}
