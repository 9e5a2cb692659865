package at_test

import (
	"context"
	"database/sql"
	"testing"

	"github.com/go-sql-driver/mysql"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
)

func TestEverydayInsertsOfQueriedRows(t *testing.T) {
	checkEveryday(t, []everyday{
		{"INSERT INTO product (code, n) SELECT code || '2', n + ? FROM price WHERE n > ? ORDER BY code", []any{1, 100}, "SQLite PostgreSQL"},
		{"INSERT INTO product (code, n) SELECT code || 'x', n FROM product", nil, "SQLite PostgreSQL"},
		{"INSERT INTO product (id, code, n) SELECT n, 'k' || code, 1 FROM price RETURNING id, code", nil, "SQLite PostgreSQL"},
		{"INSERT INTO product (code, n) SELECT code, n FROM price WHERE true ON CONFLICT DO NOTHING", nil, "SQLite PostgreSQL"},
		{"INSERT OR IGNORE INTO product (code, n) SELECT code, n FROM price", nil, "SQLite"},
		{"WITH dear AS (SELECT code, n FROM price WHERE n > ?) INSERT INTO product (code, n) SELECT code || 'd', n FROM dear", []any{100}, "SQLite PostgreSQL"},
		{"WITH dear (k) AS (SELECT code FROM price) INSERT INTO product (code, n) VALUES ((SELECT max(k) || '!' FROM dear), ?)", []any{7}, "SQLite PostgreSQL"},
		{"INSERT INTO product (code) SELECT code FROM price WHERE n < 0", nil, "SQLite PostgreSQL"},
		{"INSERT INTO product AS p (code) SELECT code || 'p' FROM price", nil, "SQLite PostgreSQL"},
		{"INSERT INTO product AS p (code) VALUES ('p') RETURNING id", nil, "SQLite PostgreSQL"},
	})
}

func TestEverydayChangesThroughOtherTables(t *testing.T) {
	checkEveryday(t, []everyday{
		{"UPDATE product SET n = price.n FROM price WHERE price.code = product.code", nil, "SQLite PostgreSQL"},
		{"UPDATE product AS p SET n = p.n + q.n * ? FROM price AS q WHERE q.code = p.code AND q.n > ?", []any{2, 100}, "SQLite PostgreSQL"},
		{"UPDATE product AS p SET n = 0 FROM price q JOIN price r ON r.n <= q.n WHERE q.code = p.code RETURNING id", nil, "SQLite PostgreSQL"},
		{"UPDATE product AS p SET n = q.total FROM (SELECT code, sum(n) AS total FROM price GROUP BY code) AS q WHERE q.code = p.code", nil, "SQLite PostgreSQL"},
		{"UPDATE product SET n = 0 FROM price WHERE price.n < 0", nil, "SQLite PostgreSQL"},
		{"WITH dear AS (SELECT code FROM price WHERE n > ?) UPDATE product SET n = ? WHERE code IN (SELECT code FROM dear)", []any{100, 5}, "SQLite PostgreSQL"},
		{"WITH dear AS (SELECT code, n FROM price WHERE n > ?) UPDATE product AS p SET n = dear.n FROM dear WHERE dear.code = p.code AND p.id > ?", []any{99, 1}, "SQLite PostgreSQL"},
		{"WITH dear AS (SELECT code FROM price WHERE n > ?) DELETE FROM product WHERE code IN (SELECT code FROM dear)", []any{100}, "SQLite PostgreSQL"},
		{"WITH dear AS (SELECT code FROM price) DELETE FROM product WHERE code IN (SELECT code FROM dear) AND n > ? RETURNING id", []any{1}, "SQLite PostgreSQL"},
		{"DELETE FROM product AS p WHERE p.code = (SELECT q.code FROM price AS q WHERE q.n = ?)", []any{100}, "SQLite PostgreSQL"},
		{"DELETE FROM product AS p USING price AS q WHERE q.code = p.code AND q.n > ?", []any{100}, "PostgreSQL"},
	})
}

func TestEverydayLocksThroughOtherTables(t *testing.T) {
	checkEveryday(t, []everyday{
		{"SELECT p.id, q.n FROM product AS p JOIN price q ON q.code = p.code WHERE q.n > ? ORDER BY p.id FOR UPDATE", []any{99}, "SQLite PostgreSQL"},
		{"SELECT p.id FROM product p LEFT JOIN price q ON q.code = p.code ORDER BY p.id FOR UPDATE OF p SKIP LOCKED", nil, "PostgreSQL"},
		{"SELECT p.id FROM product AS p, (SELECT max(n) AS n FROM price) AS q WHERE p.n < q.n ORDER BY p.id FOR UPDATE OF p", nil, "PostgreSQL"},
		{"WITH dear AS (SELECT code FROM price WHERE n > ?) SELECT product.code FROM dear JOIN product ON product.code = dear.code FOR UPDATE", []any{100}, "SQLite PostgreSQL"},
		{"WITH dear AS (SELECT code FROM price) SELECT id FROM product WHERE code IN (SELECT code FROM dear) ORDER BY id FOR UPDATE", nil, "SQLite PostgreSQL"},
	})
}

