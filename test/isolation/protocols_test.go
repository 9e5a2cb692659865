package isolation

import (
	"context"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/datasource"
	"github.com/qiao-tx/qiao/protocol/xid"
	"github.com/qiao-tx/qiao/server/servertest"
)

// randomValues has, for each driver and column type, an expression that makes a value from the random number #.
var randomValues = map[string]map[string]string{
	"mysql": {
		"DOUBLE(10,2)": "# * 10", "DOUBLE(20,6) UNSIGNED ZEROFILL": "# * 100", "DOUBLE(30,17)": "# * 3 - 1", "DOUBLE(20,0)": "# * 1e19",
		"DOUBLE(8,3)": "# * 4 - 2", "DOUBLE(25,14)": "# * 200 - 100", "DOUBLE(40,25)": "POW(10, # * -20)",
		"DOUBLE": "POW(10, # * 600 - 300)", "FLOAT(7,3)": "# * 10 - 5", "FLOAT": "POW(10, # * 60 - 30)", "DECIMAL(40,20) ZEROFILL": "# * 1e9",
		"TINYINT(1)": "# * 4 - 2", "INT(9) ZEROFILL": "# * 1e4", "BIGINT UNSIGNED": "# * 1.8e19", "BIT(17)": "FLOOR(# * 1e5)", "YEAR": "FLOOR(1901 + # * 250)",
		"TINYINT UNSIGNED": "# * 255", "SMALLINT": "# * 6e4 - 3e4", "MEDIUMINT": "# * -8e6", "BIGINT": "# * -9e18", "BIT(1)": "# < 0.5", "DECIMAL(9,2)": "# - 0.5",
		"TIME(3)": "SEC_TO_TIME(# * 1e6 - 5e5)", "DATETIME(6)": "FROM_UNIXTIME(# * 2e9)", "TIMESTAMP(2) NULL": "FROM_UNIXTIME(1e5 + # * 2e9)",
		"DATE": "FROM_DAYS(FLOOR(4e5 + # * 3e6))", "CHAR(40)": "CONCAT(#, 'é ')", "VARCHAR(40) CHARACTER SET latin1": "CONCAT(#, 'é ')",
		"TINYTEXT": "REPEAT(' ', # * 3)", "TEXT CHARACTER SET utf16": "CONCAT('😀', #)", "MEDIUMTEXT": "MD5(#)", "LONGTEXT": "IF(# < 0.2, NULL, #)",
		"BINARY(20)": "UNHEX(MD5(#))", "VARBINARY(20)": "LEFT(UNHEX(MD5(#)), # * 9)", "TINYBLOB": "UNHEX(MD5(#))", "BLOB": "UNHEX(MD5(#))",
		"MEDIUMBLOB": "UNHEX(MD5(#))", "LONGBLOB": "UNHEX(MD5(#))", "ENUM('b', '1', '')": "FLOOR(1 + # * 3)", "SET('a', 'b', 'c')": "FLOOR(# * 8)",
		"JSON": "JSON_OBJECT('a', ROUND(#, 6), 'é', MD5(#))", "POINT": "POINT(#, 1)", "GEOMETRY": "LINESTRING(POINT(#, 1), POINT(2, #))",
	},
	"pgx": {
		"SMALLINT": "# * 6e4 - 3e4", "INT": "# * -2e9", "BIGINT": "# * 9e18", "OID": "(# * 4e9)::int8", "NUMERIC": "# * 1e9", "NUMERIC(9,2)": "# - 0.5",
		"REAL": "10 ^ (# * 60 - 30)::float8", "FLOAT8": "10 ^ (# * 600 - 300)::float8", "BOOLEAN": "# < 0.5",
		"BIT(1)": "(#)::int::bit(1)", "BIT(9)": "(# * 500)::int::bit(9)", "VARBIT": "(# * 500)::int::bit(9)", "BYTEA": "float8send(#)",
		"CHAR(40)": "# || 'é '", "VARCHAR(40)": "# || '😀 '", "TEXT": "NULLIF(repeat(' ', (# * 3)::int), ' ')", "NAME": "#::text", `"char"`: "chr((65 + # * 20)::int)",
		"DATE": "to_timestamp(# * 2e11 - 1e11)", "TIMESTAMP": "to_timestamp(# * 2e11 - 1e11)", "TIMESTAMPTZ": "to_timestamp(# * 2e11 - 1e11)",
		"TIME(3)": "to_timestamp(# * 1e5)", "TIMETZ": "to_timestamp(# * 1e5)", "INTERVAL": "(# - 0.5) * interval '9 years'", "UUID": "md5(#::text)::uuid",
		"JSON": "json_build_object('é', #)", "JSONB": "jsonb_build_array(#, NULL)", "XML": "xmlelement(name a, #)",
		"INET": "inet '10.0.0.0' + (# * 1e6)::int", "CIDR": "inet '::' + (# * 1e6)::int", "MACADDR": "left(md5(#::text), 12)::macaddr",
		"MACADDR8": "left(md5(#::text), 16)::macaddr8", "TSVECTOR": "md5(#::text)::tsvector", "TSQUERY": "md5(#::text)::tsquery",
		"INT4RANGE": "int4range(0, (# * 9)::int)", "NUMRANGE": "numrange(#, NULL)", "TSTZRANGE": "tstzrange(to_timestamp(# * 2e9), NULL)",
		"DATERANGE": "daterange(NULL, to_timestamp(# * 2e9)::date)", "INT[]": "ARRAY[# * 99, NULL]", "TEXT[]": "ARRAY[# || ' ,', '']", "NUMERIC[]": "ARRAY[#]",
		"FLOAT8[]": "ARRAY[#]", "REAL[]": "ARRAY[#]", "TIMESTAMPTZ[]": "ARRAY[to_timestamp(# * 2e9)]", "INTERVAL[]": "ARRAY[(# - 0.5) * interval '9 years']",
		"BYTEA[]": "ARRAY[float8send(#)]", "POINT": "point(#, 1)", "LINE": "line(point(#, 1), point(2, 3))", "LSEG": "lseg(point(#, 1), point(2, 3))",
		"BOX": "box(point(#, 1))", "POLYGON": "polygon(box(point(#, 1)))", "PATH": "path(polygon(box(point(#, 1))))", "CIRCLE": "circle(point(1, 2), #)",
	},
	"sqlite": {
		"INTEGER": "CAST(# * -9e18 AS INT)", "REAL": "# * 1e300", "DOUBLE(10,2)": "# * 10", "NUMERIC": "round(# * 3, 1)", "BOOLEAN": "round(# * 3)",
		"TEXT": "# || 'é '", "BLOB": "CAST(# AS BLOB)", "DATE": "date(# * 2e9, 'unixepoch')", "DATETIME": "datetime(# * 2e9, 'unixepoch')",
		"TIMESTAMP": "round(# * 2e9)", "": "CASE round(# * 4) WHEN 0 THEN 1 WHEN 1 THEN 1.0 WHEN 2 THEN '1' WHEN 3 THEN x'31' END",
	},
}

