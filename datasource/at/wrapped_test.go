package at_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/datasource/at"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
)

// For these statements, no query can find the affected rows beforehand, so AT has PostgreSQL return them.
func TestStatementsWhoseRowsNoQueryFinds(t *testing.T) {
	checkEveryday(t, []everyday{
		{"INSERT INTO product (code, n) SELECT code, n FROM price ON CONFLICT (code) DO UPDATE SET n = excluded.n", nil, "PostgreSQL"},
		{"INSERT INTO product AS p (code, n) SELECT code, ? FROM price WHERE n > ? ON CONFLICT (code) DO UPDATE SET n = p.n + excluded.n WHERE p.code <> 'b' RETURNING id, p.*", []any{7, 1}, "PostgreSQL"},
		{"INSERT INTO product (code, n) VALUES (lower(?), 6), ('x', 7) ON CONFLICT (code) DO UPDATE SET n = excluded.n RETURNING id", []any{"A"}, "PostgreSQL"},
		{"WITH moved AS (DELETE FROM product WHERE n < ? AND code IS NOT NULL RETURNING *) INSERT INTO price (code, n) SELECT code || '2', n FROM moved", []any{3}, "PostgreSQL"},
		{"WITH moved (a, b) AS (DELETE FROM product WHERE n < 3 RETURNING code, n AS many) INSERT INTO price SELECT a, b FROM moved ON CONFLICT (code) DO UPDATE SET n = excluded.n RETURNING *", nil, "PostgreSQL"},
		{"WITH made AS (INSERT INTO product (code) VALUES (?) ON CONFLICT (code) DO NOTHING RETURNING id) SELECT id FROM made UNION ALL SELECT id FROM product WHERE code = ? ORDER BY id", []any{"a", "a"}, "PostgreSQL"},
		{"WITH made AS (INSERT INTO product (code) VALUES ('new') RETURNING id, code) INSERT INTO price (code, n) SELECT code, id FROM made", nil, "PostgreSQL"},
		{"WITH made AS (INSERT INTO product (code) VALUES ('new') RETURNING id), old AS (UPDATE price SET n = n + 1 WHERE n > 100) DELETE FROM product WHERE id = 1", nil, "PostgreSQL"},
		{"WITH next AS (SELECT id FROM product WHERE n > 1 ORDER BY n LIMIT 1 FOR UPDATE SKIP LOCKED) UPDATE product SET n = 0 FROM next WHERE product.id = next.id RETURNING product.id, code", nil, "PostgreSQL"},
		{"WITH a AS (WITH v AS (SELECT 2 AS id) UPDATE product SET n = 9 FROM v WHERE product.id = v.id) UPDATE product SET n = 0 WHERE id = 1", nil, "PostgreSQL"},
		{"WITH a AS (WITH v AS (SELECT CAST(? AS INT) AS id) DELETE FROM product USING v WHERE product.id = v.id RETURNING n) UPDATE product SET n = (SELECT n FROM a) WHERE id = ?", []any{2, 1}, "PostgreSQL"},
		{"WITH a AS (WITH v AS (SELECT 'new' AS code) INSERT INTO product (code) SELECT code FROM v RETURNING code) SELECT * FROM a", nil, "PostgreSQL"},
		{"WITH RECURSIVE r (i) AS (SELECT 1 UNION ALL SELECT i FROM r) CYCLE i SET c USING p UPDATE product SET n = 7 FROM (SELECT 1) lock WHERE id IN (SELECT i FROM r)", nil, "PostgreSQL"},
		{"UPDATE product SET n = 0 WHERE id > random() RETURNING *", nil, "PostgreSQL"},
		{"WITH changed AS (UPDATE product SET n = n + 1 WHERE n > 1 RETURNING id, n) SELECT n, id FROM changed ORDER BY id DESC", nil, "PostgreSQL"},
	})
}

// If another transaction changes a row while a wrapped statement waits for it, a rollback restores the value that the
// other transaction wrote.
func TestWrappedStatementsWaitForOthers(t *testing.T) {
	for name, statement := range map[string]string{
		"update": "UPDATE counter SET n = n + 1 WHERE id > random()",
		"upsert": "INSERT INTO counter SELECT 1, 1 ON CONFLICT (id) DO UPDATE SET n = counter.n + excluded.n",
	} {
		t.Run(name, func(t *testing.T) {
			e := onPostgres(t, settings{}, "CREATE TABLE counter (id INT PRIMARY KEY, n INT)", "INSERT INTO counter VALUES (1, 0)")
			other, err := e.plain.Begin()
			require.NoError(t, err)
			_, err = other.Exec("UPDATE counter SET n = 100")
			require.NoError(t, err)
			ctx, x := e.global()
			done := make(chan error, 1)
			go func() {
				_, err := e.db.ExecContext(ctx, statement)
				done <- err
			}()
			require.Eventually(t, func() bool {
				n, err := testenv.LockWaits(t.Context(), e.plain)
				return err == nil && n > 0
			}, patience, time.Millisecond)
			require.NoError(t, other.Commit())
			require.NoError(t, <-done)
			require.Equal(t, "1|101\n", e.dump("SELECT * FROM counter"))
			e.tc.rollback(x)
			require.Equal(t, "1|100\n", e.dump("SELECT * FROM counter"))
		})
	}
}