// The statements of one text stay in one local transaction if the database would run them as one. A rollback undoes all
// of them.
func TestEverydayScripts(t *testing.T) {
	multi := settings{dsn: func(c *mysql.Config) { c.MultiStatements, c.InterpolateParams = true, true }}
	const script = `
		-- prices; and more
		INSERT INTO product (code, n) VALUES ('x;y', 7);
		UPDATE product SET n = n + 1 WHERE code = 'x;y'; /* ; */
		DELETE FROM product WHERE id = 2;
		SELECT 1; -- the end`
	onEachDatabase(t, multi, nil, func(t *testing.T, e *env) {
		e.createProducts()
		e.restockFor(script)
		before := e.dump(allProducts)
		e.run(script)
		after := e.dump(allProducts)
		e.restockFor(script)
		ctx, x := e.global()
		e.exec(ctx, script)
		assert.Equal(t, after, e.dump(allProducts))
		e.tc.rollback(x)
		assert.Equal(t, before, e.dump(allProducts))
		assert.Equal(t, "0", e.undoRows())

		e.restockFor(script)
		ctx, x = e.global()
		tx, err := e.db.BeginTx(ctx, nil)
		require.NoError(t, err)
		_, err = tx.ExecContext(ctx, script)
		require.NoError(t, err)
		require.NoError(t, tx.Commit())
		assert.Equal(t, after, e.dump(allProducts))
		e.tc.rollback(x)
		assert.Equal(t, before, e.dump(allProducts))

		ctx, x = e.global()
		_, err = e.db.ExecContext(ctx, "DELETE FROM product; DROP TABLE price")
		require.ErrorIs(t, err, sqlparse.ErrUnsupported)
		require.ErrorContains(t, err, "statement 2")
		assert.Equal(t, before, e.dump(allProducts), "nothing runs if a part is refused")

		_, err = e.db.ExecContext(ctx, "UPDATE product SET n = ? WHERE id = 1; UPDATE product SET n = ? WHERE id = 2", 8, 9)
		if e.dialect == schema.PostgreSQL {
			require.ErrorIs(t, err, sqlparse.ErrUnsupported)
			return
		}
		require.NoError(t, err)
		changed := e.dump("SELECT n FROM product WHERE id < 3 ORDER BY id")
		e.tc.rollback(x)
		if e.dialect == schema.SQLite {
			before := e.dump(allProducts)
			ctx, x := e.global()
			e.exec(ctx, "UPDATE product SET n = :n WHERE id = :id; DELETE FROM product WHERE id = :other; DELETE FROM price",
				sql.Named("id", 1), sql.Named("other", 2), sql.Named("n", 70))
			assert.Equal(t, "1|70\n3|3\n4|4\n", e.dump("SELECT id, n FROM product ORDER BY id"))
			e.tc.rollback(x)
			assert.Equal(t, before, e.dump(allProducts))
		}
		e.restockFor(script)
		e.run("UPDATE product SET n = ? WHERE id = 1; UPDATE product SET n = ? WHERE id = 2", 8, 9)
		assert.Equal(t, e.dump("SELECT n FROM product WHERE id < 3 ORDER BY id"), changed)
	})
}

// A query with several statements returns the same result sets as on the plain driver.
func TestScriptsThatAnswer(t *testing.T) {
	multi := settings{dsn: func(c *mysql.Config) { c.MultiStatements = true }}
	answers := func(t *testing.T, ctx context.Context, db *sql.DB, script string) (all [][]string) {
		rows, err := db.QueryContext(ctx, script)
		require.NoError(t, err)
		defer rows.Close()
		for more := true; more; more = rows.NextResultSet() {
			set := []string{}
			for rows.Next() {
				var s string
				require.NoError(t, rows.Scan(&s))
				set = append(set, s)
			}
			all = append(all, set)
		}
		require.NoError(t, rows.Err())
		return all
	}
	test := func(t *testing.T, e *env) {
		e.createProducts()
		for _, script := range []string{
			"SELECT code FROM price ORDER BY code; SELECT n FROM price ORDER BY n",
			"UPDATE product SET n = 70 WHERE id = 1; SELECT n FROM product ORDER BY id",
			"SELECT n FROM product WHERE id = 1 ORDER BY id; DELETE FROM product WHERE id = 2; SELECT n FROM product ORDER BY id",
		} {
			e.restockFor(script)
			want := answers(t, t.Context(), e.plain, script)
			e.restockFor(script)
			ctx, x := e.global()
			assert.Equal(t, want, answers(t, ctx, e.db, script), script)
			e.tc.rollback(x)
		}
	}
	onMySQL(t, multi, nil, test)
	test(t, onSQLite(t, settings{}))
}

