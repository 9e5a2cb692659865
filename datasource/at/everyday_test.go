package at_test

import (
	"context"
	"database/sql"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/go-sql-driver/mysql"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/datasource/at"
	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
)

// everyday is a statement that programs and their libraries commonly use.
type everyday struct {
	text string
	args []any
	// on names the databases that support the statement. Empty means all databases.
	on string
}

func (s everyday) isFor(server string) bool {
	return s.on == "" || strings.Contains(" "+s.on+" ", " "+server+" ")
}

// createProducts creates the typical application tables product and price. The database generates the product keys.
func (e *env) createProducts() {
	key := "BIGINT AUTO_INCREMENT PRIMARY KEY"
	switch e.dialect {
	case schema.SQLite:
		key = "INTEGER PRIMARY KEY AUTOINCREMENT"
	case schema.PostgreSQL:
		key = "BIGSERIAL PRIMARY KEY"
	}
	e.run("CREATE TABLE product (id " + key + ", code VARCHAR(20) UNIQUE, n INTEGER NOT NULL DEFAULT 5, expires TIMESTAMP NULL)")
	e.run("CREATE TABLE price (code VARCHAR(20) NOT NULL PRIMARY KEY, n INTEGER)")
}

// restockFor fills the tables with the rows that the statement expects. It resets the key generator, so that the first
// inserted row gets the same key in every run.
func (e *env) restockFor(statement string) {
	e.run("DELETE FROM price")
	e.run("DELETE FROM product")
	if strings.Contains(statement, "INSERT") || strings.Contains(statement, "REPLACE") {
		switch e.dialect {
		case schema.SQLite:
			e.run("DELETE FROM sqlite_sequence")
		case schema.PostgreSQL:
			e.run("ALTER SEQUENCE product_id_seq RESTART WITH 5")
		default:
			e.run("ALTER TABLE product AUTO_INCREMENT = 5")
		}
	}
	e.run("INSERT INTO product (id, code, n, expires) VALUES (1, 'a', 1, '2001-01-01 00:00:00'), (2, 'b', 2, '2035-01-01 00:00:00'), (3, 'c', 3, NULL), (4, NULL, 4, NULL)")
	e.run("INSERT INTO price VALUES ('a', 100), ('b', 200), ('z', 900)")
}

const allProducts = "SELECT id, code, n, expires FROM product ORDER BY id"

// rows returns the contents of all tables.
func (e *env) rows() string {
	return e.dump(allProducts) + e.dump("SELECT code, n FROM price ORDER BY code")
}

// server names the database for everyday.on.
func (e *env) server() string {
	if e.dialect != schema.MySQL {
		return e.dialect.String()
	}
	if strings.Contains(e.dump("SELECT VERSION()"), "MariaDB") {
		return "MariaDB"
	}
	return "MySQL"
}

// answerOf runs a statement, and returns its rows or its count of affected rows as text.
func answerOf(t *testing.T, ctx context.Context, db interface {
	ExecContext(context.Context, string, ...any) (sql.Result, error)
	QueryContext(context.Context, string, ...any) (*sql.Rows, error)
}, s everyday) string {
	t.Helper()
	changes := strings.Contains(s.text, "INSERT ") || strings.Contains(s.text, "UPDATE ") || strings.Contains(s.text, "DELETE ") || !strings.HasPrefix(s.text, "WITH")
	if changes && !strings.HasPrefix(s.text, "SELECT") && !strings.Contains(s.text, "RETURNING") {
		result, err := db.ExecContext(ctx, s.text, s.args...)
		require.NoError(t, err, s.text)
		n, err := result.RowsAffected()
		require.NoError(t, err, s.text)
		return fmt.Sprint(n)
	}
	rows, err := db.QueryContext(ctx, s.text, s.args...)
	require.NoError(t, err, s.text)
	defer rows.Close()
	columns, err := rows.Columns()
	require.NoError(t, err)
	answer := fmt.Sprintln(columns)
	for rows.Next() {
		row := make([]sql.NullString, len(columns))
		into := make([]any, len(columns))
		for i := range row {
			into[i] = &row[i]
		}
		require.NoError(t, rows.Scan(into...), s.text)
		answer += fmt.Sprintln(row)
	}
	require.NoError(t, rows.Err(), s.text)
	return answer
}

