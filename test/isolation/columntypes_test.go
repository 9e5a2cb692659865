package isolation

import (
	"fmt"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/datasource"
	qiaopgx "github.com/qiao-tx/qiao/datasource/pgx"
)

// typedValues lists, for each driver, column types and two values of each type that hardly differ.
var typedValues = map[string][][3]string{
	"mysql": {
		{"FLOAT", "1234.567", "1234.568"}, {"DOUBLE", "0.1", "0.10000000000000002"}, {"DECIMAL(30,10)", "1.5", "1.5000000001"},
		{"BIGINT UNSIGNED", "18446744073709551615", "18446744073709551614"}, {"BOOLEAN", "1", "2"}, {"INT(8) ZEROFILL", "42", "0"},
		{"BIT(1)", "b'1'", "b'0'"}, {"BIT(64)", "b'101'", "b'100'"}, {"CHAR(5)", "'a'", "'A'"}, {"VARCHAR(9)", "'张 '", "'张'"},
		{"VARCHAR(9) CHARACTER SET latin1", "'é'", "'e'"}, {"LONGTEXT", "''", "NULL"}, {"BLOB", "x'00ff'", "x'00fe'"}, {"BINARY(4)", "'a'", "'b'"},
		{"DATE", "'2020-01-01'", "'2020-01-02'"}, {"TIME(6)", "'25:00:00.5'", "'25:00:00.6'"}, {"YEAR", "2020", "2021"},
		{"DATETIME(6)", "'2020-01-01'", "'2020-01-01 00:00:00.000001'"}, {"TIMESTAMP(3) NULL", "'2020-01-01'", "'2020-01-01 00:00:00.001'"},
		{"ENUM('a', 'b')", "'a'", "'b'"}, {"SET('a', 'b')", "'a,b'", "'b'"}, {"JSON", `'{"a": 1.50}'`, `'{"a": 2}'`}, {"POINT", "POINT(1, 2)", "POINT(1, 3)"},
	},
	"pgx": {
		{"REAL", "1234.567", "1234.568"}, {"FLOAT8", "'NaN'", "0.1"}, {"NUMERIC", "1.50", "1.501"}, {"SMALLINT", "1", "2"},
		{"BOOLEAN", "true", "false"}, {"BIT(3)", "b'101'", "b'100'"}, {"CHAR(5)", "'a'", "'A'"}, {"TEXT", "''", "NULL"}, {"BYTEA", `'\x00ff'`, `'\x00fe'`},
		{"DATE", "'infinity'", "'2020-01-02'"}, {"TIMETZ", "'01:00:00.5+02'", "'01:00:00.6+02'"}, {"INTERVAL", "'1 day'", "'1 day 1 microsecond'"},
		{"TIMESTAMPTZ", "'2020-01-01'", "'2020-01-01 00:00:00.000001'"}, {"UUID", "md5('a')::uuid", "md5('b')::uuid"}, {"INET", "'10.0.0.1'", "'10.0.0.1/8'"},
		{"JSON", `'{"a":  1}'`, `'{"a": 2}'`}, {"JSONB", "'null'", "NULL"}, {"INT[]", "'{1,2}'", "'{1,NULL}'"}, {"INT4RANGE", "'[1,2)'", "'[1,3)'"}, {"POINT", "'(1,2)'", "'(1,3)'"},
	},
	"sqlite": {
		{"REAL", "1", "1.0000000000000002"}, {"TEXT", "''", "NULL"}, {"BLOB", "x'00ff'", "x'00fe'"}, {"BOOLEAN", "1", "2"}, {"NUMERIC", "1.5", "'a'"},
		{"DATETIME", "'2020-01-01T00:00:00Z'", "'2020-01-01 00:00:00.001'"},
	},
}

// A query and a write read their rows in different ways. If they disagreed about a column's value, the write would be
// refused on every retry.
func TestTheOverwriteCheckComparesValuesOfEveryType(t *testing.T) {
	inEachBank(t, func(t *testing.T, b *bank) {
		var columns, values, assignments []string
		for i, c := range typedValues[b.driver] {
			columns = append(columns, fmt.Sprintf("c%d %s", i, c[0]))
			values = append(values, c[1])
			assignments = append(assignments, fmt.Sprintf("c%d = %s", i, c[1]))
		}
		run(t.Context(), t, b.plain, "CREATE TABLE typed (id INT PRIMARY KEY, "+strings.Join(columns, ", ")+")")
		run(t.Context(), t, b.plain, "INSERT INTO typed VALUES (1, "+strings.Join(values, ", ")+")")
		save := "UPDATE typed SET " + strings.Join(assignments, ", ") + " WHERE id "
		writers := b.waysToWrite(t)
		separator := "?"
		if strings.Contains(b.dsn, "?") {
			separator = "&"
		}
		b.dsn += separator + map[string]string{"mysql": "parseTime=true&time_zone=%27%2B08:00%27", "pgx": "timezone=Asia/Shanghai&extra_float_digits=0"}[b.driver]
		w := b.useDefaults(t)
		var pool *qiaopgx.Pool
		if b.driver == "pgx" {
			var err error
			pool, err = qiaopgx.Open(t.Context(), newRM(t, b.nodes[0]), datasource.Config{DSN: b.dsn})
			require.NoError(t, err)
			defer pool.Close()
		}
		for way, write := range writers {
			for _, query := range []string{"SELECT * FROM typed WHERE id = ?", "SELECT t.* FROM owner, typed t ORDER BY name, c0 LIMIT 1", "native"} {
				ctx, end := b.begin(t)
				var err error
				if text, args := b.withArguments(query); query != "native" {
					_, err = b.db.ExecContext(ctx, text, args...)
				} else if pool != nil {
					_, err = pool.Exec(ctx, "SELECT * FROM typed WHERE id = $1", 1)
				}
				require.NoError(t, err)
				assert.NoError(t, write(ctx, save+"= 1;"+save+"> 0;DELETE FROM typed"), "%s: %s", way, query)
				end()
			}
		}
		for i, c := range typedValues[b.driver] {
			ctx, end := b.begin(t)
			run(ctx, t, b.db, "SELECT * FROM typed")
			run(t.Context(), t, b.plain, fmt.Sprintf("UPDATE typed SET c%d = %s", i, c[2]))
			assert.ErrorContains(t, writers["autocommit"](ctx, save+"= 1"), fmt.Sprintf("column c%d ", i), c[0])
			end()
		}
		assert.Empty(t, w.take())
	})
}
