package differential

import (
	"fmt"
	"math"
	"slices"
	"strings"
	"testing"

	_ "github.com/jackc/pgx/v5/stdlib"
	_ "modernc.org/sqlite"

	"github.com/qiao-tx/qiao/internal/testing/testenv"
)

// products is a set of database products.
type products uint8

const (
	sqlite products = 1 << iota
	mariaDB
	mySQL8
	mySQL57
	postgres15
	postgres17 // or later

	mySQL    = mariaDB | mySQL8 | mySQL57
	postgres = postgres15 | postgres17
	all      = sqlite | mySQL | postgres
)

// database is a product under test.
type database struct {
	name    string
	product products
	driver  string
	create  func(testing.TB) (dsn string)
	percent int // this database's share of all cases, which is larger if its cases are fast
}

var databases = []database{
	{"SQLite", sqlite, "sqlite", func(t testing.TB) string { return testenv.SQLite(t) + "&_pragma=foreign_keys(1)" }, 40},
	{"MariaDB", mariaDB, "mysql", testenv.MariaDB, 17},
	{"MySQL", mySQL8, "mysql", testenv.MySQL, 10},
	{"OldestMySQL", mySQL57, "mysql", testenv.OldestMySQL, 8},
	{"PostgreSQL", postgres15, "pgx", testenv.PostgreSQL, 15},
	{"NewestPostgreSQL", postgres17, "pgx", testenv.NewestPostgreSQL, 10},
}

func (d database) is(p products) bool { return d.product&p != 0 }

// spell returns the text for this database's dialect.
func (d database) spell(forMySQL, forPostgres, forSQLite string) string {
	switch {
	case d.is(mySQL):
		return forMySQL
	case d.is(postgres):
		return forPostgres
	}
	return forSQLite
}

func (d database) literal(value any) string {
	switch v := value.(type) {
	case nil:
		return "NULL"
	case []byte:
		return fmt.Sprintf(d.spell("x'%x'", `'\x%x'`, "x'%x'"), v)
	case string:
		if d.is(mySQL) {
			v = strings.ReplaceAll(v, `\`, `\\`)
		}
		return "'" + strings.ReplaceAll(v, "'", "''") + "'"
	}
	return fmt.Sprint(value)
}

// columnType is an SQL type, with sample values that are easily corrupted by a conversion.
type columnType struct {
	on     products
	name   string
	wider  string // the type to which a migration may change it
	values []any
}

var (
	texts = []any{"", "a", "A ", "it's", `a\b"c`, "桥 🌉", "?, $1; --", "null", "007"}
	blobs = []any{[]byte{0}, []byte{0xff, 0xfe, '\'', '\\'}, []byte("abc")}
	times = []any{"2024-02-29 23:59:58.123456", "1971-01-01 00:00:00", "2030-10-27 02:30:00.4"}
	jsons = []any{`{"b": 1, "a": [1.5, null]}`, `"x"`, `null`, `9007199254740993`}
)

var columnTypes = []columnType{
	{all, "smallint", "bigint", []any{0, -32768, 32767}},
	{all, "bigint", "", []any{0, int64(math.MinInt64), int64(math.MaxInt64), int64(1<<53 + 1)}},
	{all, "decimal(10,2)", "decimal(30,10)", []any{"0", "-0.01", "99999999.99"}},
	{all, "decimal(30,10)", "", []any{"1.5", "-0.0000000001", "12345678901234567890.0123456789"}},
	{all, "float4", "float8", []any{0.1, 1234567.891, -2.5}},
	{all, "float8", "", []any{0.1, 1234567.891, 1e-300, 0.30000000000000004}},
	{all, "boolean", "", []any{true, false}},
	{all, "char(12)", "", texts},
	{all, "varchar(20)", "text", texts},
	{all, "text", "", texts},
	{all, "date", "", []any{"2024-02-29", "1000-01-01", "9999-12-31"}},
	{all, "time(6)", "", []any{"00:00:00", "23:59:59.999999"}},
	{all, "json", "", jsons},
	{mySQL | sqlite, "blob", "", blobs},
	{mySQL | sqlite, "datetime", "datetime(6)", times},
	{mySQL | sqlite, "datetime(6)", "", times},
	{mySQL, "timestamp(6) NULL", "", times},
	{mySQL, "bigint unsigned", "", []any{0, uint64(math.MaxUint64)}},
	{mySQL, "tinyint(1)", "smallint", []any{0, 1, -7}},
	{mySQL, "bit(9)", "", []any{0, 1, 257}},
	{mySQL, "year", "", []any{1901, 2155}},
	{mySQL, "binary(4)", "", blobs},
	{mySQL, "enum('2','1','x')", "varchar(20)", []any{"1", "2", "x"}},
	{mySQL, "set('a','b')", "", []any{"", "b", "a,b"}},
	{postgres, "bytea", "", blobs},
	{postgres, "timestamp(0)", "timestamp", times},
	{postgres, "timestamp", "", times},
	{postgres, "timestamptz", "", append([]any{"infinity"}, times...)},
	{postgres, "interval", "", []any{"1 mon -2 days", "00:00:00.000001"}},
	{postgres, "numeric", "", []any{"1.50", "1.5", "NaN"}},
	{postgres, "jsonb", "", jsons},
	{postgres, "text[]", "", []any{"{}", `{a,NULL,"b,c"}`, "{{a},{b}}"}},
	{postgres | mariaDB, "uuid", "", []any{"123e4567-e89b-12d3-a456-426614174000"}},
	{sqlite, "/* any type */", "", []any{1, 1.5, "1", []byte("1")}},
}

func typeNamed(name string) columnType {
	return columnTypes[slices.IndexFunc(columnTypes, func(c columnType) bool { return c.name == name })]
}
