package at_test

import (
	"context"
	"slices"
	"strings"
	"testing"

	"github.com/go-sql-driver/mysql"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/datasource/at"
	"github.com/qiao-tx/qiao/datasource/meta"
	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
	"github.com/qiao-tx/qiao/rm"
)

// onEachServer is onEachDatabase with MySQL 5.7 as well.
func onEachServer(t *testing.T, s settings, ddl []string, test func(t *testing.T, e *env)) {
	t.Helper()
	parts := partsOnEach(s, ddl, test)
	parts["oldest MySQL"] = func(t *testing.T) { test(t, openMySQL(t, testenv.OldestMySQL(t), s, ddl)) }
	testenv.Together(t, parts)
}

func openMySQL(t *testing.T, dsn string, s settings, ddl []string) *env {
	t.Helper()
	cfg, err := mysql.ParseDSN(dsn)
	require.NoError(t, err)
	if s.dsn != nil {
		s.dsn(cfg)
	}
	plain, err := mysql.NewConnector(cfg)
	require.NoError(t, err)
	inner, err := at.NewMySQL(cfg)
	require.NoError(t, err)
	return open(t, schema.MySQL, inner, plain, s, ddl)
}

// sortedRows returns a table's rows as sorted lines, so that they can be compared regardless of their order.
func (e *env) sortedRows(table string) []string {
	e.t.Helper()
	return slices.Sorted(strings.Lines(e.dump("SELECT * FROM " + table)))
}

// requireUndone runs a statement that must change a table, rolls it back, and checks that the table is restored.
func (e *env) requireUndone(table, statement string, args ...any) {
	e.t.Helper()
	before := e.sortedRows(table)
	ctx, x := e.global()
	e.exec(ctx, statement, args...)
	require.NotEqual(e.t, before, e.sortedRows(table), statement)
	e.tc.rollback(x)
	require.Equal(e.t, before, e.sortedRows(table), statement)
}

func (e *env) fails(ctx context.Context, want error, statement string, args ...any) {
	e.t.Helper()
	_, err := e.db.ExecContext(ctx, statement, args...)
	require.ErrorIs(e.t, err, want, statement)
}

func TestKeysWithSeparators(t *testing.T) {
	onEachServer(t, shortLockWaits, []string{"CREATE TABLE sku (code VARCHAR(40) PRIMARY KEY, n INT)"}, func(t *testing.T, e *env) {
		for _, code := range []string{"red,XL", "a;b:c", ",", ""} {
			e.requireUndone("sku", "INSERT INTO sku VALUES (?, 1)", code)
			e.run("INSERT INTO sku VALUES (?, 1)", code)
			ctx, x := e.global()
			e.exec(ctx, "UPDATE sku SET n = 2 WHERE code = ?", code)
			other, _ := e.global()
			e.fails(other, rm.ErrLockConflict, "DELETE FROM sku")
			e.tc.rollback(x)
		}
		e.requireUndone("sku", "UPDATE sku SET n = 2")
		e.requireUndone("sku", "DELETE FROM sku")
	})
}

var link = []string{
	"CREATE TABLE link (a INT NOT NULL, b INT NOT NULL, c INT NOT NULL, n INT, UNIQUE (n), UNIQUE (a, b))",
	"INSERT INTO link VALUES (1, 1, 1, NULL), (1, 2, 2, NULL)",
}

func TestAUniqueIndexAsTheKey(t *testing.T) {
	onEachServer(t, shortLockWaits, link, func(t *testing.T, e *env) {
		e.requireUndone("link", "INSERT INTO link VALUES (2, 1, 3, 1), (2, 2, 4, NULL)")
		e.requireUndone("link", "UPDATE link SET n = b")
		e.requireUndone("link", "UPDATE link SET a = a + 10")
		e.requireUndone("link", "DELETE FROM link WHERE b = 2")

		ctx, x := e.global()
		e.exec(ctx, "UPDATE link SET c = 7 WHERE b = 1")
		other, _ := e.global()
		local := at.WithGlobalLocks(t.Context())
		for _, ctx := range []context.Context{other, local} {
			e.fails(ctx, rm.ErrLockConflict, "UPDATE link SET c = 8")
			e.fails(ctx, rm.ErrLockConflict, "SELECT c FROM link FOR UPDATE")
		}
		// Work outside of global transactions is never undone, so it may change a unique index that serves as the key.
		e.fails(local, rm.ErrLockConflict, "UPDATE link SET a = a + 1")
		e.exec(local, "UPDATE link SET a = a + 1 WHERE b = 2")
		e.exec(local, "UPDATE link SET a = 5 WHERE b = 2")
		e.exec(local, "INSERT INTO link (a, b, c) SELECT MAX(a) + 1, 1, 9 FROM link")
		e.run("CREATE VIEW part AS SELECT c FROM link")
		if e.dialect != schema.SQLite {
			e.fails(other, rm.ErrLockConflict, "SELECT c FROM part FOR UPDATE")
		}
		e.tc.rollback(x)
		assert.Equal(t, "1|1\n5|2\n6|9\n", e.dump("SELECT a, c FROM link ORDER BY a"))
	})
}

