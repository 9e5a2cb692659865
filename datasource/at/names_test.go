package at_test

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
)

// Each tenant has a separate schema, and each transaction selects a schema through search_path.
func TestSearchPath(t *testing.T) {
	ddl := []string{}
	for _, tenant := range []string{"one", "two"} {
		ddl = append(ddl, "CREATE SCHEMA "+tenant, "CREATE TABLE "+tenant+".bill (id INT PRIMARY KEY, total INT)", "INSERT INTO "+tenant+".bill VALUES (1, 1)")
	}
	e := onPostgres(t, settings{}, append(ddl, "CREATE TABLE bill (id INT PRIMARY KEY, note TEXT)", "INSERT INTO bill VALUES (1, 'public')")...)
	e.db.SetMaxOpenConns(1)
	all := "SELECT * FROM one.bill UNION ALL SELECT * FROM two.bill"
	ctx, x := e.global()
	for range 2 {
		for _, path := range []string{"SET LOCAL search_path TO one", "SET LOCAL search_path = two, public", "SELECT set_config('search_path', 'one', true)", "SET SCHEMA 'two'"} {
			tx, err := e.db.BeginTx(ctx, nil)
			require.NoError(t, err)
			_, err = tx.ExecContext(ctx, path)
			require.NoError(t, err)
			_, err = tx.ExecContext(ctx, "UPDATE bill SET total = total + 1")
			require.NoError(t, err, path)
			require.NoError(t, tx.Commit())
		}
		_, err := e.db.ExecContext(t.Context(), "RESET search_path")
		require.NoError(t, err)
		e.exec(ctx, "UPDATE bill SET note = 'x'")
	}
	assert.Equal(t, "1|5\n1|5\n", e.dump(all))
	e.tc.rollback(x)
	assert.Equal(t, "1|1\n1|1\n", e.dump(all))
	assert.Equal(t, "1|public\n", e.dump("SELECT * FROM bill"))
}

// A temporary table is private to its session, even if it hides a real table.
func TestTemporaryTables(t *testing.T) {
	onEachDatabase(t, settings{}, stock, func(t *testing.T, e *env) {
		before := e.dump(allStock)
		ctx, x := e.global()
		conn, err := e.db.Conn(ctx)
		require.NoError(t, err)
		defer conn.Close()
		run := func(statement string) {
			_, err := conn.ExecContext(ctx, statement)
			require.NoError(t, err, statement)
		}
		run("CREATE TEMPORARY TABLE picked (id INTEGER)")
		run("INSERT INTO picked VALUES (1), (3)")
		run("UPDATE picked SET id = 2 WHERE id = 3")
		run("UPDATE stock SET n = 0 WHERE id IN (SELECT id FROM picked)")
		if e.dialect == schema.MySQL {
			_, err := conn.ExecContext(ctx, "UPDATE picked JOIN stock ON stock.id = picked.id SET stock.n = 5")
			require.ErrorIs(t, err, sqlparse.ErrUnsupported)
		}
		if e.dialect == schema.PostgreSQL {
			_, err := conn.ExecContext(ctx, "WITH gone AS (DELETE FROM stock RETURNING id) INSERT INTO picked SELECT id FROM gone")
			require.ErrorIs(t, err, sqlparse.ErrUnsupported)
		}
		run("DELETE FROM picked WHERE id = 1")
		assert.Len(t, e.tc.branchesOf(x), 1)
		assert.NotEqual(t, before, e.dump(allStock))
		run("CREATE TEMPORARY TABLE stock (id INTEGER, n INTEGER)")
		run("INSERT INTO stock VALUES (1, 1)")
		run("DELETE FROM stock")
		assert.Len(t, e.tc.branchesOf(x), 1)
		if e.dialect == schema.MySQL {
			run("DROP TEMPORARY TABLE stock")
			run("UPDATE stock SET n = 7 WHERE id = 2")
		}
		var n int
		require.NoError(t, conn.QueryRowContext(ctx, "SELECT COUNT(*) FROM picked").Scan(&n))
		assert.Equal(t, 1, n)
		e.tc.rollback(x)
		assert.Equal(t, before, e.dump(allStock))
	})
}

// AT refuses changes after a USE of another database. Phase two would look for the rows and the undo record in the data
// source's database, and find nothing to undo.
func TestUseOfAnotherDatabase(t *testing.T) {
	onMySQL(t, settings{}, stock, func(t *testing.T, e *env) {
		own := strings.TrimSpace(e.dump("SELECT DATABASE()"))
		other := own + "_b"
		e.run("CREATE DATABASE " + other)
		defer e.run("DROP DATABASE " + other)
		for _, table := range []string{"stock", "undo_log"} {
			e.run("CREATE TABLE " + other + "." + table + " LIKE " + table)
		}
		e.run("INSERT INTO " + other + ".stock SELECT * FROM stock")
		e.db.SetMaxOpenConns(1)
		_, err := e.db.Exec("USE " + other)
		require.NoError(t, err)
		ctx, x := e.global()
		for _, statement := range []string{
			"UPDATE stock SET n = 0", "DELETE FROM stock", "INSERT INTO stock (id, n) VALUES (9, 9)", "SELECT * FROM stock FOR UPDATE",
			"UPDATE " + own + ".stock SET n = 0", "UPDATE stock AS a JOIN stock AS b ON a.id = b.id SET a.n = 0",
		} {
			_, err = e.db.ExecContext(ctx, statement)
			require.ErrorIs(t, err, sqlparse.ErrUnsupported, statement)
			require.ErrorContains(t, err, other, statement)
		}
		_, err = e.db.Exec("USE " + own)
		require.NoError(t, err)
		e.exec(ctx, "UPDATE stock SET n = 0")
		e.tc.rollback(x)
		want := e.dump("SELECT id, n FROM " + other + ".stock ORDER BY id")
		require.Contains(t, want, "1|10\n")
		require.Equal(t, want, e.dump("SELECT id, n FROM stock ORDER BY id"))
	})
}
