package datasource_test

import (
	"context"
	"database/sql"
	"fmt"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/datasource"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
	"github.com/qiao-tx/qiao/rm"
)

// grammarCase is a valid statement that TiDB's grammar lacks. server is empty if both MySQL and MariaDB accept it.
type grammarCase struct {
	server, text string
	args         []any
}

const (
	jsonLines = `JSON_TABLE(?, '$[*]' COLUMNS (id INT PATH '$.id', n INT PATH '$.n')) j`
	lines     = `[{"id": 1, "n": 2}, {"id": 2, "n": 5}, {"id": 9, "n": 1}]`
)

var grammarCases = []grammarCase{
	{"", "UPDATE stock SET due = due + INTERVAL (n * 10) SECOND WHERE id = ?", []any{1}},
	{"", "UPDATE stock SET n = 0 WHERE name LIKE ? ESCAPE ?", []any{"t!_%", "!"}},
	{"", "UPDATE stock SET n = ?, id = id WHERE name LIKE ? ESCAPE ? ORDER BY due + INTERVAL (n) DAY DESC LIMIT ?", []any{7, "t%", "!", 1}},
	{"", "UPDATE stock SET n = 0 WHERE name SOUNDS LIKE 'jar' AND @limit IS NULL", nil},
	{"", "DELETE FROM stock WHERE due + INTERVAL (n) DAY < NOW() AND id IN (SELECT id FROM line WHERE 'a' LIKE 'a' ESCAPE ?)", []any{"!"}},
	{"", "INSERT INTO stock (id, n, due) VALUES (?, -1, '2020-01-01' + INTERVAL (1 + 1) DAY), (8, DEFAULT, NULL)", []any{7}},
	{"", "INSERT INTO line VALUES (6 + ('a' SOUNDS LIKE 'a'), ?)", []any{3}},
	{"", "INSERT INTO line VALUES (1, 2) ON DUPLICATE KEY UPDATE id = VALUES(id), n = n + ('a' SOUNDS LIKE 'a')", nil},
	{"", "REPLACE INTO line SET id = ?, n = 'a' SOUNDS LIKE 'a'", []any{1}},
	{"", "UPDATE stock SET n = 1.000000000000000000000000000000000000000000000000000000000000000000000000000000000000000001", nil},

	{"", "UPDATE stock s JOIN " + jsonLines + " ON j.id = s.id SET s.n = s.n - j.n", []any{lines}},
	{"", "UPDATE " + jsonLines + ", stock SET name = j.n WHERE j.id = stock.id AND j.n > ?", []any{lines, 2}},
	{"", "UPDATE stock s LEFT JOIN (line l JOIN " + jsonLines + " USING (id)) ON LEFT(l.id, 1) = s.id SET s.n = COALESCE(j.n, 0)", []any{lines}},
	{"", "UPDATE stock a USE INDEX (PRIMARY), line USE KEY FOR JOIN (PRIMARY), (SELECT 1) x, " + jsonLines + " SET a.n = j.n WHERE j.id = a.id", []any{lines}},
	{"", "DELETE s FROM stock s JOIN " + jsonLines + " ON j.id = s.id", []any{lines}},
	{"", "DELETE FROM s USING (stock s, " + jsonLines + ") WHERE j.id = s.id", []any{lines}},
	{"", "DELETE FROM stock WHERE id IN (SELECT id FROM " + jsonLines + ")", []any{lines}},
	{"", "DELETE FROM stock WHERE id IN (SELECT id FROM " + jsonLines + " WHERE n = 5 UNION SELECT id FROM line)", []any{lines}},
	{"", "INSERT INTO line SELECT id + 10, n FROM " + jsonLines, []any{lines}},
	{"", "INSERT INTO line (id, n) SELECT * FROM " + jsonLines + " ON DUPLICATE KEY UPDATE n = line.n + j.n", []any{lines}},
	{"", "INSERT INTO line SELECT pos + 10, v FROM JSON_TABLE('[{\"a\": [4, null]}]', '$[*]' COLUMNS (NESTED PATH '$.a[*]' " +
		"COLUMNS (pos FOR ORDINALITY, v DECIMAL(5, 0) PATH '$' DEFAULT '0' ON EMPTY NULL ON ERROR))) AS j", nil},
	{"", "SELECT s.id, j.n FROM stock s JOIN " + jsonLines + " ON j.id = s.id ORDER BY s.id", []any{lines}},
	{"MariaDB", "SELECT s.id, j.n FROM stock s JOIN " + jsonLines + " ON j.id = s.id ORDER BY s.id FOR UPDATE", []any{lines}},
	{"MariaDB", "SELECT SUM(s.n * j.n) FROM " + jsonLines + " JOIN stock s ON j.id = s.id FOR UPDATE", []any{lines}},
	{"MariaDB", "SELECT * FROM " + jsonLines + " FOR UPDATE", []any{lines}},
	{"", "SELECT id FROM stock WHERE id IN (SELECT id FROM " + jsonLines + ") ORDER BY id FOR UPDATE", []any{lines}},
	{"", "SELECT DISTINCT n > 0 AS has FROM stock WHERE name LIKE ? ESCAPE ? FOR UPDATE", []any{"t%", "!"}},
	{"", "SELECT *, due + INTERVAL (n) DAY next FROM stock FORCE INDEX FOR ORDER BY (PRIMARY) ORDER BY id LIMIT 1 FOR UPDATE SKIP LOCKED", nil},
	{"", "SELECT MAX(due + INTERVAL (n) DAY) FROM stock FOR UPDATE", nil},
	{"", "SELECT id, SUM(n) OVER w FROM stock WHERE name SOUNDS LIKE 'jar' WINDOW w AS (ORDER BY due + INTERVAL (n) DAY) FOR UPDATE", nil},
	{"", "SET @due = '2020-01-01' + INTERVAL (1 + 1) DAY", nil},
	{"", "DO 'a' SOUNDS LIKE 'b'", nil},
	{"", "SHOW ENGINE INNODB MUTEX", nil},

	{"MySQL", "UPDATE stock SET n = 0 WHERE JSON_VALUE(doc, '$.w' RETURNING UNSIGNED) > ?", []any{1}},
	{"MySQL", "UPDATE stock SET due = CAST(TIMESTAMP '2020-01-01 00:00:00' AS DATETIME), n = ST_X(CAST(POINT(1, 2) AS POINT))", nil},
	{"MySQL", "UPDATE stock s JOIN (VALUES ROW(1, 2), ROW(2, 5)) v (id, n) ON v.id = s.id SET s.n = s.n - v.n", nil},
	{"MySQL", "UPDATE stock s JOIN (SELECT id, n FROM line) AS v (a, b) ON v.a = s.id SET s.n = b", nil},
	{"MySQL", "UPDATE stock s, LATERAL (SELECT MAX(n) FROM line WHERE line.id <= s.id) AS v (most) SET s.n = most", nil},
	{"MySQL", "WITH v (id, n) AS (VALUES ROW(?, 2)) UPDATE stock s JOIN v USING (id) SET s.n = v.n + ('a' SOUNDS LIKE 'a')", []any{2}},
	{"MySQL", "DELETE FROM stock WHERE (id, n) IN (VALUES ROW(1, 10), ROW(?, 20))", []any{2}},
	{"MySQL", "DELETE FROM stock WHERE (id, 3) IN (TABLE line)", nil},
	{"MySQL", "INSERT INTO line SELECT * FROM (VALUES ROW(7, 2), ROW(8, 5)) v (id, n)", nil},
	{"MySQL", "INSERT INTO line SET id = 1, n = 4 AS new (a, b) ON DUPLICATE KEY UPDATE n = b", nil},
	{"MySQL", "INSERT INTO line SET id = ?, n = 4 AS new ON DUPLICATE KEY UPDATE id = new.id, n = new.n", []any{1}},
	{"MySQL", "SELECT s.id FROM stock s JOIN " + jsonLines + " ON j.id = s.id ORDER BY s.id FOR UPDATE OF s NOWAIT", []any{lines}},
	{"MySQL", "SELECT JSON_VALUE(doc, '$.w' RETURNING UNSIGNED) FROM stock WHERE id = 1 FOR UPDATE", nil},

	{"MariaDB", "UPDATE stock SET n = CAST(? AS INT) WHERE id = 1", []any{"7"}},
	{"MariaDB", "UPDATE stock SET n = 0 WHERE CONVERT(name USING utf8mb4) COLLATE utf8mb4_uca1400_ai_ci = ?", []any{"JAR"}},
	{"MariaDB", "UPDATE stock SET name = CAST(n AS VARCHAR(5)), n = COLUMN_GET(COLUMN_CREATE('a', 3 AS INT), 'a' AS INT)", nil},
	{"MariaDB", "UPDATE stock SET name = (SELECT GROUP_CONCAT(id ORDER BY id LIMIT 1) FROM line)", nil},
	{"MariaDB", "UPDATE stock SET n = (SELECT n FROM line ORDER BY id OFFSET 0 ROWS FETCH FIRST 1 ROW WITH TIES)", nil},
	{"MariaDB", "UPDATE stock SET n = (SELECT PERCENTILE_DISC(0.5) WITHIN GROUP (ORDER BY n) OVER () FROM line LIMIT 1)", nil},
	{"MariaDB", "UPDATE stock SET n = (SELECT MAX(n) FROM line LOCK IN SHARE MODE NOWAIT)", nil},
	{"MariaDB", "UPDATE stock SET n = (SELECT MAX(p.n) FROM past FOR SYSTEM_TIME AS OF NOW(6) + INTERVAL 1 DAY p JOIN line ON line.id = p.id)", nil},
	{"MariaDB", "INSERT INTO line SELECT id + 10, n FROM past FOR SYSTEM_TIME ALL", nil},
	{"MariaDB", "UPDATE stock = s SET n = 0 WHERE id IN (WITH RECURSIVE c (i) AS (SELECT id FROM line UNION SELECT 3 - i FROM c) " +
		"CYCLE i RESTRICT SELECT i FROM c)", nil},
	{"MariaDB", "DELETE FROM stock WHERE id IN (VALUES (1), (2))", nil},
	{"MariaDB", "DELETE FROM stock WHERE id = CAST(? AS INT) RETURNING CAST(n AS INT), name", []any{"1"}},
	{"MariaDB", "INSERT INTO line VALUES (CAST(? AS INT), 1) RETURNING id", []any{"7"}},
	{"MariaDB", "UPDATE stock SET rank = CAST(rank AS INT) + 1 WHERE rank = 0", nil},
	{"MariaDB", "SELECT JSON_ARRAYAGG(n ORDER BY id DESC) FROM stock FOR UPDATE WAIT 1.5", nil},
}

