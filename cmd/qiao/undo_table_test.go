package main

import (
	"bytes"
	"database/sql"
	"errors"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/datasource"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
	"github.com/qiao-tx/qiao/rm/tcc/fence"
)

func undoTable(args ...string) (string, error) { return command("undo-table", args...) }

func command(name string, args ...string) (string, error) {
	root := newRootCommand()
	var out bytes.Buffer
	root.SetOut(&out)
	root.SetArgs(append([]string{name}, args...))
	err := root.Execute()
	return out.String(), err
}

func TestFenceTable(t *testing.T) {
	t.Parallel()
	file := filepath.Join(t.TempDir(), "accounts.db")
	db, err := sql.Open("sqlite", file)
	require.NoError(t, err)
	defer func() { assert.NoError(t, db.Close()) }()
	_, err = db.Exec("CREATE TABLE account (id INTEGER PRIMARY KEY)")
	require.NoError(t, err)
	for range 2 {
		out, err := command("fence-table", "--driver", "sqlite", "--dsn", file)
		require.NoError(t, err)
		assert.Equal(t, "the database is ready for fenced actions\n", out)
	}
	_, err = db.Exec("DELETE FROM tcc_fence_log WHERE xid = 'x'")
	require.NoError(t, err)
	out, err := command("fence-table", "--driver", "pgx", "--print")
	require.NoError(t, err)
	script, err := fence.DDL("pgx")
	require.NoError(t, err)
	assert.Equal(t, script, out)
	_, err = command("fence-table", "--driver", "oracle", "--dsn", "x")
	assert.True(t, errors.As(err, new(usageError)), "%v", err)
}

// The command prepares a database for AT. Running it a second time is harmless.
func TestUndoTableMakesADatabaseReady(t *testing.T) {
	t.Parallel()
	file := filepath.Join(t.TempDir(), "orders.db")
	db, err := sql.Open("sqlite", file)
	require.NoError(t, err)
	_, err = db.Exec("CREATE TABLE orders (id INTEGER PRIMARY KEY)")
	require.NoError(t, err)
	require.NoError(t, db.Close())
	for driver, dsn := range map[string]string{"sqlite": file, "mysql": testenv.MariaDB(t), "pgx": testenv.PostgreSQL(t)} {
		for range 2 {
			out, err := undoTable("--driver", driver, "--dsn", dsn)
			require.NoError(t, err)
			assert.Equal(t, "the database is ready for AT\n", out)
		}
		db, err := sql.Open(driver, dsn)
		require.NoError(t, err)
		_, err = db.Exec("DELETE FROM undo_log WHERE xid = 'x' AND branch_id = 1")
		assert.NoError(t, err, driver)
		require.NoError(t, db.Close())
		out, err := undoTable("--driver", driver, "--dsn", dsn, "--json")
		require.NoError(t, err)
		assert.JSONEq(t, `{"ready": true, "driver": "`+driver+`"}`, out)
	}
}

// An undo table that lacks a column makes every transaction fail. No command may report that the database is ready, and
// the advice must fix the table.
func TestAnUndoTableThatLacksColumns(t *testing.T) {
	t.Parallel()
	for driver, dsn := range map[string]string{
		"mysql": testenv.MariaDB(t), "pgx": testenv.PostgreSQL(t), "sqlite": filepath.Join(t.TempDir(), "orders.db"),
	} {
		db, err := sql.Open(driver, dsn)
		require.NoError(t, err)
		t.Cleanup(func() { assert.NoError(t, db.Close()) })
		_, err = db.Exec("CREATE TABLE undo_log (branch_id BIGINT, xid VARCHAR(128), rollback_info VARCHAR(100), log_status INT)")
		require.NoError(t, err)
		_, err = undoTable("--driver", driver, "--dsn", dsn)
		require.ErrorContains(t, err, "lacks columns", driver)
		require.NotContains(t, err.Error(), "may this user create tables", driver)
		out, err := command("doctor", "--driver", driver, "--dsn", dsn, "--server", "127.0.0.1:1")
		require.ErrorIs(t, err, errUnhealthy)
		require.Contains(t, out, "PROBLEM database", driver)
		_, err = db.Exec("DROP TABLE undo_log")
		require.NoError(t, err)
		_, err = undoTable("--driver", driver, "--dsn", dsn)
		require.NoError(t, err)
		out, _ = command("doctor", "--driver", driver, "--dsn", dsn, "--server", "127.0.0.1:1")
		require.Contains(t, out, "ok      database", driver)
	}
}

func TestUndoTablePrintsItsStatements(t *testing.T) {
	t.Parallel()
	out, err := undoTable("--print")
	require.NoError(t, err)
	script, err := datasource.UndoTableDDL(datasource.MySQL)
	require.NoError(t, err)
	assert.Equal(t, script, out)
}

func TestUndoTableRefusesWhatItCannotUse(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		args  []string
		usage bool
		says  string
	}{
		{nil, true, "--dsn is missing"},
		{[]string{"--driver", "oracle", "--dsn", "x"}, true, "want mysql"},
		{[]string{"--driver", "sqlite", "--dsn", filepath.Join(t.TempDir(), "nowhere.db")}, false, "a database that exists"},
		{[]string{"--dsn", "no dsn at all"}, false, "--dsn"},
		{[]string{"--driver", "pgx", "--dsn", "postgres://h:x/"}, false, "cannot parse"},
		{[]string{"--dsn", "root@tcp(127.0.0.1:1)/orders"}, false, "no database server answers"},
		{[]string{"--driver", "pgx", "--dsn", "postgres://u:p@127.0.0.1:1/orders"}, false, "no database server answers"},
		{[]string{"--driver", "mysql", "--dsn", "postgres://u:p@127.0.0.1:1/orders"}, true, "add --driver pgx"},
		{[]string{"--dsn", "mysql://root@127.0.0.1:1/orders"}, true, "user:password@tcp(host:port)/name"},
	} {
		_, err := undoTable(c.args...)
		require.ErrorContains(t, err, c.says)
		assert.Equal(t, c.usage, errors.As(err, new(usageError)), "%v", c.args)
	}
}

func TestTheDriverFollowsFromADSNOfPostgreSQL(t *testing.T) {
	t.Parallel()
	dsn := testenv.PostgreSQL(t)
	for _, args := range [][]string{{"undo-table"}, {"fence-table"}, {"outbox-table"}, {"inbox-table"}, {"saga", "tables"}} {
		out, err := command(args[0], append(args[1:], "--json", "--dsn", dsn)...)
		require.NoError(t, err, args)
		assert.Contains(t, out, `"driver":"pgx"`)
	}
}
