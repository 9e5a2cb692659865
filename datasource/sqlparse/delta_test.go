package sqlparse_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
)

func TestDeltas(t *testing.T) {
	for _, c := range []struct {
		d         schema.Dialect
		set, want string
	}{
		{schema.MySQL, "`n`=n - ?,`updated_at`=?", "n-(?0)"},                          // GORM
		{schema.MySQL, "`at` = ?, `n` = COALESCE(`t`.`n`, 0) + ?", "n+(?1)"},          // ent
		{schema.PostgreSQL, `n = "t"."n" - 2, m = m + -1`, "n-(int64 2)m+(int64 -1)"}, // bun
		{schema.PostgreSQL, "n = n - '1.50'", `n-(string "1.50")`},
		{schema.PostgreSQL, "n = n - $2::numeric(9, 2), m = m - $1::int", "n-(?1)m-(?0)"}, // sqlc
		{schema.SQLite, "n = (n - CAST(?1 AS INTEGER))", "n-(?0)"},
		{schema.MySQL, "t.n = ? + t.n", "n+(?0)"},
		{schema.MySQL, "n = ? - n", ""},
		{schema.MySQL, "n = m - 1", ""},
		{schema.MySQL, "n = n - m", ""},
		{schema.MySQL, "n = n - 1 - n", ""},
		{schema.MySQL, "n = n - 1 > 0", ""},
		{schema.MySQL, "n = n * -1", ""},
		{schema.MySQL, "n = GREATEST(n - 1, 0)", ""},
		{schema.PostgreSQL, "n = n - $1::int * n", ""},
	} {
		st, err := parse(c.d, "UPDATE t SET "+c.set+" WHERE id = 1")
		require.NoError(t, err, c.set)
		got := ""
		for _, d := range st.Deltas {
			got += d.Column + map[bool]string{true: "-", false: "+"}[d.Minus] + showRow([]sqlparse.Value{d.Amount})
		}
		assert.Equal(t, c.want, got, c.set)
	}
}

// usesOfN describes how the conditions depend on the column n, with the words "lower", "upper" and "other".
func usesOfN(all []sqlparse.Condition) string {
	var uses []string
	for _, c := range all {
		for i, names := range [][]string{c.Lower, c.Upper, c.Other} {
			if slices.Contains(names, "n") {
				uses = append(uses, []string{"lower", "upper", "other"}[i])
			}
		}
	}
	return strings.Join(slices.Compact(uses), " ")
}

func TestConditions(t *testing.T) {
	for want, conditions := range map[string][]string{
		"":            {"id = 1 AND gone IS NULL", "note = 'n'"},
		"lower":       {"n >= 1", "(id = 1) AND (`n` > -(5))", "0 <= n - 2", "((n - held) - 1) >= 2 * abs(m)", "1 - (2 - n) > 0"},
		"upper":       {"n < 5", "m - n >= 0"},
		"lower upper": {"n BETWEEN 0 AND 9"},
		"other": {
			"n = 1", "n <> 1", "n <=> 1", "n >> 1", "NOT n >= 1", "NOT (n >= 1)", "n >= 1 IS FALSE", "n >= 1 = 0", "n % 2 > 0",
			"n > 5 OR n < 2", "n NOT BETWEEN 1 AND 2", "5 DIV -n > 0", "2 * -n > 0", "-n > 0", "n > 1 XOR m",
		},
	} {
		for _, condition := range conditions {
			st, err := parse(schema.MySQL, "UPDATE t SET n = n - 1 WHERE "+condition)
			require.NoError(t, err, condition)
			assert.Equal(t, want, usesOfN(st.Conditions), condition)
			all, err := sqlparse.Constraints(schema.MySQL, fmt.Sprintf("CREATE TABLE t (m INT UNIQUE, n INT, CHECK (%s))", condition))
			require.NoError(t, err)
			assert.Equal(t, want, usesOfN(all), condition)
		}
	}
}
