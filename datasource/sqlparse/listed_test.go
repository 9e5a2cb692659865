package sqlparse_test

import (
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
)

func TestListed(t *testing.T) {
	param := sqlparse.Value{Kind: sqlparse.ValueParam}
	seven := sqlparse.Value{Kind: sqlparse.ValueLiteral, Literal: int64(7)}
	expr := sqlparse.Value{Kind: sqlparse.ValueExpr}
	listed := func(conflict sqlparse.Conflict, rows ...[]sqlparse.Value) *sqlparse.Listed {
		return &sqlparse.Listed{Rows: rows, Conflict: conflict}
	}
	type row = []sqlparse.Value
	for _, c := range []struct {
		dialect schema.Dialect
		sql     string
		want    *sqlparse.Listed
	}{
		{schema.PostgreSQL, "INSERT INTO t VALUES ($1::uuid, 7), (f(1, 2), 7 + 1)", listed(0, row{param, seven}, row{expr, expr})},
		{schema.PostgreSQL, "INSERT INTO t VALUES ($1) ON CONFLICT (a) DO NOTHING RETURNING a", listed(sqlparse.Skip, row{param})},
		{schema.PostgreSQL, "INSERT INTO t VALUES ($1) ON CONFLICT (a) DO UPDATE SET b = 1", listed(sqlparse.Change, row{param})},
		{schema.PostgreSQL, "INSERT INTO t SELECT $1 AS a, 7 WHERE NOT EXISTS (SELECT 1 FROM t)", listed(sqlparse.Skip, row{param, seven})},
		{schema.PostgreSQL, "INSERT INTO t SELECT u.*, 7 FROM u", nil},
		{schema.PostgreSQL, "INSERT INTO t SELECT 7 UNION SELECT 8", nil},
		{schema.PostgreSQL, "INSERT INTO t DEFAULT VALUES", nil},
		{schema.SQLite, "INSERT OR IGNORE INTO t VALUES (?)", listed(sqlparse.Skip, row{param})},
		{schema.MySQL, "INSERT INTO t (a, b) SELECT ?, b FROM u ON DUPLICATE KEY UPDATE b = 1, c = 2", listed(sqlparse.Change, row{param, expr})},
		{schema.MySQL, "INSERT INTO t (a) VALUES ((SELECT 7))", nil},
	} {
		st, err := parse(c.dialect, c.sql)
		require.NoError(t, err, c.sql)
		assert.Equal(t, c.want, st.Listed, c.sql)
	}
}