// checkEveryday runs each statement in a global transaction: alone and in an explicit
// local transaction, committed and rolled back.
func checkEveryday(t *testing.T, statements []everyday, views ...string) {
	t.Helper()
	parts := partsOnEach(settings{}, nil, func(t *testing.T, e *env) {
		server := e.server()
		e.createProducts()
		for _, view := range views {
			e.run(view)
		}
		for _, s := range statements {
			if !s.isFor(server) {
				continue
			}
			e.restockFor(s.text)
			before := e.rows()
			bare := s
			if e.dialect == schema.SQLite { // SQLite has no row locks.
				bare.text = strings.TrimSuffix(s.text, " FOR UPDATE")
			}
			want := answerOf(t, t.Context(), e.plain, bare)
			after := e.rows()

			e.restockFor(s.text)
			ctx, x := e.global()
			assert.Equal(t, want, answerOf(t, ctx, e.db, s), s.text)
			assert.Equal(t, after, e.rows(), s.text)
			e.tc.rollback(x)
			assert.Equal(t, before, e.rows(), "%s, rolled back", s.text)
			assert.Equal(t, "0", e.undoRows(), s.text)

			e.restockFor(s.text)
			ctx, x = e.global()
			tx, err := e.db.BeginTx(ctx, nil)
			require.NoError(t, err)
			assert.Equal(t, want, answerOf(t, ctx, tx, s), "%s, in a transaction", s.text)
			require.NoError(t, tx.Commit(), s.text)
			assert.Equal(t, after, e.rows(), "%s, committed", s.text)
			e.tc.rollback(x)
			assert.Equal(t, before, e.rows(), "%s, rolled back with a transaction", s.text)
		}
	})
	maps.DeleteFunc(parts, func(server string, _ func(*testing.T)) bool {
		return !slices.ContainsFunc(statements, func(s everyday) bool { return s.isFor(server) })
	})
	testenv.Together(t, parts)
}

func TestEverydayStatementsThatAnswerWithRows(t *testing.T) {
	checkEveryday(t, []everyday{
		{"INSERT INTO product (code, n) VALUES (?, ?) RETURNING id", []any{"x", 7}, "MariaDB SQLite PostgreSQL"},
		{"INSERT INTO product (code) VALUES (?), (?), (NULL) RETURNING id, n AS many, code", []any{"x", "y"}, "MariaDB SQLite PostgreSQL"},
		{"INSERT INTO product (code, n) VALUES (upper(?), 1 + 1) RETURNING *", []any{"x"}, "MariaDB SQLite PostgreSQL"},
		{"DELETE FROM product WHERE n > ? RETURNING code, id", []any{1}, "MariaDB SQLite PostgreSQL"},
		{"UPDATE product SET n = n + ? WHERE code = ? RETURNING n", []any{1, "a"}, "SQLite PostgreSQL"},
		{"SELECT * FROM product WHERE id = ? LIMIT 1 FOR UPDATE", []any{1}, ""},
		{"SELECT * FROM product WHERE id = ? LIMIT 1 FOR UPDATE", []any{99}, ""},
		{"SELECT code, id FROM product ORDER BY id LIMIT 2 FOR UPDATE", nil, ""},
		{"SELECT * FROM product ORDER BY id DESC LIMIT 1 FOR UPDATE", nil, ""},
		{"SELECT id FROM product WHERE n > 1 ORDER BY n LIMIT 1 FOR UPDATE SKIP LOCKED", nil, "MySQL MariaDB PostgreSQL"},
		{"SELECT id FROM product WHERE code IN (SELECT code FROM price) ORDER BY id FOR UPDATE", nil, ""},
	})
}

func TestAnEverydayUpdateWritesTheWholeRow(t *testing.T) {
	checkEveryday(t, []everyday{
		{"UPDATE product SET id = 1, code = 'new' WHERE id = 1", nil, ""},
		{"UPDATE product SET id = ?, code = ?, n = ? WHERE id = ?", []any{2, "new", 9, 2}, ""},
		{"UPDATE product SET id = ?, n = ? WHERE id = ?", []any{99, 9, 99}, ""},
		{"UPDATE product SET id = id, n = 9 WHERE n > 1", nil, ""},
		{"UPDATE price SET code = ?, n = ? WHERE code = ?", []any{"a", 1, "a"}, ""},
	})
}

func TestEverydayConditions(t *testing.T) {
	checkEveryday(t, []everyday{
		{"UPDATE product SET n = 0 WHERE expires > CURRENT_TIMESTAMP", nil, ""},
		{"DELETE FROM product WHERE expires < CURRENT_TIMESTAMP OR id = ?", []any{3}, ""},
		{"UPDATE product SET n = ? WHERE expires > NOW() AND n < ?", []any{7, 5}, "MySQL MariaDB PostgreSQL"},
		{"UPDATE product SET n = ? WHERE code IN (SELECT code FROM price WHERE n > ?) AND id > ?", []any{7, 100, 0}, ""},
		{"DELETE FROM product WHERE EXISTS (SELECT 1 FROM price AS p WHERE p.code = product.code)", nil, ""},
		{"DELETE FROM product WHERE code NOT IN (SELECT code FROM price)", nil, ""},
		{"DELETE FROM product WHERE n > ? LIMIT 2", []any{0}, "MySQL MariaDB"},
		{"UPDATE product SET n = n + 1 WHERE n > ? ORDER BY n DESC LIMIT ?", []any{0, 2}, "MySQL MariaDB"},
	})
}