func TestMySQLTakesScriptsOnlyIfAsked(t *testing.T) {
	onMySQL(t, settings{}, []string{"CREATE TABLE t (id INT PRIMARY KEY, n INT)", "INSERT INTO t VALUES (1, 1)"}, func(t *testing.T, e *env) {
		ctx, _ := e.global()
		_, err := e.db.ExecContext(ctx, "UPDATE t SET n = 2; DELETE FROM t")
		var refused *mysql.MySQLError
		require.ErrorAs(t, err, &refused)
		require.ErrorContains(t, err, "multiStatements")
		assert.Equal(t, "1|1\n", e.dump("SELECT * FROM t"))
	})
}

// The session's sql_mode determines the meaning of quotes and backslashes.
func TestQuotesMeanWhatTheSessionSays(t *testing.T) {
	ddl := []string{"CREATE TABLE `orders` (id INT PRIMARY KEY, `path` VARCHAR(20), n INT)", "INSERT INTO orders VALUES (1, CONCAT('C:', CHAR(92)), 1), (2, 'path', 1)"}
	const all = "SELECT * FROM orders ORDER BY id"
	check := func(t *testing.T, e *env, db interface {
		ExecContext(context.Context, string, ...any) (sql.Result, error)
	}, ctx context.Context, statement string, want string) {
		t.Helper()
		_, err := db.ExecContext(ctx, statement)
		require.NoError(t, err, statement)
		assert.Equal(t, want, e.dump(all), statement)
	}
	for name, mode := range map[string]string{"of the DSN": "'ANSI_QUOTES,NO_BACKSLASH_ESCAPES'", "none": ""} {
		t.Run(name, func(t *testing.T) {
			dsn := func(c *mysql.Config) {
				if mode != "" {
					c.Params = map[string]string{"sql_mode": mode}
				}
			}
			onMySQL(t, settings{dsn: dsn}, ddl, func(t *testing.T, e *env) {
				before := e.dump(all)
				ctx, x := e.global()
				conn, err := e.db.Conn(ctx)
				require.NoError(t, err)
				defer conn.Close()
				if mode == "" {
					check(t, e, conn, ctx, `UPDATE orders SET n = 2 WHERE path = "path"`, "1|C:\\|1\n2|path|2\n")
					check(t, e, conn, ctx, `UPDATE orders SET n = 3 WHERE path = 'C:\\'`, "1|C:\\|3\n2|path|2\n")
					_, err = conn.ExecContext(ctx, `SET sql_mode = "ANSI_QUOTES,NO_BACKSLASH_ESCAPES"`)
					require.NoError(t, err)
				}
				check(t, e, conn, ctx, `UPDATE "orders" SET "n" = 4 WHERE "path" = 'C:\' AND n < 4`, "1|C:\\|4\n2|path|"+map[bool]string{true: "2", false: "1"}[mode == ""]+"\n")
				check(t, e, conn, ctx, `UPDATE "orders" SET n = 5 WHERE "path" = "path"`, "1|C:\\|5\n2|path|5\n")
				_, err = conn.ExecContext(ctx, "SET sql_mode = ''")
				require.NoError(t, err)
				check(t, e, conn, ctx, `UPDATE orders SET n = 6 WHERE path = "path"`, "1|C:\\|5\n2|path|6\n")
				e.tc.rollback(x)
				assert.Equal(t, before, e.dump(all))
			})
		})
	}
}

// Some words that MySQL 8 reserves are valid names on MariaDB.
func TestNamesThatMySQLReserves(t *testing.T) {
	ddl := []string{"CREATE TABLE `groups` (id INT PRIMARY KEY, `rank` INT, `system` INT, `window` INT, `row_number` INT)", "INSERT INTO `groups` VALUES (1, 1, 1, 1, 1), (2, 2, 2, 2, 2)"}
	const all = "SELECT * FROM `groups` ORDER BY id"
	onMySQL(t, settings{}, ddl, func(t *testing.T, e *env) {
		before := e.dump(all)
		for _, s := range []everyday{
			{"UPDATE groups SET rank = ?, system = 5, `window` = window + ? WHERE rank = ?", []any{7, 1, 1}, ""},
			{"INSERT INTO groups (id, rank, system) VALUES (?, ?, ?)", []any{3, 4, 5}, ""},
			{"DELETE FROM groups WHERE rank > ? AND groups.system > 0", []any{1}, ""},
			{"SELECT rank FROM groups WHERE rank = 1 FOR UPDATE", nil, ""},
		} {
			ctx, x := e.global()
			if e.server() == "MySQL" {
				_, err := e.db.ExecContext(ctx, s.text, s.args...)
				var refused *mysql.MySQLError
				require.ErrorAs(t, err, &refused, "%s: the server itself refuses it", s.text)
				assert.Equal(t, before, e.dump(all))
				continue
			}
			want := answerOf(t, t.Context(), e.plain, s)
			after := e.dump(all)
			e.run("DELETE FROM `groups`")
			e.run(ddl[1])
			assert.Equal(t, want, answerOf(t, ctx, e.db, s), s.text)
			assert.Equal(t, after, e.dump(all), s.text)
			e.tc.rollback(x)
			assert.Equal(t, before, e.dump(all), s.text)
		}
	})
}