// onGrammarShops runs a test on MySQL and MariaDB, with the tables of grammarCases.
func onGrammarShops(t *testing.T, test func(s *shop, plain *sql.DB, server string)) {
	parts := map[string]func(*testing.T){}
	for _, server := range testenv.MySQLServers() {
		parts[server.Name] = func(t *testing.T) {
			dsn := server.Database(t)
			s := openShop(t, "mysql", dsn)
			plain, err := sql.Open("mysql", dsn)
			require.NoError(t, err)
			defer plain.Close()
			s.execLocally("CREATE TABLE stock (id INT PRIMARY KEY, n INT DEFAULT 4, name VARCHAR(20), due DATETIME, doc JSON, `rank` INT DEFAULT 0)")
			s.execLocally(`INSERT INTO stock (id, n, name, due, doc) VALUES (1, 10, 't_a', '2020-01-01', '{"w": 2}'),
				(2, 20, 'tea', '2020-02-01', '{"w": 1}'), (3, 30, 'jar', '2020-03-01', NULL)`)
			s.execLocally("CREATE TABLE line (id INT PRIMARY KEY, n INT)")
			s.execLocally("INSERT INTO line VALUES (1, 3)")
			if server.Name == "MariaDB" {
				s.execLocally("CREATE TABLE past WITH SYSTEM VERSIONING SELECT * FROM line")
			}
			test(s, plain, server.Name)
		}
	}
	testenv.Together(t, parts)
}