// MERGE can return its rows from PostgreSQL 17 on. AT refuses it on older versions.
func TestMerge(t *testing.T) {
	e := onPostgres(t, settings{}, "CREATE TABLE stock (id SERIAL PRIMARY KEY, code TEXT UNIQUE, n INT)", "CREATE TABLE news (code TEXT, n INT)",
		"INSERT INTO stock (code, n) VALUES ('a', 1), ('b', 2), ('c', 3)", "INSERT INTO news VALUES ('a', 5), ('b', NULL), ('x', 9)")
	all := "SELECT * FROM stock ORDER BY id"
	before := e.dump(all)
	for _, statement := range []string{
		"MERGE INTO stock AS s USING news ON s.code = news.code WHEN MATCHED AND news.n IS NULL THEN DELETE WHEN MATCHED THEN UPDATE SET n = CASE WHEN s.n > 0 THEN news.n END WHEN NOT MATCHED THEN INSERT (code, n) VALUES (news.code, news.n)",
		"WITH w AS (SELECT * FROM news WHERE n > $1) MERGE INTO stock USING w ON stock.code = w.code WHEN MATCHED THEN UPDATE SET n = w.n WHEN NOT MATCHED THEN INSERT (code) VALUES ('new') RETURNING id, merge_action()",
	} {
		var args []any
		if statement[0] == 'W' {
			args = []any{4}
		}
		ctx, x := e.global()
		_, err := e.db.ExecContext(ctx, statement, args...)
		if versionOf(t, e) < 17 {
			require.ErrorContains(t, err, "before 17")
			continue
		}
		require.NoError(t, err, statement)
		after := e.dump(all)
		require.NotEqual(t, before, after)
		e.tc.rollback(x)
		require.Equal(t, before, e.dump(all), statement)
	}
}

func TestWrappedStatementsThatAreRefused(t *testing.T) {
	e := onPostgres(t, settings{}, "CREATE TABLE parent (id INT PRIMARY KEY, code INT UNIQUE)", "CREATE TABLE child (id INT PRIMARY KEY, parent INT REFERENCES parent ON DELETE CASCADE)",
		"CREATE TABLE parted (id INT PRIMARY KEY, n INT) PARTITION BY RANGE (id)", "CREATE TABLE nokey (n INT)", "INSERT INTO parent VALUES (1, 1)")
	for statement, why := range map[string]string{
		"WITH d AS (DELETE FROM parted) INSERT INTO parted SELECT 1, 2 ON CONFLICT (id) DO UPDATE SET n = 3": "partitioned",
		"WITH gone AS (DELETE FROM child RETURNING id + 1) SELECT * FROM gone":                               "no plain names",
		"WITH made AS (UPDATE nokey SET n = 1 RETURNING n) SELECT * FROM made":                               "primary key",
		"WITH moved AS (UPDATE parent SET id = 2 RETURNING id) SELECT * FROM moved":                          "primary key",
		"WITH gone AS (DELETE FROM child) SELECT * FROM parent FOR UPDATE":                                   "FOR UPDATE",
		"(WITH gone AS (DELETE FROM parent RETURNING id) SELECT * FROM gone)":                                "a WITH clause that writes",
		"INSERT INTO parent SELECT 2, 1 ON CONFLICT (code) DO UPDATE SET id = 3":                             "primary key",
		"MERGE INTO child USING parent AS p ON p.id = child.id WHEN MATCHED THEN DO NOTHING":                 "does nothing",
		"MERGE INTO parent AS p USING child AS c ON p.id = c.id WHEN MATCHED THEN DELETE":                    "foreign keys",
		"WITH gone AS (DELETE FROM child RETURNING id), x AS (TRUNCATE parent) SELECT 1":                     "this kind",
	} {
		ctx, x := e.global()
		_, err := e.db.ExecContext(ctx, statement)
		require.ErrorContains(t, err, why, statement)
		if why != "primary key" {
			require.ErrorIs(t, err, sqlparse.ErrUnsupported, statement)
		}
		assert.Empty(t, e.tc.branchesOf(x))
	}
	ctx, _ := e.global()
	tx, err := e.db.BeginTx(ctx, nil)
	require.NoError(t, err)
	_, err = tx.Exec("INSERT INTO parent SELECT 2, 1 ON CONFLICT (code) DO UPDATE SET id = excluded.id")
	require.ErrorIs(t, err, at.ErrRowsMoved)
	require.NoError(t, tx.Rollback())
	require.Equal(t, "1|1\n", e.dump("SELECT * FROM parent"))
}