// wireProtocol holds a condition that matches all rows, and arguments that make the driver choose one of its protocols.
type wireProtocol struct {
	where string
	args  []any
}

func (b *bank) wireProtocols() []wireProtocol {
	if b.driver == "pgx" {
		return []wireProtocol{{" WHERE k = 1", []any{pgx.QueryExecModeSimpleProtocol}}, {" WHERE k = $1", []any{1}}}
	}
	// MySQL's driver sends a statement with arguments over the binary protocol, and any other over the text protocol.
	return []wireProtocol{{" WHERE k = 1", nil}, {" WHERE k = ?", []any{1}}}
}

func TestValuesCompareEqualOverBothProtocols(t *testing.T) {
	inEachBank(t, func(t *testing.T, b *bank) {
		w := b.useDefaults(t)
		types := slices.Sorted(maps.Keys(randomValues[b.driver]))
		b.compareProtocols(t, "typed", types, 10)
		if b.driver == "mysql" { // Few values of a floating-point type are special, so these need more rows.
			isExact := func(name string) bool { return !strings.HasPrefix(name, "DOUBLE") && !strings.HasPrefix(name, "FLOAT") }
			b.compareProtocols(t, "floats", slices.DeleteFunc(types, isExact), 100)
		}
		assert.Empty(t, w.take())
	})
}