type sqlRunner interface {
	ExecContext(context.Context, string, ...any) (sql.Result, error)
	QueryContext(context.Context, string, ...any) (*sql.Rows, error)
}

// resultOf runs a statement, and returns its rows or its count of affected rows as text.
func resultOf(ctx context.Context, db sqlRunner, text string, args ...any) (string, error) {
	if !strings.HasPrefix(text, "SELECT") && !strings.Contains(text, ") RETURNING") {
		result, err := db.ExecContext(ctx, text, args...)
		if err != nil {
			return "", err
		}
		n, err := result.RowsAffected()
		return fmt.Sprintln(n), err
	}
	rows, err := db.QueryContext(ctx, text, args...)
	if err != nil {
		return "", err
	}
	defer rows.Close()
	columns, err := rows.Columns()
	if err != nil {
		return "", err
	}
	result := fmt.Sprintln(columns)
	for rows.Next() {
		row := make([]sql.NullString, len(columns))
		into := make([]any, len(columns))
		for i := range row {
			into[i] = &row[i]
		}
		if err := rows.Scan(into...); err != nil {
			return "", err
		}
		result += fmt.Sprintln(row)
	}
	return result, rows.Err()
}

func (s *shop) stockAndLines(ctx context.Context, db sqlRunner) (all string) {
	s.Helper()
	for _, table := range []string{"stock", "line"} {
		rows, err := resultOf(ctx, db, "SELECT * FROM "+table+" ORDER BY id")
		require.NoError(s, err)
		all += rows
	}
	return all
}