func TestAMigrationGivesATableAnotherKey(t *testing.T) {
	onEachServer(t, shortLockWaits, nil, func(t *testing.T, e *env) {
		migrations := []string{"CREATE UNIQUE INDEX better ON link (c)"}
		if e.dialect != schema.SQLite {
			migrations = append(migrations, "ALTER TABLE link ADD PRIMARY KEY (b, a)", "ALTER TABLE link ADD id SERIAL PRIMARY KEY")
		}
		for i, migration := range migrations {
			e.run(link[0])
			e.run(link[1])
			first := e.reopen(shortLockWaits)
			ctx, x := first.global()
			first.exec(ctx, "UPDATE link SET c = 7 WHERE b = 1")
			first.exec(ctx, "INSERT INTO link VALUES (3, 3, 3, 3)")
			e.run(migration)

			// The second data source also takes over phase two.
			second := e.reopen(settings{config: func(c *at.Config) { shortLockWaits.config(c); c.Coordinator = first.tc }})
			other, _ := first.global()
			second.fails(other, rm.ErrLockConflict, "DELETE FROM link WHERE b = 1")
			if i < 2 {
				second.fails(other, rm.ErrLockConflict, "UPDATE link SET n = 1 WHERE b = 1")
			}
			first.tc.rollback(x)
			assert.Equal(t, "1|1\n2|2\n", e.dump("SELECT b, c FROM link ORDER BY b"), migration)
			e.run("DROP TABLE link")
		}
	})
}

func TestIndexesThatAreNoKeys(t *testing.T) {
	e := onPostgres(t, settings{}, "CREATE TABLE t (a INT NOT NULL, b INT UNIQUE, c INT NOT NULL UNIQUE DEFERRABLE)",
		"CREATE UNIQUE INDEX ON t (a) WHERE a > 1", "CREATE UNIQUE INDEX ON t ((a + c))", "INSERT INTO t VALUES (1, 1, 1), (1, 2, 2)")
	_, err := e.plain.Exec("CREATE UNIQUE INDEX CONCURRENTLY ON t (a)") // This fails, and leaves an invalid index.
	require.Error(t, err)
	ctx, _ := e.global()
	e.fails(ctx, meta.ErrNoPrimaryKey, "DELETE FROM t")
}

func TestKeysFromColumnDefaults(t *testing.T) {
	ddl := []string{"CREATE TABLE seen (n INT, since TIMESTAMP DEFAULT CURRENT_TIMESTAMP, PRIMARY KEY (n, since))"}
	onEachServer(t, settings{}, ddl, func(t *testing.T, e *env) {
		e.requireUndone("seen", "INSERT INTO seen (n) VALUES (1), (?)", 2)
		if strings.Contains(t.Name(), "oldest") {
			return // The oldest MySQL supports no other computed defaults.
		}
		e.run("CREATE TABLE doc (id " + map[schema.Dialect]string{
			schema.MySQL: "BINARY(16) DEFAULT (UNHEX(REPLACE(UUID(),'-','')))", schema.SQLite: "BLOB DEFAULT (randomblob(16))",
			schema.PostgreSQL: "UUID DEFAULT gen_random_uuid()",
		}[e.dialect] + " PRIMARY KEY, n INT UNIQUE, v INT)")
		e.run("INSERT INTO doc (n) VALUES (1)")
		statements := []string{"INSERT INTO doc (n) VALUES (2), (3); -- two", "INSERT INTO doc (n) SELECT n + 1 FROM doc"}
		if e.dialect == schema.MySQL {
			statements = append(statements, "INSERT INTO doc VALUES (DEFAULT, 2, 0), ('given', 3, 0)", "INSERT doc SET n = 2, v = n",
				"INSERT INTO doc () VALUES (), ()", "INSERT IGNORE INTO doc (v) VALUES (1)", "REPLACE INTO doc (n) VALUES (1)",
				"INSERT INTO doc (n) VALUES (1), (NULL) ON DUPLICATE KEY UPDATE v = VALUES(n)",
				"INSERT INTO doc SET n = 1 ON DUPLICATE KEY UPDATE v = VALUES(n)")
		} else {
			statements = append(statements, "INSERT INTO doc DEFAULT VALUES", "INSERT INTO doc (n) VALUES (1), (2) ON CONFLICT (n) DO UPDATE SET v = 1",
				"INSERT INTO doc (v) VALUES (1) ON CONFLICT DO NOTHING")
		}
		for _, statement := range statements {
			e.requireUndone("doc", statement)
		}
	})
}
