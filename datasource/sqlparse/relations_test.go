package sqlparse

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"

	"github.com/qiao-tx/qiao/datasource/schema"
)

func TestRelations(t *testing.T) {
	for text, want := range map[string]string{
		"SELECT a, b FROM t AS x, s.u y JOIN v USING (id), w WHERE f(a, b) ORDER BY a, b":    "t s.u v w",
		"SELECT (SELECT 1 FROM t), b FROM ((u JOIN v ON u.id IN (1, c)), unnest(d, e) x)":    "t u v",
		"SELECT 1 FROM (SELECT a, b FROM ONLY t) x, u UNION TABLE v":                         "t u v",
		"UPDATE t SET a = 1, b = 2 FROM u WHERE a IS DISTINCT FROM b RETURNING a, b":         "t u",
		"INSERT INTO t (a, b) SELECT a, b FROM u ON CONFLICT (a) DO UPDATE SET a = 1, b = 2": "t u",
		"DELETE FROM t USING u, v":                                             "t u v",
		"SELECT 1 FROM t FOR UPDATE OF a, b":                                   "t",
		"SELECT 'FROM t' FROM dual":                                            "",
		"DELETE FROM t USING (u JOIN v USING (a, b)), w":                       "t u v w",
		"SELECT 1 FROM unnest(a) WITH ORDINALITY x, t":                         "t",
		"SELECT 1 FROM (WITH a AS (TABLE t), b AS (TABLE u) SELECT 1) x, v":    "t u v",
		"SELECT 1 FROM t USE INDEX FOR ORDER BY (i), u FOR SYSTEM_TIME ALL, v": "t u v",
	} {
		relations, ok := Relations(schema.PostgreSQL, text)
		var names []string
		for _, r := range relations {
			names = append(names, schema.FullName(r.Schema, r.Name))
		}
		assert.True(t, ok, text)
		assert.Equal(t, want, strings.Join(names, " "), text)
	}
}
