package sqlparse_test

import (
	"errors"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
)

// For any text, Parse must return either a statement that the caller can use without further checks, or one of the
// errors ErrSyntax and ErrUnsupported.
func FuzzParse(f *testing.F) {
	for _, seed := range []string{
		"UPDATE `t` AS x SET a = ?, b = '?' WHERE x.a = ? AND b IN (?, \"?\") ORDER BY id LIMIT ?",
		"DELETE FROM main.[t] WHERE a = ?2 AND b = ? -- end",
		"INSERT INTO t (a, b) VALUES (?, -1), (DEFAULT, 'it''s')",
		"INSERT INTO t DEFAULT VALUES",
		"SELECT * FROM t AS x WHERE id = ? FOR UPDATE NOWAIT",
		"WITH c AS (SELECT 1) SELECT * FROM c; ;",
		"PRAGMA main.table_info(t)",
		"UPDATE t SET (a, b) = (1, 2) WHERE d < date('now')",
		"UPDATE ONLY s.\"T\" AS x SET a[1] = $1, b = E'\\'' WHERE x.c = $2 AND d ? $$k$$ RETURNING *",
		"INSERT INTO t (a) VALUES ($1) ON CONFLICT DO NOTHING RETURNING a",
		"DELETE FROM t USING u WHERE t.id = u.id /* /* */ */",
		"SELECT a, b FROM t WHERE id = $1 FOR NO KEY UPDATE OF t SKIP LOCKED",
		"DELETE FROM t WHERE (a, b) IN ((1, CAST(2 AS int))) AND c = ANY(ARRAY[1, 2]) AND d = ANY('{1}'::int[])",
		"ROLLBACK TO SAVEPOINT \"S\"",
		"UPDATE t AS x SET a = u.a FROM u JOIN v ON v.id = u.id WHERE u.id = x.id",
		"WITH c (k) AS (SELECT id FROM u) UPDATE t SET a = 1 WHERE id IN (SELECT k FROM c) RETURNING id",
		"WITH c AS (SELECT 1) DELETE FROM t USING c WHERE t.id = c.id",
		"WITH c AS (SELECT 1) INSERT INTO t SELECT * FROM c ON CONFLICT DO NOTHING",
		"INSERT INTO groups (rank, system) SELECT 'C:\\' FROM \"orders\" WHERE rank = ?",
		"SELECT ';' /* ; */; -- ;\n;UPDATE t SET a = 1; ",
		"UPDATE t s JOIN JSON_TABLE(?, '$' COLUMNS (id INT PATH '$')) j USING (id), LATERAL (VALUES ROW(1)) v (a) SET n = CAST(? AS INT)",
		"INSERT INTO t SET a = NEXT VALUE FOR s, b = (SELECT 1 FROM u FOR SYSTEM_TIME ALL LIMIT 1) AS new (a, b) RETURNING f(a)",
	} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, sql string) {
		sqlparse.WithLockedTablesNamed(0, sql+" FOR UPDATE")
		for _, d := range []schema.Dialect{schema.MySQL, schema.SQLite, schema.PostgreSQL} {
			st, err := parse(d, sql)
			if err != nil {
				require.Nil(t, st)
				require.True(t, errors.Is(err, sqlparse.ErrSyntax) != errors.Is(err, sqlparse.ErrUnsupported), "%v", err)
				continue
			}
			checkUsable(t, d, st)
		}
	})
}

