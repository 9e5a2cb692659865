package datasource_test

import (
	"database/sql"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/client"
	"github.com/qiao-tx/qiao/datasource"
	"github.com/qiao-tx/qiao/internal/sqlctx"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
	"github.com/qiao-tx/qiao/protocol/xid"
)

// As on the plain driver, the writes after the procedure commit by themselves.
func TestACallbackContinuesAfterAProcedureThatCommits(t *testing.T) {
	for _, server := range testenv.MySQLServers() {
		t.Run(server.Name, func(t *testing.T) {
			dsn := server.Database(t)
			prepared(t, "mysql", dsn)
			db, err := datasource.Open(t.Context(), connect(t, client.Config{}).RM(), datasource.Config{Driver: "mysql", DSN: dsn})
			require.NoError(t, err)
			defer db.Close()
			plain, err := sql.Open("mysql", dsn)
			require.NoError(t, err)
			defer plain.Close()
			for _, statement := range []string{
				"CREATE TABLE account (id INT PRIMARY KEY, n INT)", "INSERT INTO account VALUES (1, 0)",
				"CREATE PROCEDURE book() BEGIN START TRANSACTION; UPDATE account SET n = n + 10 WHERE id = 1; COMMIT; END",
			} {
				_, err := plain.ExecContext(t.Context(), statement)
				require.NoError(t, err)
			}

			callback := xid.NewContext(sqlctx.Callback(t.Context()), "")
			tx, err := db.BeginTx(callback, nil)
			require.NoError(t, err)
			defer func() { _ = tx.Rollback() }()
			const add = "UPDATE account SET n = n + 1 WHERE id = 1"
			for _, statement := range []string{add, "CALL book()", add, add} {
				_, err := tx.ExecContext(callback, statement)
				require.NoError(t, err, statement)
			}
			require.NoError(t, tx.Commit())
			var n int
			require.NoError(t, plain.QueryRowContext(t.Context(), "SELECT n FROM account").Scan(&n))
			require.Equal(t, 13, n)
		})
	}
}