// compareProtocols tests a table with two columns of each type, which hold random values.
func (b *bank) compareProtocols(t *testing.T, table string, types []string, rowCount int) {
	random := rand.New(rand.NewPCG(1, 1))
	var columns, assignments string
	rows := make([]string, rowCount)
	for i, columnType := range types {
		columns += fmt.Sprintf(", v%d %s, other%[1]d %[2]s", i, columnType)
		assignments += fmt.Sprintf(", v%d = other%[1]d", i)
		for j := range 2 * len(rows) {
			rows[j/2] += ", " + strings.ReplaceAll(randomValues[b.driver][columnType], "#", fmt.Sprintf("%.17e", random.Float64()))
		}
	}
	t.Log(table, columns)
	for id := range rows {
		rows[id] = fmt.Sprintf("(%d, 1%s)", id, rows[id])
	}
	run(t.Context(), t, b.plain, "CREATE TABLE "+table+" (id INT PRIMARY KEY, k INT"+columns+")")
	run(t.Context(), t, b.plain, "INSERT INTO "+table+" VALUES "+strings.Join(rows, ", "))
	b.loadSaveAndRollBack(t, table, assignments[1:])
}

// loadSaveAndRollBack reads, updates and deletes all rows, with each combination of protocols.
func (b *bank) loadSaveAndRollBack(t *testing.T, table, assignments string) {
	for _, read := range b.wireProtocols() {
		for _, write := range b.wireProtocols() {
			b.requireExactRollback(t, table, func(ctx context.Context) {
				_, err := b.db.ExecContext(ctx, "SELECT * FROM "+table+read.where, read.args...)
				require.NoError(t, err)
				for _, statement := range []string{"UPDATE " + table + " SET " + assignments, "DELETE FROM " + table} {
					_, err = b.db.ExecContext(ctx, statement+write.where, write.args...)
					assert.NoError(t, err, "read with%s, written with%s", read.where, write.where)
				}
			})
		}
	}
}

func (b *bank) requireExactRollback(t *testing.T, table string, work func(context.Context)) {
	binary := b.wireProtocols()[1]
	values := func() []string {
		return strings.Split(resultOf(b.plain.Query("SELECT * FROM "+table+binary.where+" ORDER BY id", binary.args...)), " ")
	}
	want := values()
	global := b.hold(t)
	work(xid.NewContext(t.Context(), global.XID()))
	require.NoError(t, global.Rollback(t.Context()))
	require.Equal(t, want, values())
}

// MySQL stores 1.14 as 1.1400000000000001 in a DOUBLE(10,2), which only the binary protocol shows.
func TestARoundedDoubleIdentifiesItsRow(t *testing.T) {
	for _, s := range servers[1:3] {
		t.Run(s.name, func(t *testing.T) {
			t.Parallel()
			b := openBank(t, testDatabase{s.name, s.driver, s.dsn(t)}, servertest.Start(t))
			b.useDefaults(t)
			t.Run("without a key", func(t *testing.T) {
				run(t.Context(), t, b.plain, "CREATE TABLE prices (id DOUBLE(10,2), k INT)")
				run(t.Context(), t, b.plain, "INSERT INTO prices VALUES (1.14, 1), (1.15, 1)")
				b.requireExactRollback(t, "prices", func(ctx context.Context) {
					run(ctx, t, b.db, "INSERT INTO prices VALUES (1.14, 1)")
					run(ctx, t, b.db, insertRows("prices", 150, "-1.#, 1"))
					_, err := b.db.ExecContext(ctx, "INSERT INTO prices VALUES (?, 1)", 1.14)
					assert.NoError(t, err)
				})
			})
			t.Run("as the key", func(t *testing.T) {
				run(t.Context(), t, b.plain, "CREATE TABLE rates (id DOUBLE(10,2) PRIMARY KEY, k INT, n INT)")
				run(t.Context(), t, b.plain, "INSERT INTO rates VALUES (1.14, 1, 0), (1.15, 1, 0)")
				b.loadSaveAndRollBack(t, "rates", "n = 1")
			})
			t.Run("in the fallback", func(t *testing.T) {
				run(t.Context(), t, b.plain, "CREATE TABLE goods (id INT PRIMARY KEY, k INT, price DOUBLE(10,2))")
				run(t.Context(), t, b.plain, "INSERT INTO goods VALUES (1, 1, 1.14)")
				b.useFallback(t, fallbackMode{}, datasource.Config{})
				b.loadSaveAndRollBack(t, "goods", "price = 2")
			})
		})
	}
}
