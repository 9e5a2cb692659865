package at_test

import (
	"database/sql/driver"
	"strings"
	"testing"
	"time"

	"github.com/go-sql-driver/mysql"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/datasource/at"
	"github.com/qiao-tx/qiao/rm"
)

const onMySQLs = "MySQL MariaDB"

func TestChangesThroughJoins(t *testing.T) {
	checkEveryday(t, []everyday{
		{"DELETE a FROM product a WHERE a.n > ?", []any{2}, onMySQLs},
		{"DELETE FROM a USING product AS a WHERE a.n > ?", []any{2}, onMySQLs},
		{"DELETE a FROM product a JOIN price b ON b.code = a.code WHERE b.n > ?", []any{100}, onMySQLs},
		{"DELETE product FROM product LEFT JOIN price USING (code) WHERE price.code IS NULL", nil, onMySQLs},
		{"DELETE a, b FROM product a JOIN price b ON b.code = a.code AND b.n >= ? WHERE a.n < ?", []any{100, 9}, onMySQLs},
		{"DELETE a.*, b.* FROM product a LEFT JOIN price b ON b.code = a.code", nil, onMySQLs},
		{"DELETE a FROM product a, product b WHERE a.n > b.n", nil, onMySQLs},
		{"UPDATE product a JOIN price b ON b.code = a.code SET a.n = b.n + ? WHERE b.n > ?", []any{1, 0}, onMySQLs},
		{"UPDATE product a, price b SET a.n = b.n, b.n = 0 WHERE a.code = b.code", nil, onMySQLs},
		{"UPDATE product a LEFT JOIN price b ON b.code = a.code SET a.n = COALESCE(b.n, 0), b.n = a.id WHERE a.id > ?", []any{1}, onMySQLs},
		{"UPDATE product JOIN price ON price.code = product.code SET expires = NULL, product.n = 7", nil, onMySQLs},
		{"UPDATE product a JOIN product b ON b.id = a.id + 1 SET a.n = b.n", nil, onMySQLs},
		{"UPDATE product a JOIN product b ON b.id = a.id + 1 SET a.n = 50, b.expires = '2020-02-02 00:00:00' WHERE a.id = 1", nil, onMySQLs},
		{"UPDATE product a JOIN (SELECT code, MAX(n) AS top FROM price WHERE n > ? GROUP BY code) b ON b.code = a.code SET a.n = b.top", []any{100}, onMySQLs},
		{"UPDATE product a JOIN price b ON b.code = a.code SET a.id = a.id, a.code = a.code, a.n = ? WHERE a.expires > NOW()", []any{8}, onMySQLs},
		{"UPDATE product a JOIN price b ON b.code = a.code SET a.n = 9 WHERE b.n > 9999", nil, onMySQLs},
		{"WITH cheap AS (SELECT code FROM price WHERE n < ?) UPDATE product JOIN cheap USING (code) SET n = n + ?", []any{200, 1}, "MySQL"},
		{"WITH cheap AS (SELECT code FROM price WHERE n < ?) DELETE FROM product WHERE code IN (SELECT code FROM cheap)", []any{200}, "MySQL"},
	})
}