// These statements come from real programs: queues, counters, clean-ups and bulk writes.
func TestStatementsOfPrograms(t *testing.T) {
	checkEveryday(t, []everyday{
		{"UPDATE product SET n = CASE id WHEN 1 THEN 5 WHEN 2 THEN 6 ELSE n END WHERE id IN (1, 2)", nil, ""},
		{"INSERT INTO price (code, n) VALUES ('k', (SELECT MAX(n) FROM product))", nil, ""},
		{"INSERT INTO price (code, n) SELECT code, n FROM product WHERE code IS NOT NULL ON CONFLICT (code) DO UPDATE SET n = excluded.n + ?", []any{1}, "SQLite"},
		{"INSERT OR REPLACE INTO price SELECT code, n FROM product WHERE code < ?", []any{"c"}, "SQLite"},
		{"DELETE FROM product WHERE rowid IN (SELECT rowid FROM product LIMIT 2)", nil, "SQLite"},
		{"UPDATE product AS p SET n = v.n FROM unnest(ARRAY[1, 2], ARRAY[7, 8]) AS v (id, n) WHERE v.id = p.id", nil, "PostgreSQL"},
		{"INSERT INTO product (code, n) SELECT * FROM unnest(ARRAY['k', 'a'], ARRAY[7, 8]) ON CONFLICT (code) DO UPDATE SET n = excluded.n RETURNING id, n", nil, "PostgreSQL"},
		{"UPDATE product SET n = 0 WHERE id = (SELECT id FROM product WHERE n > 0 ORDER BY id FOR UPDATE SKIP LOCKED LIMIT 1) RETURNING *", nil, "PostgreSQL"},
		{"DELETE FROM product WHERE id = ANY (ARRAY (SELECT id FROM product ORDER BY n LIMIT 2))", nil, "PostgreSQL"},
		{"WITH gone AS (DELETE FROM product WHERE n > 1 RETURNING 1) SELECT COUNT(*) FROM gone", nil, "PostgreSQL"},
		{"UPDATE product AS p JOIN (SELECT code, SUM(n) AS s FROM price GROUP BY code) AS q ON q.code = p.code SET p.n = q.s", nil, "MySQL MariaDB"},
		{"INSERT INTO price (code, n) SELECT code, COUNT(*) FROM product WHERE code IS NOT NULL GROUP BY code ON DUPLICATE KEY UPDATE n = VALUES(n)", nil, "MySQL MariaDB"},
	})
}

// AT leaves a query that needs no protection to the database, whatever syntax it uses.
func TestEverydayReads(t *testing.T) {
	checkEveryday(t, []everyday{
		{"SELECT j.k FROM JSON_TABLE('[1, 2]', '$[*]' COLUMNS (k INT PATH '$')) AS j", nil, "MySQL MariaDB"},
		{"SELECT id FROM product ORDER BY id OFFSET 1 ROWS FETCH NEXT 2 ROWS ONLY", nil, "MariaDB PostgreSQL"},
		{"SELECT n AS rank, code AS groups FROM product ORDER BY id", nil, "MariaDB SQLite PostgreSQL"},
		{"WITH p AS (SELECT REPLACE(code, 'a', 'z') AS rank FROM product) SELECT rank FROM p ORDER BY rank", nil, "MariaDB SQLite PostgreSQL"},
		{"SELECT n FROM product WHERE code = :code", []any{sql.Named("code", "b")}, "SQLite"},
	})
}

func TestEverydayNames(t *testing.T) {
	checkEveryday(t, []everyday{
		{"INSERT OR IGNORE INTO product (n, code) VALUES (:n, :code), (:n, 'a')", []any{sql.Named("code", "x"), sql.Named("n", 7)}, "SQLite"},
		{"INSERT INTO product (n, code) VALUES (:n, :code) RETURNING id", []any{sql.Named("code", "x"), sql.Named("n", 7)}, "SQLite"},
		{"UPDATE product SET n = :n WHERE expires > CURRENT_TIMESTAMP AND code = :code", []any{sql.Named("code", "b"), sql.Named("n", 7)}, "SQLite"},
		{"INSERT INTO product (n, code) VALUES (:n, :code) ON CONFLICT (code) DO UPDATE SET n = :n RETURNING id", []any{sql.Named("code", "a"), sql.Named("n", 7)}, "SQLite"},
	})
}

// MySQL counts a row that an upsert leaves unchanged, if the row has NULL in a column whose default is not NULL.
func TestAnUpsertThatChangesNothing(t *testing.T) {
	ddl := []string{"CREATE TABLE person (id INT PRIMARY KEY, name VARCHAR(9) DEFAULT 'x')", "INSERT INTO person VALUES (1, NULL), (2, 'bob')"}
	onMySQL(t, settings{}, ddl, func(t *testing.T, e *env) {
		before := e.dump("SELECT * FROM person ORDER BY id")
		for _, rows := range []string{"(1, NULL)", "(1, NULL), (2, 'bob')", "(1, NULL), (3, 'eve')", "(1, NULL), (2, 'tom')"} {
			ctx, x := e.global()
			e.exec(ctx, "INSERT INTO person VALUES "+rows+" ON DUPLICATE KEY UPDATE name = VALUES(name)")
			e.tc.rollback(x)
			require.Equal(t, before, e.dump("SELECT * FROM person ORDER BY id"), rows)
		}
	})
}

