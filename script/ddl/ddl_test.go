package ddl_test

import (
	"database/sql"
	"path/filepath"
	"sync"
	"testing"

	_ "github.com/jackc/pgx/v5/stdlib"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	_ "modernc.org/sqlite"

	"github.com/qiao-tx/qiao/internal/testing/testenv"
	at "github.com/qiao-tx/qiao/script/client/at/db"
	outbox "github.com/qiao-tx/qiao/script/client/outbox/db"
	saga "github.com/qiao-tx/qiao/script/client/saga/db"
	tcc "github.com/qiao-tx/qiao/script/client/tcc/db"
	"github.com/qiao-tx/qiao/script/ddl"
)

// Create does not change an existing table. If the table lacks columns, Qiao could not use it, so Create must fail
// instead of reporting that the database is ready.
func TestATableThatLacksColumns(t *testing.T) {
	for table, scripts := range map[string]interface{ ReadFile(string) ([]byte, error) }{
		"tcc_fence_log": tcc.Scripts, "qiao_outbox_relay": outbox.Scripts, "seata_state_inst": saga.Scripts,
	} {
		db, err := sql.Open("sqlite", filepath.Join(t.TempDir(), "service.db"))
		require.NoError(t, err)
		t.Cleanup(func() { assert.NoError(t, db.Close()) })
		script, err := scripts.ReadFile("sqlite.sql")
		require.NoError(t, err)
		_, err = db.Exec("CREATE TABLE " + table + " (id INTEGER, branch_id INTEGER)")
		require.NoError(t, err)
		err = ddl.Create(t.Context(), db, string(script))
		require.ErrorIs(t, err, ddl.ErrIncomplete)
		require.ErrorContains(t, err, table)
		_, err = db.Exec("DROP TABLE " + table)
		require.NoError(t, err)
		for range 2 {
			require.NoError(t, ddl.Create(t.Context(), db, string(script)))
		}
	}
}

func TestReplicasCreateTablesConcurrently(t *testing.T) {
	db, err := sql.Open("pgx", testenv.PostgreSQL(t))
	require.NoError(t, err)
	defer db.Close()
	db.SetMaxIdleConns(6)
	for _, scripts := range []interface{ ReadFile(string) ([]byte, error) }{at.Scripts, outbox.Scripts, saga.Scripts, tcc.Scripts} {
		script, err := scripts.ReadFile("postgresql.sql")
		require.NoError(t, err)
		var replicas sync.WaitGroup
		for range 6 {
			replicas.Go(func() { assert.NoError(t, ddl.Create(t.Context(), db, string(script))) })
		}
		replicas.Wait()
	}
}

// SQLite stores the text of each CREATE TABLE statement, and xorm parses that text to find the columns. It mistakes a
// comment, a UNIQUE constraint or a line after the primary key for a column, so the scripts must not have them.
func TestXormReadsTheTablesOfSQLite(t *testing.T) {
	for _, scripts := range []interface{ ReadFile(string) ([]byte, error) }{at.Scripts, outbox.Scripts, tcc.Scripts} {
		script, err := scripts.ReadFile("sqlite.sql")
		require.NoError(t, err)
		for _, statement := range ddl.Statements(string(script)) {
			assert.NotRegexp(t, `--|\n *UNIQUE|\)\n\)$`, statement)
		}
	}
}

func TestStatements(t *testing.T) {
	require.Equal(t, []string{"CREATE TABLE a (\n  note VARCHAR(9) DEFAULT ';'\n)", "CREATE INDEX b ON a (note)"},
		ddl.Statements("-- A comment; with a semicolon;\nCREATE TABLE a (\n-- inside\n  note VARCHAR(9) DEFAULT ';'\n);\n\nCREATE INDEX b ON a (note);"))
	require.Empty(t, ddl.Statements("-- nothing\n"))
}

func TestStatementsWithCRLF(t *testing.T) {
	require.Equal(t, []string{"CREATE TABLE a (\n  id INT\n)", "CREATE INDEX b ON a (id)"},
		ddl.Statements("-- A comment\r\nCREATE TABLE a (\r\n  id INT\r\n);\r\n\r\nCREATE INDEX b ON a (id);\r\n"))
}