// These are the forms of bulk changes that people and their tools commonly write.
func TestBulkChangesThroughJoins(t *testing.T) {
	checkEveryday(t, []everyday{
		{"UPDATE product p JOIN (SELECT ? AS id, ? AS v UNION ALL SELECT ?, ? UNION ALL SELECT 3, 33) x ON x.id = p.id SET p.n = x.v", []any{1, 11, 2, 22}, onMySQLs},
		{"UPDATE product SET n = 0 WHERE code IN (SELECT code FROM price WHERE n > ? UNION SELECT 'c')", []any{100}, onMySQLs},
		{"UPDATE product SET n = 0 WHERE code IN (SELECT code FROM (SELECT code FROM price UNION ALL SELECT 'c' ORDER BY 1 LIMIT 2) AS x)", nil, onMySQLs},
		{"DELETE FROM product WHERE id IN (SELECT id FROM (SELECT id FROM product ORDER BY n LIMIT 2) AS x)", nil, onMySQLs},
		{"DELETE p FROM product p JOIN (SELECT id FROM product ORDER BY n LIMIT 2) AS x ON x.id = p.id", nil, onMySQLs},
		{"DELETE p1 FROM product p1 INNER JOIN product p2 WHERE p1.id < p2.id AND p1.n <= p2.n", nil, onMySQLs},
		{"UPDATE product p, (SELECT MAX(n) AS m FROM product) x SET p.n = x.m", nil, onMySQLs},
		{"UPDATE product p CROSS JOIN price pr SET p.n = 3, pr.n = ? WHERE p.id = ?", []any{4, 2}, onMySQLs},
		{"UPDATE product NATURAL JOIN price SET product.expires = NULL", nil, onMySQLs},
		{"UPDATE `product` AS `p` STRAIGHT_JOIN `price` ON `price`.`code` = `p`.`code` SET `p`.`n` = `p`.`n` + `price`.`n`", nil, onMySQLs},
		{"UPDATE product p SET p.n = (SELECT price.n FROM price WHERE price.code = p.code) WHERE p.code IN ('a', 'b')", nil, onMySQLs},
		{"INSERT INTO product (code, n) SELECT * FROM (SELECT 'q' AS code, 5 AS n) AS tmp WHERE NOT EXISTS (SELECT code FROM product WHERE code = 'q') LIMIT 1", nil, onMySQLs},
		{"REPLACE INTO product (id, code, n) SELECT id, code, n + 1 FROM product WHERE code IS NOT NULL", nil, onMySQLs},
		{"INSERT INTO product (id, code, n) SELECT id, code, 7 FROM product ON DUPLICATE KEY UPDATE n = VALUES(n)", nil, onMySQLs},
		{"SELECT DISTINCT p.n FROM product p JOIN price pr ON pr.code = p.code ORDER BY p.n FOR UPDATE", nil, onMySQLs},
		{"SELECT p.n FROM product p JOIN price pr ON pr.code = p.code ORDER BY p.n LOCK IN SHARE MODE", nil, onMySQLs},
	})
}

func TestLocksThroughJoins(t *testing.T) {
	checkEveryday(t, []everyday{
		{"SELECT a.id, b.n FROM product a JOIN price b ON b.code = a.code WHERE b.n > ? ORDER BY a.id FOR UPDATE", []any{0}, onMySQLs},
		{"SELECT * FROM product a LEFT JOIN price b ON b.code = a.code ORDER BY a.id LIMIT ? FOR UPDATE", []any{3}, onMySQLs},
		{"SELECT a.* FROM product a, price b WHERE b.code = a.code ORDER BY id LIMIT 1 FOR UPDATE NOWAIT", nil, onMySQLs},
		{"SELECT a.id FROM product a JOIN price b ON b.code = a.code ORDER BY a.id FOR UPDATE SKIP LOCKED", nil, onMySQLs},
		{"SELECT a.id FROM product a JOIN price b ON b.code = a.code ORDER BY a.id FOR UPDATE OF a", nil, "MySQL"},
		{"SELECT SUM(b.n) FROM product a JOIN price b ON b.code = a.code WHERE a.id < ? FOR UPDATE", []any{9}, onMySQLs},
		{"SELECT x.n FROM (SELECT n FROM price ORDER BY n) AS x ORDER BY x.n FOR UPDATE", nil, onMySQLs},
		{"WITH p AS (SELECT code FROM price) SELECT a.id FROM product a JOIN p ON p.code = a.code ORDER BY a.id FOR UPDATE", nil, onMySQLs},
	})
}

