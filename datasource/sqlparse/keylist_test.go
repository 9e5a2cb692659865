package sqlparse_test

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
)

func TestKeyLists(t *testing.T) {
	for where, want := range map[string]string{
		"(a, t.b) IN (($1, 2), (3, $2::date))": "a,b(?0, int64 2)(int64 3, ?1)",
		"c > 0 AND ((a, b) = (1, 2))":          "a,b(int64 1, int64 2)",
		"a = ANY(ARRAY[1, CAST($1 AS int)])":   "a(int64 1)(?0)",
		"a = ANY($1::bigint[])":                "a[(?0)]",
		"a = ANY('{1}')":                       `a[(string "{1}")]`,

		"(a, b) NOT IN ((1, 2))":         "",
		"(a, b) >= (1, 2)":               "",
		"a != ANY($1)":                   "",
		"a = ALL($1)":                    "",
		"a = ANY($1) IS FALSE":           "",
		"a = ANY(ARRAY[1] || ARRAY[2])":  "",
		"(a, b) IN ((1, 2)) = (false)":   "",
		"(a, b) IN ((1, c))":             "",
		"(a, b) IN (SELECT a, b FROM u)": "",
		"(a, b) = (1, 2) OR c = ANY($1)": "",
		"(a + 1, b) IN ((1, 2), (3, 4))": "",
	} {
		st, err := parse(schema.PostgreSQL, "DELETE FROM t WHERE "+where)
		require.NoError(t, err, where)
		var got strings.Builder
		for _, l := range st.KeyLists {
			got.WriteString(strings.Join(l.Columns, ","))
			for _, row := range l.Rows {
				got.WriteString(showRow(row))
			}
			if l.Rows == nil {
				got.WriteString("[" + showRow([]sqlparse.Value{l.Array}) + "]")
			}
		}
		assert.Equal(t, want, got.String(), where)
	}
}