// Each part that Split returns must be exactly one complete statement, so splitting the part again must not change it.
func FuzzSplit(f *testing.F) {
	for _, seed := range []string{"SELECT ';' /* ; */; -- ;\n;UPDATE t SET a = \"x;\"; ", "SELECT 'C:\\'; DELETE FROM t", "a;;b", "--#", "DO $$;$$; SELECT 1"} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, sql string) {
		require.LessOrEqual(t, len(sqlparse.Operands(sql)), strings.Count(sql, "?"))
		require.False(t, sqlparse.IsReusable(sql+"\n CASE"), "no text hides what follows it")
		for _, d := range []schema.Dialect{schema.MySQL, schema.SQLite, schema.PostgreSQL} {
			for mode := range sqlparse.ANSIQuotes | sqlparse.PlainBackslashes + 1 {
				parts, err := sqlparse.Split(d, mode, sql)
				if err != nil {
					continue
				}
				for _, part := range parts {
					again, err := sqlparse.Split(d, mode, part)
					require.NoError(t, err, part)
					require.Equal(t, []string{part}, again)
				}
				joined, err := sqlparse.Split(d, mode, strings.Join(parts, "\n;"))
				require.NoError(t, err)
				require.Equal(t, parts, joined)
			}
		}
	})
}

func checkUsable(t *testing.T, d schema.Dialect, st *sqlparse.Statement) {
	t.Helper()
	for _, e := range []sqlparse.Expr{st.Where, st.OrderBy, st.Limit} {
		for _, p := range e.Params {
			require.True(t, p >= 0 && p < st.Params)
		}
	}
	for _, row := range st.Rows {
		if st.Columns != nil {
			require.Len(t, row, len(st.Columns))
		}
		for _, v := range row {
			require.NotZero(t, v.Kind)
			require.True(t, v.Param >= 0 && v.Param <= st.Params)
		}
	}
	switch st.Kind {
	case sqlparse.Insert, sqlparse.Update, sqlparse.Delete, sqlparse.SelectForUpdate:
		require.NotEmpty(t, st.Table)
	}
	if d == schema.PostgreSQL && st.Kind >= sqlparse.Insert && st.Kind <= sqlparse.SelectForUpdate {
		checkExtended(t, st)
	}
	if d != schema.MySQL && st.Joined != nil {
		checkJoined(t, d, st)
		return
	}
	if st.Where.SQL == "" {
		return
	}
	if st.Kind == sqlparse.Delete && d == schema.PostgreSQL {
		return // AT gets the deleted rows from RETURNING, so the WHERE clause need not be repeatable.
	}
	// The image query repeats the WHERE clause, so the clause must parse in the same way in another statement.
	again, err := parse(d, "UPDATE t SET a = 0 WHERE "+st.Where.SQL)
	require.NoError(t, err)
	assert.Equal(t, st.Where.SQL, again.Where.SQL)
	assert.Len(t, again.Where.Params, len(st.Where.Params))
	assert.Equal(t, len(st.Where.Params), again.Params)
}

// checkJoined builds a query from the clauses of a joined statement, as AT does for the image query. It checks that the
// query parses as a read with the expected number of arguments.
func checkJoined(t *testing.T, d schema.Dialect, st *sqlparse.Statement) {
	t.Helper()
	text := "SELECT 1 FROM " + st.Joined.From.SQL
	params := len(st.Joined.With.Params) + len(st.Joined.From.Params) + len(st.Where.Params)
	if st.Joined.With.SQL != "" {
		text = "WITH " + st.Joined.With.SQL + " " + text
	}
	if st.Where.SQL != "" {
		text += " WHERE " + st.Where.SQL
	}
	query, err := parse(d, text)
	if errors.Is(err, sqlparse.ErrUnsupported) {
		return // AT never parses this query, so a refusal is harmless. It may be caused by a table named "update".
	}
	require.NoError(t, err, text)
	require.Equal(t, sqlparse.Read, query.Kind, text)
	require.Equal(t, params, query.Params, text)
}

// checkExtended adds a result column between st.Head and st.Tail. The new text must parse as the same statement, except
// that it now returns rows.
func checkExtended(t *testing.T, st *sqlparse.Statement) {
	t.Helper()
	text := st.Head + "x.y" + st.Tail
	again, err := parse(schema.PostgreSQL, text)
	require.NoError(t, err, text)
	require.True(t, again.Returns)
	require.Equal(t, []any{st.Kind, st.Schema, st.Table, st.Alias, st.Set, st.Columns, st.Where, st.Params},
		[]any{again.Kind, again.Schema, again.Table, again.Alias, again.Set, again.Columns, again.Where, again.Params}, text)
}