func TestInsertsOfSelectedRows(t *testing.T) {
	checkEveryday(t, []everyday{
		{"INSERT INTO product (code, n) SELECT CONCAT(code, ?), n FROM price WHERE n > ?", []any{"x", 100}, onMySQLs},
		{"INSERT INTO product (n) SELECT n + 1 FROM product", nil, onMySQLs},
		{"INSERT INTO product SELECT NULL, CONCAT(code, 'x'), n, NOW() FROM price WHERE n < 0", nil, onMySQLs},
		{"INSERT INTO product SELECT NULL, CONCAT(code, 'x'), n, '2020-02-02' FROM price", nil, onMySQLs},
		{"INSERT INTO price SELECT CONCAT(code, 'x'), n FROM product WHERE code IS NOT NULL ORDER BY id LIMIT 2", nil, onMySQLs},
		{"INSERT INTO price (n, code) SELECT ?, ? FROM DUAL WHERE NOT EXISTS (SELECT 1 FROM price WHERE code = ?)", []any{1, "q", "q"}, onMySQLs},
		{"INSERT INTO price (n, code) SELECT ?, ? FROM DUAL WHERE NOT EXISTS (SELECT 1 FROM price WHERE code = ?)", []any{1, "a", "a"}, onMySQLs},
		{"INSERT INTO price (n, code) (SELECT 1, 'p') UNION ALL (SELECT 2, 'q')", nil, onMySQLs},
		{"INSERT INTO price (code, n) WITH c AS (SELECT code, n FROM product WHERE code = 'c') SELECT code, n FROM c", nil, onMySQLs},
		{"INSERT INTO product (code, n) SELECT code, n FROM price ON DUPLICATE KEY UPDATE n = VALUES(n)", nil, onMySQLs},
		{"INSERT INTO price (code, n) SELECT p.code, p.n FROM product p WHERE p.code IS NOT NULL ON DUPLICATE KEY UPDATE n = price.n + p.n", nil, onMySQLs},
		{"INSERT IGNORE INTO product (code, n) SELECT code, n FROM price", nil, onMySQLs},
		{"INSERT IGNORE INTO price SELECT code, 5 FROM product WHERE code > ?", []any{"a"}, onMySQLs},
		{"REPLACE INTO price SELECT code, n FROM product WHERE code IS NOT NULL", nil, onMySQLs},
		{"INSERT INTO product (code, n) SELECT CONCAT(code, 'x'), n FROM price RETURNING id, code", nil, "MariaDB"},
	})
}

// One statement may delete rows of a parent and a child table in any order. A rollback must restore them in an order
// that the foreign key allows.
func TestRowsOfTwoTablesComeBackTogether(t *testing.T) {
	ddl := []string{
		"CREATE TABLE parent (id INT PRIMARY KEY, boss INT NULL, n INT, FOREIGN KEY (boss) REFERENCES parent (id))",
		"CREATE TABLE child (id INT PRIMARY KEY, parent INT, FOREIGN KEY (parent) REFERENCES parent (id))",
		"INSERT INTO parent VALUES (1, NULL, 1), (2, NULL, 2), (3, NULL, 3)", "INSERT INTO child VALUES (1, 1), (2, 1), (3, 2)",
	}
	onMySQL(t, settings{}, ddl, func(t *testing.T, e *env) {
		rows := func() string {
			return e.dump("SELECT * FROM parent ORDER BY id") + e.dump("SELECT * FROM child ORDER BY id")
		}
		before := rows()
		for _, deleted := range []string{"c, p", "p, c"} {
			ctx, x := e.global()
			tx, err := e.db.BeginTx(ctx, nil)
			require.NoError(t, err)
			_, err = tx.ExecContext(ctx, "UPDATE parent SET n = n + 1")
			require.NoError(t, err)
			result, err := tx.ExecContext(ctx, "DELETE "+deleted+" FROM child c LEFT JOIN parent p ON p.id = c.parent")
			require.NoError(t, err)
			n, err := result.RowsAffected()
			require.NoError(t, err)
			assert.Equal(t, int64(5), n)
			require.NoError(t, tx.Commit())
			assert.Equal(t, "3||4\n", strings.ReplaceAll(rows(), "<nil>", ""))
			e.tc.rollback(x)
			assert.Equal(t, before, rows(), deleted)
		}
	})
}