func TestEverydayUpserts(t *testing.T) {
	checkEveryday(t, []everyday{
		{"INSERT INTO product (code, n) VALUES (?, ?) ON DUPLICATE KEY UPDATE n = n + VALUES(n)", []any{"a", 5}, "MySQL MariaDB"},
		{"INSERT INTO product (code, n) VALUES (?, ?) ON DUPLICATE KEY UPDATE n = VALUES(n)", []any{"x", 5}, "MySQL MariaDB"},
		{"INSERT INTO product (code, n) VALUES (?, ?), (?, ?), (?, ?) ON DUPLICATE KEY UPDATE n = VALUES(n)", []any{"x", 5, "a", 6, "b", 2}, "MySQL MariaDB"},
		{"INSERT INTO product (code, n) VALUES ('x', 5), ('x', 6) ON DUPLICATE KEY UPDATE n = product.n + VALUES(n)", nil, "MySQL MariaDB"},
		{"INSERT INTO product (id, code, n) VALUES (1, 'x', 5), (1, 'b', 6) ON DUPLICATE KEY UPDATE n = product.n + VALUES(n)", nil, "MySQL MariaDB"},
		{"INSERT INTO product (n, id) VALUES (7, 1), (8, DEFAULT), (9, 3), (10, DEFAULT) ON DUPLICATE KEY UPDATE n = VALUES(n)", nil, "MySQL MariaDB"},
		{"INSERT INTO product (n, id) VALUES (?, ?), (?, ?), (?, ?) ON DUPLICATE KEY UPDATE n = VALUES(n)", []any{7, nil, 2, 2, 9, 0}, "MySQL MariaDB"},
		{"INSERT INTO product (n, id) VALUES (7, 1), (8, DEFAULT), (9, DEFAULT) ON CONFLICT (id) DO UPDATE SET n = excluded.n", nil, "PostgreSQL"},
		{"INSERT INTO product (n, id) VALUES (7, 1), (8, DEFAULT), (9, DEFAULT) ON CONFLICT DO NOTHING RETURNING id", nil, "PostgreSQL"},
		{"INSERT INTO product (code, id) VALUES (?, ?), (?, ?) ON DUPLICATE KEY UPDATE `id` = `id`", []any{"q", 1, "r", 9}, "MySQL MariaDB"},
		{"INSERT INTO product (id, code, n) VALUES (1, 'new', 0) ON DUPLICATE KEY UPDATE id = VALUES(id), code = VALUES(code), n = VALUES(n)", nil, "MySQL MariaDB"},
		{"INSERT INTO product (code, n) VALUES ('a', 0) ON DUPLICATE KEY UPDATE id = LAST_INSERT_ID(id), n = 7", nil, "MySQL MariaDB"},
		{"INSERT IGNORE INTO product (code, n) VALUES (?, ?), (?, ?)", []any{"x", 5, "a", 6}, "MySQL MariaDB"},
		{"INSERT IGNORE INTO price (code, n) VALUES (?, ?)", []any{"a", 6}, "MySQL MariaDB"},
		{"INSERT IGNORE INTO product (code, n) VALUES ('a', 6), ('x', NULL), ('b', 6) ON DUPLICATE KEY UPDATE code = 'c'", nil, "MySQL MariaDB"},
		{"REPLACE INTO product (id, code, n) VALUES (?, ?, ?), (?, ?, ?)", []any{1, "b", 5, 8, "x", 1}, "MySQL MariaDB SQLite"},
		{"REPLACE INTO product (code, n) VALUES (?, ?)", []any{"b", 5}, "MySQL MariaDB SQLite"},
		{"REPLACE INTO product (id, code, n) VALUES (1, 'b', 5), (1, 'x', 6), (7, 'x', 7)", nil, "MySQL MariaDB SQLite"},
		{"INSERT INTO product (code) VALUES (NULL) ON DUPLICATE KEY UPDATE n = 0", nil, "MySQL MariaDB"},
		{"INSERT OR IGNORE INTO product (code, n) VALUES (?, ?), (?, ?)", []any{"x", 5, "a", 6}, "SQLite"},
		{"INSERT OR REPLACE INTO product (code, n) VALUES (?, ?) RETURNING id", []any{"a", 6}, "SQLite"},
		{"INSERT INTO product VALUES (7, 'a') ON CONFLICT (code) DO UPDATE SET n = 9", nil, "PostgreSQL"}, // omits the last columns
		{"INSERT INTO product (code, n) VALUES (?, ?), (?, ?) ON CONFLICT DO NOTHING", []any{"x", 5, "a", 6}, "SQLite PostgreSQL"},
		{"INSERT INTO product (code, n) VALUES (?, ?), (?, ?) ON CONFLICT (code) DO NOTHING RETURNING id", []any{"x", 5, "a", 6}, "SQLite PostgreSQL"},
		{"INSERT INTO product (code, n) VALUES (?, ?), (?, ?) ON CONFLICT (code) DO UPDATE SET n = excluded.n", []any{"x", 5, "a", 6}, "SQLite PostgreSQL"},
		{"INSERT INTO product (code, n) VALUES (?, ?) ON CONFLICT (code) DO UPDATE SET n = product.n + 1 WHERE product.n < 2 RETURNING id, n", []any{"a", 6}, "SQLite PostgreSQL"},
		{"INSERT INTO product (code, n) VALUES (?, ?) ON CONFLICT (code) DO UPDATE SET n = product.n + 1 WHERE product.n < 2", []any{"b", 6}, "SQLite PostgreSQL"},
		{"INSERT INTO product AS p (code, n) VALUES ('a', 6), ('x', 5) ON CONFLICT (code) DO UPDATE SET n = p.n + excluded.n RETURNING id", nil, "SQLite PostgreSQL"},
		{"INSERT INTO product AS p (code, n) VALUES ('x', 5) RETURNING n, *", nil, "SQLite PostgreSQL"},
		{"INSERT INTO product (id, code, n) VALUES (2, 'new', 6) ON CONFLICT (id) DO UPDATE SET id = excluded.id, code = excluded.code", nil, "SQLite PostgreSQL"},
		{`INSERT INTO "product" ("id", "code") VALUES (2, 'new') ON CONFLICT ("id") DO UPDATE SET "id"="excluded"."id","code"="excluded"."code"`, nil, "SQLite PostgreSQL"},
		{"INSERT INTO product (code, n) VALUES (?, ?), (?, ?) ON DUPLICATE KEY UPDATE n = VALUES(n) RETURNING id, n", []any{"x", 5, "a", 6}, "MariaDB"},
		{"INSERT IGNORE INTO product (code, n) VALUES (?, ?), (?, ?) RETURNING id", []any{"x", 5, "a", 6}, "MariaDB"},
		{"REPLACE INTO product (code, n) VALUES (?, ?), (?, ?) RETURNING id", []any{"x", 5, "a", 6}, "MariaDB"},
	})
}

