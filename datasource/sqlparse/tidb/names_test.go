package tidb_test

import (
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/datasource/sqlparse"
	"github.com/qiao-tx/qiao/datasource/sqlparse/tidb"
)

func TestNames(t *testing.T) {
	for _, c := range []struct {
		sql               string
		tables, functions []string
	}{
		{"UPDATE a JOIN b ON a.id = b.id SET a.n = (SELECT MAX(n) FROM shop.c)", []string{"a", "b", "shop.c"}, nil},
		{"DELETE x FROM a AS x, b WHERE x.id = b.id", []string{"a", "b", "x"}, nil},
		{"INSERT INTO a SELECT id, tax(n) FROM b WHERE at < NOW()", []string{"a", "b"}, []string{"tax", "NOW"}},
		{"REPLACE INTO `A` VALUES (shop.next())", []string{"A"}, []string{"shop.next"}},
		{"CALL pay(1)", nil, []string{"pay"}},
		{"SELECT 1, DATE '2020-01-01'", nil, nil},
		{"UPDATE a, JSON_TABLE((SELECT doc FROM b), '$' COLUMNS (n INT PATH '$')) j SET a.n = CAST(shop.tax(j.n) AS INT)",
			[]string{"a", "b"}, []string{"COALESCE", "JSON_TABLE", "COLUMNS", "COALESCE", "CAST", "shop.tax"}},
		{"DELETE FROM a RETURNING tax(n), (SELECT n FROM b)", []string{"a", "b"}, []string{"tax"}},
	} {
		tables, functions, err := tidb.Parser{}.Names(c.sql, 0)
		require.NoError(t, err, c.sql)
		assert.ElementsMatch(t, c.tables, tables, c.sql)
		assert.ElementsMatch(t, c.functions, functions, c.sql)
	}
	tables, _, err := tidb.Parser{}.Names(`UPDATE "a" SET n = 'b'`, sqlparse.ANSIQuotes)
	require.NoError(t, err, "the session's quotes count")
	require.Equal(t, []string{"a"}, tables)
	for _, sql := range []string{"PREPARE s FROM 'DELETE FROM a'", "EXECUTE s", "DELETE FROM a; DELETE FROM b", "DELETE FRM a"} {
		_, _, err := tidb.Parser{}.Names(sql, 0)
		require.Error(t, err, sql)
	}
}

// VALUE is a keyword of INSERT. MySQL also accepts it as a name, and MariaDB as a function. All three uses must parse.
func TestValueIsManyThings(t *testing.T) {
	for sql, table := range map[string]string{
		"INSERT INTO value (id) VALUE (1)":                                         "value",
		"INSERT INTO a VALUE (1) ON DUPLICATE KEY UPDATE value = VALUE(value) + 1": "a",
	} {
		st, err := tidb.Parser{}.Parse(sql, 0)
		require.NoError(t, err, sql)
		require.Equal(t, table, st.Table, sql)
	}
}