// A join takes global locks only on the rows that it changes.
func TestLocksOfJoinedRows(t *testing.T) {
	ddl := append(stock[:len(stock):len(stock)], "CREATE TABLE want (id INT PRIMARY KEY, n INT)", "INSERT INTO want VALUES (1, 5), (2, 6)")
	onMySQL(t, settings{config: func(c *at.Config) { c.LockWait, c.HoldWait = time.Millisecond, time.Millisecond }}, ddl, func(t *testing.T, e *env) {
		ctx, x := e.global()
		e.exec(ctx, "UPDATE stock s JOIN want w ON w.id = s.id SET s.n = w.n")
		assert.Equal(t, []string{"stock:1,2"}, e.tc.lockKeys(x))
		e.tc.rollback(x)
		ctx, x = e.global()
		e.exec(ctx, "UPDATE stock s JOIN want w ON w.id = s.id SET s.n = 0, w.n = 0 WHERE s.id = 2")
		assert.Equal(t, []string{"want:2;stock:2"}, e.tc.lockKeys(x))
		e.tc.rollback(x)

		e.tc.hold("another", e.id, "want:2")
		for _, query := range []string{
			"SELECT s.n FROM stock s JOIN want w ON w.id = s.id FOR UPDATE",
			"SELECT MAX(s.n) FROM stock s, want w WHERE w.id = s.id FOR UPDATE",
		} {
			ctx, x = e.global()
			_, err := e.db.ExecContext(ctx, query)
			require.ErrorIs(t, err, rm.ErrLockConflict, query)
			_, err = e.db.ExecContext(ctx, query[:len(query)-len(" FOR UPDATE")]+" AND s.id = 1 FOR UPDATE")
			require.NoError(t, err, query)
			e.tc.rollback(x)
		}
		e.tc.release("another")
	})
}

// If a statement changes too many rows for AT to list their keys, it may also change a row that appeared after the
// before image. The row count must reveal that, whether it counts found or changed rows.
func TestRowsThatMoveInBulkAreNoticed(t *testing.T) {
	s := settings{dsn: func(c *mysql.Config) { c.ClientFoundRows = true }, wrap: func(c driver.Connector) driver.Connector { return &faulty{Connector: c} }}
	ddl := []string{
		"CREATE TABLE bulk (id INT PRIMARY KEY, n INT, m INT)", "INSERT INTO bulk VALUES " + numbers(1001, "(N, 1, 0)"),
		"CREATE TABLE want (n INT PRIMARY KEY, m INT)", "INSERT INTO want VALUES (1, 2)",
	}
	onMySQL(t, s, ddl, func(t *testing.T, e *env) {
		const statement = "UPDATE bulk b JOIN want w ON w.n = b.n SET b.m = w.m, w.m = 2"
		for _, moves := range []bool{false, true} {
			e.inner.(*faulty).executing = func(query string) {
				if query == statement && moves {
					e.run("INSERT INTO bulk VALUES (2000, 1, 0)")
				}
			}
			before := e.dump("SELECT COUNT(*) FROM bulk")
			ctx, x := e.global()
			_, err := readCommitted(ctx, e.db, statement)
			require.NoError(t, err, "the row that stays as it is counts, too")
			assert.Equal(t, "0\n", e.dump("SELECT COUNT(*) FROM bulk WHERE m = 0"))
			e.tc.rollback(x)
			assert.Equal(t, "0\n", e.dump("SELECT COUNT(*) FROM bulk WHERE m <> 0"))
			assert.Equal(t, moves, before != e.dump("SELECT COUNT(*) FROM bulk"))
		}
	})
}