// An upsert can conflict with rows that its transaction's snapshot does not show.
func TestUpsertsSeeRowsAsTheyAre(t *testing.T) {
	onMySQL(t, settings{}, stock, func(t *testing.T, e *env) {
		conn, err := e.db.Conn(t.Context())
		require.NoError(t, err)
		defer conn.Close()
		if e.server() == "MariaDB" {
			// With this setting on, plain SQL fails too. TestARowThatChangedSinceTheSnapshot covers that case.
			_, err = conn.ExecContext(t.Context(), "SET innodb_snapshot_isolation = OFF")
			require.NoError(t, err)
		}
		ctx, x := e.global()
		tx, err := conn.BeginTx(ctx, &sql.TxOptions{Isolation: sql.LevelRepeatableRead})
		require.NoError(t, err)
		var n int
		require.NoError(t, tx.QueryRow("SELECT COUNT(*) FROM stock").Scan(&n))
		e.run("INSERT INTO stock VALUES (9, 90, 'new')")
		before := e.dump(allStock)
		_, err = tx.Exec("INSERT INTO stock VALUES (9, 1, 'mine'), (8, 1, 'mine') ON DUPLICATE KEY UPDATE note = VALUES(note)")
		require.NoError(t, err)
		require.NoError(t, tx.Commit())
		assert.Equal(t, []string{"stock:9,8"}, e.tc.lockKeys(x))
		e.tc.rollback(x)
		assert.Equal(t, before, e.dump(allStock))
	})
}

// AT refuses an upsert if it cannot determine from the unique indexes which rows will conflict.
func TestUnclearUpsertsAreRefused(t *testing.T) {
	onMySQL(t, settings{}, []string{
		"CREATE TABLE given (id INT PRIMARY KEY, kind TIMESTAMP DEFAULT CURRENT_TIMESTAMP UNIQUE)",
		"CREATE TABLE padded (id INT PRIMARY KEY, code BINARY(4) DEFAULT 'ab' UNIQUE)",
		"CREATE TABLE item (id INT AUTO_INCREMENT PRIMARY KEY, n INT)",
		"CREATE TABLE member (id INT AUTO_INCREMENT PRIMARY KEY, mail VARCHAR(40), lowered VARCHAR(40) AS (LOWER(mail)), UNIQUE (lowered))",
		"CREATE TABLE crowd (id INT AUTO_INCREMENT PRIMARY KEY, shop INT, mail VARCHAR(40), lowered VARCHAR(40) AS (LOWER(mail)), UNIQUE (shop, lowered))",
		"INSERT INTO crowd (shop, mail) WITH RECURSIVE n AS (SELECT 1 AS k UNION ALL SELECT k + 1 FROM n WHERE k < 1000) SELECT 1, k FROM n UNION ALL SELECT 1, 0",
	}, func(t *testing.T, e *env) {
		for statement, why := range map[string]string{
			"INSERT IGNORE INTO member (mail) VALUES ('ann')":                               "computes the column lowered",
			"REPLACE INTO member (mail) VALUES ('ann')":                                     "computes the column lowered",
			"INSERT INTO member (mail) VALUES ('ann') ON DUPLICATE KEY UPDATE mail = 'Ann'": "computes the column lowered",
			"REPLACE INTO crowd (shop, mail) VALUES (1, 'ann')":                             "computes the column lowered",
			"REPLACE INTO given (id) VALUES (1)":                                            "default",
			"REPLACE INTO padded (id) VALUES (1)":                                           "default",
			"INSERT INTO given VALUES (1, 'a') ON DUPLICATE KEY UPDATE id = id+1":           "primary key",
			"INSERT INTO item (id) VALUES (5), (NULL) ON DUPLICATE KEY UPDATE n = 1":        "no value in any unique index", // 5 may raise the counter
		} {
			ctx, _ := e.global()
			_, err := e.db.ExecContext(ctx, statement)
			require.ErrorContains(t, err, why, statement)
		}
		if e.server() == "MariaDB" {
			ctx, _ := e.global()
			tx, err := e.db.BeginTx(ctx, &sql.TxOptions{Isolation: sql.LevelReadCommitted})
			require.NoError(t, err)
			_, err = tx.Query("REPLACE INTO given VALUES (1, 'a'), (1, 'b') RETURNING id")
			require.ErrorContains(t, err, "READ COMMITTED")
			require.NoError(t, tx.Commit())
		}
		assert.Equal(t, "0|0\n", e.dump("SELECT (SELECT COUNT(*) FROM member), (SELECT COUNT(*) FROM given)"))
	})
}