// inLocalTransaction runs a statement and commits if commit is true. It returns the result and the rows after the statement.
func (s *shop) inLocalTransaction(ctx context.Context, db *sql.DB, c grammarCase, commit bool) (string, error) {
	tx, err := db.BeginTx(ctx, nil)
	require.NoError(s, err)
	defer tx.Rollback()
	result, err := resultOf(ctx, tx, c.text, c.args...)
	if err != nil {
		return "", err
	}
	result += s.stockAndLines(ctx, tx)
	if commit {
		return result, tx.Commit()
	}
	return result, nil
}

// Under AT and XA, each statement gives the same result as in an ordinary transaction, and a rollback undoes it.
func TestSQLThatTiDBsGrammarLacks(t *testing.T) {
	onGrammarShops(t, func(s *shop, plain *sql.DB, server string) {
		before := s.stockAndLines(s.Context(), plain)
		for _, c := range grammarCases {
			if c.server != "" && c.server != server {
				continue
			}
			want, err := s.inLocalTransaction(s.Context(), plain, c, false /* commit */)
			if !assert.NoError(s, err, "in an ordinary transaction: %s", c.text) {
				continue
			}
			for _, mode := range []string{"AT", "XA"} {
				ctx, end := s.begin()
				if mode == "XA" {
					ctx = datasource.WithXA(ctx)
				}
				got, err := s.inLocalTransaction(ctx, s.db, c, true /* commit */)
				if assert.NoError(s, err, "%s: %s", mode, c.text) {
					assert.Equal(s, want, got, "%s: %s", mode, c.text)
				}
				end(false)
				require.Equal(s, before, s.stockAndLines(s.Context(), plain), "%s, rolled back: %s", mode, c.text)
			}
		}
	})
}

// The tables, subqueries and calls in an expression count, although the parser does not know the expression.
func TestUnknownExpressionsHideNothing(t *testing.T) {
	onGrammarShops(t, func(s *shop, plain *sql.DB, _ string) {
		s.execLocally("CREATE FUNCTION take() RETURNS INT DETERMINISTIC BEGIN UPDATE other SET n = n - 1; RETURN 1; END")
		before := s.stockAndLines(s.Context(), plain)
		ctx, end := s.begin()
		for _, text := range []string{
			"UPDATE stock SET due = due + INTERVAL (take()) DAY",
			"UPDATE stock s, JSON_TABLE(JSON_ARRAY(take()), '$[*]' COLUMNS (id INT PATH '$')) j SET n = 0 WHERE j.id = s.id",
			"UPDATE stock SET n = 0 WHERE due + INTERVAL (@days := n) DAY > NOW()",
			"UPDATE stock, line SET stock.n = 0 WHERE due + INTERVAL (RAND()) DAY > NOW()",
			"SELECT id FROM stock WHERE due + INTERVAL ((SELECT n FROM line FOR UPDATE)) DAY > NOW() AND name SOUNDS LIKE 'a' FOR UPDATE",
			"SELECT name SOUNDS LIKE 'a' INTO @a FROM stock WHERE id = 1",
			"SET @a = 'a' SOUNDS LIKE 'a', autocommit = 0",
		} {
			_, err := s.db.ExecContext(ctx, text)
			assert.ErrorIs(s, err, datasource.ErrUnsupported, text)
		}
		_, err := s.db.ExecContext(datasource.WithXA(ctx), "UPDATE stock SET due = due + INTERVAL (take()) DAY")
		assert.ErrorContains(s, err, "take, which is stored in the database")

		s.exec(ctx, "UPDATE stock SET n = 0 WHERE id = 1")
		other, endOther := s.begin()
		for _, ctx := range []context.Context{other, datasource.WithXA(other)} {
			_, err = resultOf(ctx, s.db, "SELECT n FROM stock WHERE id IN (SELECT id FROM "+jsonLines+") FOR UPDATE", lines)
			assert.ErrorIs(s, err, rm.ErrLockConflict)
			_, err = s.db.ExecContext(ctx, "UPDATE line SET n = 'a' SOUNDS LIKE (SELECT n FROM stock WHERE id = 1)")
			assert.ErrorIs(s, err, rm.ErrLockConflict)
		}
		endOther(false)
		end(false)
		assert.Equal(s, before, s.stockAndLines(s.Context(), plain))
		assert.Equal(s, 10, s.number("SELECT n FROM other"))
	})
}

