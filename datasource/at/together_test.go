package at_test

import (
	"testing"

	"github.com/go-sql-driver/mysql"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// AT sends its own statements to MySQL in multi-statement texts. An application's text must still be limited to one
// statement, however the second statement is disguised.
func TestApplicationsTextsHoldOneStatement(t *testing.T) {
	ddl := []string{"CREATE TABLE t (id INT PRIMARY KEY, name VARCHAR(40))", "INSERT INTO t VALUES (1, 'one')"}
	for _, interpolate := range []bool{false, true} {
		onMySQL(t, settings{dsn: func(c *mysql.Config) { c.InterpolateParams = interpolate }}, ddl, func(t *testing.T, e *env) {
			const drop = "; DROP TABLE t"
			db := e.db
			db.SetMaxOpenConns(1)
			global, _ := e.global()
			refused := func(text string, args ...any) {
				t.Helper()
				var syntax *mysql.MySQLError
				_, err := db.ExecContext(t.Context(), text, args...)
				require.ErrorAs(t, err, &syntax, text)
				assert.Equal(t, uint16(1064), syntax.Number, text)
				_, err = db.QueryContext(t.Context(), text, args...) //nolint:rowserrcheck // there are none
				require.ErrorAs(t, err, &syntax, text)
				_, err = db.ExecContext(global, text, args...)
				require.Error(t, err, text)
				require.Equal(t, "1|one\n", e.dump("SELECT * FROM t"), text)
			}
			for _, first := range []string{
				"SELECT 1", "UPDATE t SET id = 2", "SELECT 'a;b'", "BEGIN", "SAVEPOINT s", "USE mysql", "SHOW WARNINGS", "HELP 'x'", "LOCK TABLES t READ",
				"CREATE PROCEDURE p() BEGIN SELECT 1; END", "LOAD DATA LOCAL INFILE 'x' INTO TABLE t FIELDS TERMINATED BY ';'", "SELECT 1 /*! ; DROP TABLE t */",
			} {
				refused(first + drop)
			}
			refused("UPDATE t SET id = ?"+drop, 2)
			_, err := db.Exec("SET sql_mode = 'NO_BACKSLASH_ESCAPES'")
			require.NoError(t, err)
			refused(`SELECT '\'; DROP TABLE t; -- '`)
			_, err = db.Exec("SET sql_mode = ''")
			require.NoError(t, err)

			for _, single := range []string{
				"UPDATE t SET name = 'a;b'; -- that; was all", "UPDATE t SET name = 'one';;",
				"CREATE PROCEDURE p() BEGIN SELECT 1; SELECT 2; END",
			} {
				result, err := db.Exec(single)
				require.NoError(t, err, single)
				if n, err := result.RowsAffected(); single[0] == 'U' {
					require.NoError(t, err)
					assert.Equal(t, int64(1), n, single)
				}
			}
			var text string
			require.NoError(t, db.QueryRow("SELECT 'a;b'").Scan(&text))
			assert.Equal(t, "a;b", text)
			require.NoError(t, db.QueryRow("SELECT CONCAT(?, ';b')", "a;").Scan(&text))
			assert.Equal(t, "a;;b", text)
		})
	}
}

// AT finds rows by any key value, including values that cannot be written as literals in a multi-statement text.
func TestKeysOfAllKindsBeginTransactions(t *testing.T) {
	ddl := []string{"CREATE TABLE t (name VARCHAR(40) COLLATE utf8mb4_bin PRIMARY KEY, n INT)"}
	onMySQL(t, settings{}, ddl, func(t *testing.T, e *env) {
		for _, name := range []string{"plain", "it's", `C:\`, "a;b", "é", "桥", "?", `"`, "--", "x'; COMMIT; -- "} {
			e.run("INSERT INTO t VALUES (?, 0)", name)
		}
		before := e.dump("SELECT * FROM t ORDER BY name")
		for _, name := range []any{"plain", "it's", `C:\`, "é", "桥", "?", `"`, "--", []byte("plain")} {
			ctx, x := e.global()
			result, err := e.db.ExecContext(ctx, "UPDATE t SET n = n + 1 WHERE name = ? AND '?' <> ';'", name)
			require.NoError(t, err, name)
			n, err := result.RowsAffected()
			require.NoError(t, err)
			require.Equal(t, int64(1), n, name)
			require.Equal(t, "1\n", e.dump("SELECT n FROM t WHERE name = ?", name))
			e.tc.rollback(x)
			require.Equal(t, before, e.dump("SELECT * FROM t ORDER BY name"))
		}
	})
}