// An INSERT that skips duplicates may conflict in an index on a generated column, provided that it supplies its rows'
// primary keys. The keys that exist only afterwards then identify the new rows.
func TestSkippedRowsWithKeysOfTheirOwn(t *testing.T) {
	onEachDatabase(t, settings{}, nil, func(t *testing.T, e *env) {
		e.run("CREATE TABLE member (id INT NOT NULL PRIMARY KEY, mail VARCHAR(40), lowered VARCHAR(40) GENERATED ALWAYS AS (LOWER(mail)) STORED, UNIQUE (lowered))")
		e.run("INSERT INTO member (id, mail) VALUES (1, 'ann'), (2, 'bob')")
		all := "SELECT id, mail FROM member ORDER BY id"
		before := e.dump(all)
		statement := "INSERT INTO member (id, mail) VALUES (2, 'x'), (3, 'ANN'), (4, 'eve') ON CONFLICT DO NOTHING"
		if e.dialect == schema.MySQL {
			statement = "INSERT IGNORE INTO member (id, mail) VALUES (2, 'x'), (3, 'ANN'), (4, 'eve')"
		}
		ctx, x := e.global()
		e.exec(ctx, statement)
		require.Equal(t, before+"4|eve\n", e.dump(all))
		e.tc.rollback(x)
		require.Equal(t, before, e.dump(all))
	})
}

// Tables with soft deletes often have a unique index on a generated column that is NULL for deleted rows. A new row
// conflicts with none of the deleted rows.
func TestUpsertsBesideRowsThatAreMarkedAsDeleted(t *testing.T) {
	onEachDatabase(t, settings{}, nil, func(t *testing.T, e *env) {
		key := "INTEGER PRIMARY KEY"
		update := " ON CONFLICT (mail, present) DO UPDATE SET n = 9"
		switch e.dialect {
		case schema.MySQL:
			key = "INTEGER AUTO_INCREMENT PRIMARY KEY"
			update = " ON DUPLICATE KEY UPDATE n = 9"
		case schema.PostgreSQL:
			key = "INTEGER GENERATED BY DEFAULT AS IDENTITY (START WITH 4) PRIMARY KEY"
		}
		e.run("CREATE TABLE member (id " + key + ", mail VARCHAR(40), n INTEGER, gone INTEGER, present INTEGER GENERATED ALWAYS AS (CASE WHEN gone IS NULL THEN 1 END) STORED, UNIQUE (mail, present))")
		e.run("INSERT INTO member (id, mail, gone) VALUES (1, 'ann', 1), (2, 'ann', 2), (3, 'bob', NULL)")
		all := "SELECT id, mail, n, gone FROM member ORDER BY id"
		before := e.dump(all)
		statements := []string{
			"INSERT INTO member (mail, n) VALUES ('ann', 1), ('eve', 1)" + update,
			"INSERT INTO member (id, mail, n) VALUES (7, 'ann', 1)" + update,
			"INSERT INTO member (mail, gone) VALUES ('ann', 5)" + update,
			"INSERT INTO member (mail, gone) VALUES ('ann', 5), ('ann', NULL), ('eve', NULL)" + update,
		}
		if e.dialect != schema.PostgreSQL {
			statements = append(statements, "REPLACE INTO member (mail, n) VALUES ('ann', 1)", "REPLACE INTO member (mail, gone) VALUES ('ann', 5), ('ann', NULL)")
		}
		if e.dialect == schema.MySQL {
			statements = append(statements, "REPLACE INTO member (mail, n) SELECT 'ann', 1")
		}
		for _, statement := range statements {
			for _, mail := range []string{"'ann'", "'bob'"} { // Only bob has a row that is not deleted.
				statement := strings.ReplaceAll(statement, "'ann'", mail)
				ctx, x := e.global()
				e.exec(ctx, statement)
				require.NotEqual(t, before, e.dump(all), statement)
				e.tc.rollback(x)
				require.Equal(t, before, e.dump(all), statement)
			}
		}
		if e.dialect == schema.MySQL {
			ctx, _ := e.global()
			tx, err := e.db.BeginTx(ctx, &sql.TxOptions{Isolation: sql.LevelReadCommitted})
			require.NoError(t, err)
			_, err = tx.Exec(statements[0])
			require.ErrorContains(t, err, "computes the column present")
			require.NoError(t, tx.Commit())
		}
	})
}