func TestInvalidSQLGetsTheServersError(t *testing.T) {
	onGrammarShops(t, func(s *shop, plain *sql.DB, _ string) {
		before := s.stockAndLines(s.Context(), plain)
		ctx, end := s.begin()
		for _, text := range []string{
			"UPDATE stock SET n = 1 1",
			"UPDATE stock SET n = 1 WHERE id = = 1",
			"UPDATE stock SET n = 1 WHERE id = 1 name = 'a'",
			"UPDATE stock SET n = 1 WHERE name SOUNDS LIKE 'jar' LIMIT 0, 1",
			"UPDATE stock SET n = 1 WHERE name SOUNDS LIKE 'jar' GROUP BY id",
			"UPDATE stock SET n = 1 WHERE name SOUNDS LIKE 'jar' FETCH FIRST 1 ROW ONLY",
			"UPDATE stock SET n = 1 WHERE name SOUNDS LIKE 'jar' ORDER BY id FETCH FIRST 1 ROW ONLY",
			"UPDATE stock SET n = 1 WHERE name SOUNDS LIKE 'jar' OFFSET 0 ROWS",
			"UPDATE stock, JSON_TABLE('[1]') j SET n = 1",
			"DELETE FROM stock WHERE name SOUNDS LIKE 'jar' UNION SELECT 1",
			"DELETE FROM stock WHERE name SOUNDS LIKE 'jar' FOR UPDATE",
			"DELETE FROM stock WHERE id IN (SELECT id FROM line",
			"INSERT INTO line VALUES (7, 1 1)",
			"INSERT INTO line SELECT 7, 1 + FROM stock",
			"SELECT id, n + FROM stock FOR UPDATE",
		} {
			_, want := plain.ExecContext(s.Context(), text)
			require.ErrorContains(s, want, "Error 1064", text)
			_, err := s.db.ExecContext(datasource.WithXA(ctx), text)
			assert.Error(s, err, text)
			_, err = s.db.ExecContext(ctx, text)
			assert.ErrorContains(s, err, "Error 1064", text)
		}
		end(true)
		assert.Equal(s, before, s.stockAndLines(s.Context(), plain))
	})
}

// A write's subqueries read the current rows, and not the transaction's snapshot. So must those of AT's query for the images.
func TestSubqueriesOfWritesSeeLaterCommits(t *testing.T) {
	onGrammarShops(t, func(s *shop, plain *sql.DB, server string) {
		subqueries := []string{
			"SELECT l.id, l.n FROM line l, JSON_TABLE('[1]', '$[*]' COLUMNS (n INT PATH '$')) j",
			"WITH one AS (SELECT 1) SELECT line.* FROM line, one",
		}
		if server == "MySQL" {
			subqueries = append(subqueries, "TABLE line")
		}
		for _, subquery := range subqueries {
			ctx, end := s.begin()
			tx, err := s.db.BeginTx(ctx, nil)
			require.NoError(s, err)
			s.stockAndLines(ctx, tx) // starts the snapshot
			_, err = plain.Exec("INSERT INTO line VALUES (2, 3)")
			require.NoError(s, err)
			count, err := resultOf(ctx, tx, "DELETE FROM stock WHERE (id, 3) IN ("+subquery+")")
			assert.NoError(s, err, subquery)
			assert.Equal(s, "2\n", count, subquery)
			require.NoError(s, tx.Rollback())
			end(false)
			s.execLocally("DELETE FROM line WHERE id = 2")
		}
	})
}
