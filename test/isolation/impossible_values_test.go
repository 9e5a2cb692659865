package isolation

import (
	"fmt"
	"math"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// typedArgument is an argument with the type that PostgreSQL is told to give it.
type typedArgument struct {
	cast  string
	value any
}

// impossibleValues lists, by driver and column type, values that such a column cannot hold. A string is an SQL literal.
var impossibleValues = map[string]map[string][]any{
	"pgx": {
		"SMALLINT":     {"40000", "-32769", "40000.5", "1.5", typedArgument{"int", 40000}, typedArgument{"numeric", "40000"}},
		"INT":          {"3000000000", "3000000000.5", typedArgument{"bigint", 3000000000}, typedArgument{"float8", 1e30}},
		"BIGINT":       {"9223372036854775808", typedArgument{"numeric", uint64(math.MaxUint64)}, typedArgument{"float8", math.NaN()}},
		"NUMERIC(4,2)": {"100", "99.999", typedArgument{"float8", 1e30}},
		"REAL":         {typedArgument{"float8", 1e300}, typedArgument{"float8", 1e-300}},
		"VARCHAR(2)":   {"'abc'", "123::text"},
		"CHAR(2)":      {"'abc'", "1.25::text"},
		"BIT(2)":       {"'101'"},
		"DATE":         {"'2020-01-01 12:00'::timestamp", "'infinity'"},
		"TIMESTAMP(0)": {"'300000-01-01'::date"},
		"TIME":         {"'30:00'::interval"},
		"CIDR":         {"'10.0.0.1/8'"},
		"BOOLEAN":      {"2::boolean"},
	},
	"mysql": {
		"TINYINT UNSIGNED":          {"300", "-1", "'x'", typedArgument{value: 1e30}},
		"BIGINT":                    {"9223372036854775808"},
		"DECIMAL(4,2)":              {"100", "'x'"},
		"FLOAT":                     {typedArgument{value: 1e300}},
		"VARCHAR(2) CHARSET latin1": {"'abc'", "123"},
		"BINARY(2)":                 {"'abc'"},
		"BIT(2)":                    {"9", "-1"},
		"ENUM('a')":                 {"'b'", "9"},
		"YEAR":                      {"3000"},
		"DATE":                      {"'2020-13-45'", "5"},
		"TIMESTAMP":                 {"'1900-01-01 00:00:00'"},
		"TIME":                      {"'999:00:00'"},
	},
	"sqlite": {"INTEGER": {"'x'", "1.5", "9223372036854775808"}, "DATE": {"'x'"}, "BLOB": {"1"}},
}

func TestASearchForAnImpossibleValueFindsNothing(t *testing.T) {
	inEachBank(t, func(t *testing.T, b *bank) {
		w := b.useDefaults(t)
		for columnType, values := range impossibleValues[b.driver] {
			run(t.Context(), t, b.db, fmt.Sprintf("CREATE TABLE narrow (id %s PRIMARY KEY, k %[1]s UNIQUE, n INT)", columnType))
			for _, value := range values {
				b.searchInEachForm(t, columnType, value)
				assert.Empty(t, w.take(), "%s: %v", columnType, value)
			}
			run(t.Context(), t, b.db, "DROP TABLE narrow")
		}
	})
}

func (b *bank) searchInEachForm(t *testing.T, columnType string, value any) {
	text, _ := value.(string)
	var args []any
	if arg, ok := value.(typedArgument); ok {
		text = map[string]string{"pgx": "$1::" + arg.cast, "mysql": "?"}[b.driver]
		args = []any{arg.value}
	}
	ctx, end := b.begin(t)
	defer end()
	for _, form := range []string{
		"SELECT n FROM narrow WHERE id = #", "SELECT count(*) FROM narrow WHERE k IN (#)", "SELECT n FROM narrow WHERE k = # FOR UPDATE",
		"UPDATE narrow SET n = 1 WHERE id = #", "DELETE FROM narrow WHERE k = #", "INSERT INTO pg_fees SELECT n FROM narrow WHERE k = #",
	} {
		statement := strings.Replace(form, "#", text, 1)
		rows, err := b.plain.Query(statement, args...)
		want := resultOf(rows, err)
		if want != "" && want != "0" { // The database itself rejects the statement.
			continue
		}
		assert.Equal(t, want, resultOf(b.db.QueryContext(ctx, statement, args...)), "%s: %s %v", columnType, statement, args)
		tx, err := b.db.BeginTx(ctx, nil)
		require.NoError(t, err)
		for _, position := range []string{"first", "later"} {
			assert.Equal(t, want, resultOf(tx.QueryContext(ctx, statement, args...)), "%s, %s: %s %v", columnType, position, statement, args)
		}
		assert.NoError(t, tx.Commit())
	}
}