// A MySQL index may cover only a prefix of each text.
func TestUpsertsThroughPrefixIndexes(t *testing.T) {
	onMySQL(t, settings{}, []string{
		"CREATE TABLE page (id INT AUTO_INCREMENT PRIMARY KEY, url VARCHAR(400) COLLATE utf8mb4_general_ci, raw BLOB, n INT, UNIQUE (url(4)), UNIQUE (raw(2)))",
		"INSERT INTO page (id, url, raw, n) VALUES (1, 'a%_|b', 'xyz', 1), (2, 'ab', NULL, 2), (3, 'abcde', NULL, 3), (4, 'éß', 'zz', 4)",
	}, func(t *testing.T, e *env) {
		all := "SELECT id, url, raw, n FROM page ORDER BY id"
		before := e.dump(all)
		for _, values := range [][]any{{"A%_|c", nil}, {"ab  ", nil}, {"abcdX", nil}, {"ÉßX", nil}, {"new", []byte("xyq")}, {"new", "zz"}, {"new", "new"}, {"abc", nil}, {nil, nil}} {
			for _, statement := range []string{
				"INSERT INTO page (url, raw, n) VALUES (?, ?, 9) ON DUPLICATE KEY UPDATE n = 9",
				"REPLACE INTO page (url, raw, n) VALUES (?, ?, 9)",
				"INSERT INTO page (url, raw, n) VALUES (?, ?, 9) ON DUPLICATE KEY UPDATE url = 'other'",
			} {
				ctx, x := e.global()
				e.exec(ctx, statement, values...)
				require.NotEqual(t, before, e.dump(all), "%s %v", statement, values)
				e.tc.rollback(x)
				require.Equal(t, before, e.dump(all), "%s %v", statement, values)
			}
		}
	})
}

// On PostgreSQL, programs compare e-mail addresses case-insensitively with an index on lower(email).
func TestUpsertsByLowerCase(t *testing.T) {
	e := onPostgres(t, settings{}, "CREATE TABLE account (id SERIAL PRIMARY KEY, email VARCHAR(40), n INTEGER)",
		"CREATE UNIQUE INDEX any_case ON account (lower(email))", "INSERT INTO account (email, n) VALUES ('ann', 1), ('bob', 2)")
	all := "SELECT * FROM account ORDER BY id"
	before := e.dump(all)
	for _, answer := range []string{"", " RETURNING id"} {
		for _, value := range []string{"$1", "upper($1)"} {
			statement := "INSERT INTO account (email, n) VALUES (" + value + ", 5), ('eve', 6) ON CONFLICT (lower(email)) DO UPDATE SET n = excluded.n" + answer
			ctx, x := e.global()
			_, err := e.db.ExecContext(ctx, statement, "Ann")
			if value == "$1" {
				require.NoError(t, err, statement)
				require.Contains(t, e.dump(all), "1|ann|5\n2|bob|2\n")
			} else {
				require.ErrorContains(t, err, "did not meet before", statement)
			}
			e.tc.rollback(x)
			require.Equal(t, before, e.dump(all), statement)
		}
	}
}

// With clientFoundRows, the row count cannot distinguish a new row from a row that another transaction has inserted in
// the meantime.
func TestAnUpsertWhoseCountProvesNothingIsRefused(t *testing.T) {
	onMySQL(t, settings{dsn: func(c *mysql.Config) { c.ClientFoundRows = true }}, stock, func(t *testing.T, e *env) {
		ctx, _ := e.global()
		before := e.dump(allStock)
		for _, level := range []sql.IsolationLevel{sql.LevelReadCommitted, sql.LevelRepeatableRead} {
			tx, err := e.db.BeginTx(ctx, &sql.TxOptions{Isolation: level})
			require.NoError(t, err)
			_, err = tx.ExecContext(ctx, "INSERT INTO stock (id, n) SELECT 9, 1 ON DUPLICATE KEY UPDATE n = 1")
			if level == sql.LevelRepeatableRead {
				require.NoError(t, err)
			} else {
				require.ErrorContains(t, err, "with clientFoundRows under READ COMMITTED")
			}
			require.NoError(t, tx.Rollback())
		}
		require.Equal(t, before, e.dump(allStock))
	})
}

// IGNORE also skips rows for reasons other than duplicate keys. A rollback must delete only the rows that the statement
// has inserted.
func TestRowsThatIgnoreLeavesOut(t *testing.T) {
	ddl := []string{
		"CREATE TABLE parent (id INTEGER PRIMARY KEY)", "INSERT INTO parent VALUES (1)",
		"CREATE TABLE child (id INTEGER AUTO_INCREMENT PRIMARY KEY, n INTEGER NOT NULL CHECK (n > 0), p INTEGER, FOREIGN KEY (p) REFERENCES parent (id))",
		"INSERT INTO child (n, p) VALUES (1, 1), (2, 1), (3, 1)",
	}
	parts := partsOnMySQL(settings{}, ddl, ignores)
	parts["SQLite"] = func(t *testing.T) {
		ignores(t, onSQLite(t, settings{}, ddl[0], ddl[1], strings.ReplaceAll(ddl[2], "AUTO_INCREMENT ", ""), ddl[3]))
	}
	testenv.Together(t, parts)
}

func ignores(t *testing.T, e *env) {
	verb, bad := "INSERT IGNORE", "(5, 9)" // Parent 9 does not exist.
	if e.dialect == schema.SQLite {
		verb, bad = "INSERT OR IGNORE", "(0, 1)"
	}
	e.db.SetMaxOpenConns(1)
	before := e.dump("SELECT id, n FROM child ORDER BY id")
	ctx, x := e.global()
	e.exec(ctx, "INSERT INTO parent VALUES (2)") // SQLite keeps reporting this key as the last inserted ID.
	for values, made := range map[string]int64{bad: 0, "(5, 1), " + bad: 1, bad + ", (5, 1)": 1, "(5, 1), " + bad + ", (5, 1)": 2, bad + ", " + bad: 0} {
		result, err := e.db.ExecContext(ctx, verb+" INTO child (n, p) VALUES "+values)
		require.NoError(t, err, values)
		n, err := result.RowsAffected()
		require.NoError(t, err)
		require.Equal(t, made, n, values)
	}
	require.Equal(t, "4\n", e.dump("SELECT COUNT(*) FROM child WHERE n = 5"))
	e.tc.rollback(x)
	require.Equal(t, before, e.dump("SELECT id, n FROM child ORDER BY id"))
}

// A program may ask for the key that its last INSERT generated. It must not get the key of the undo record, which AT
// inserts afterwards.
func TestTheLastGeneratedKey(t *testing.T) {
	ddl := []string{
		"CREATE TABLE orders (id INTEGER AUTO_INCREMENT PRIMARY KEY, n INTEGER)", "INSERT INTO orders (n) VALUES (1), (2), (3)",
		"CREATE TABLE item (id INTEGER AUTO_INCREMENT PRIMARY KEY, o INTEGER)",
		"ALTER TABLE undo_log DROP PRIMARY KEY, ADD UNIQUE (xid, branch_id), ADD COLUMN id BIGINT NOT NULL AUTO_INCREMENT PRIMARY KEY, AUTO_INCREMENT = 1000", // as in Seata's older undo table
	}
	parts := partsOnMySQL(settings{dsn: func(c *mysql.Config) { c.MultiStatements = true }}, ddl, lastKeys)
	parts["SQLite"] = func(t *testing.T) {
		lastKeys(t, onSQLite(t, settings{}, strings.ReplaceAll(ddl[0], "AUTO_INCREMENT ", ""), ddl[1], strings.ReplaceAll(ddl[2], "AUTO_INCREMENT ", "")))
	}
	testenv.Together(t, parts)
}

func lastKeys(t *testing.T, e *env) {
	last := "LAST_INSERT_ID()"
	if e.dialect == schema.SQLite {
		last = "last_insert_rowid()"
	}
	e.db.SetMaxOpenConns(1)
	ctx, x := e.global()
	for range 3 { // SQLite generates row IDs for undo records too.
		e.exec(ctx, "INSERT INTO orders (n) VALUES (7)")
		e.exec(ctx, "INSERT INTO item (o) VALUES ("+last+")")
		e.exec(ctx, "INSERT INTO orders (n) VALUES (8); INSERT INTO item (o) VALUES ("+last+")")
	}
	require.Equal(t, e.dump("SELECT id FROM orders WHERE n > 6 ORDER BY id"), e.dump("SELECT o FROM item ORDER BY id"))
	other, y := e.global()
	e.exec(other, "INSERT INTO orders (n) VALUES (9)")
	e.tc.rollback(x)
	e.tc.commit(y)
	require.Equal(t, "1\n2\n3\n9\n", e.dump("SELECT n FROM orders ORDER BY id"))
	require.Empty(t, e.dump("SELECT * FROM item"))
	require.Equal(t, "0", e.undoRows())
}

// AT runs its own statements between the program's statements, so it refuses functions that report on the previous
// statement.
func TestCountsOfTheLastStatement(t *testing.T) {
	onEachDatabase(t, settings{asWritten: true}, stock, func(t *testing.T, e *env) {
		asks := map[schema.Dialect]string{schema.MySQL: "SELECT ROW_COUNT()", schema.PostgreSQL: "SELECT lastval()", schema.SQLite: "SELECT changes()"}[e.dialect]
		ctx, _ := e.global()
		_, err := e.db.ExecContext(ctx, asks)
		require.ErrorIs(t, err, sqlparse.ErrUnsupported)
		_, err = e.db.ExecContext(t.Context(), asks)
		if e.dialect != schema.PostgreSQL { // PostgreSQL's lastval has no value yet.
			require.NoError(t, err)
		}

		respecting := e.reopen(settings{asWritten: true, config: func(c *at.Config) { c.GlobalLocks = true }})
		respecting.createProducts()
		conn, err := respecting.db.Conn(t.Context())
		require.NoError(t, err)
		defer conn.Close()
		_, err = conn.ExecContext(t.Context(), "INSERT INTO product (code) VALUES ('x')")
		require.NoError(t, err)
		var one int
		err = conn.QueryRowContext(t.Context(), asks).Scan(&one)
		if e.dialect == schema.MySQL {
			require.ErrorIs(t, err, sqlparse.ErrUnsupported)
			return
		}
		require.NoError(t, err, "without a global transaction there is no undo record")
		require.Equal(t, 1, one)
	})
}
