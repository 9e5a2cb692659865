package datasource_test

import (
	"database/sql"
	"encoding/json"
	"fmt"
	"math"
	"strings"
	"time"

	"pgregory.net/rapid"

	"github.com/qiao-tx/qiao/internal/testing/exacttest"
)

// column describes a test column whose values reveal any conversion that is not exact.
type column struct {
	name, declared string
	// values generates arguments that an application might pass.
	values *rapid.Generator[any]
	// shown is an SQL expression whose text differs for any two different values. %s stands for the column.
	shown string
	// key is the column's declaration as a primary key. It is empty if the column cannot be a primary key.
	key string
}

func anyOf(of ...*rapid.Generator[any]) *rapid.Generator[any] { return rapid.OneOf(of...) }

func fixed(values ...any) *rapid.Generator[any] { return rapid.SampledFrom(values) }

// integers generates 64-bit integers, both as numbers and as strings.
var integers = anyOf(exacttest.Integers().AsAny(), rapid.Map(exacttest.Integers(), func(n int64) any { return fmt.Sprint(n) }), fixed(0, int8(-1), uint16(7)))

// texts generates strings with UTF-8 characters of every length, and with characters that have a special meaning in
// SQL, in lock keys or in undo records.
func texts(longest int) *rapid.Generator[any] {
	odd := rapid.SampledFrom([]string{"", " ", "桥 🌉", "👩‍👩‍👧‍👦", "张三's", `\`, `\'`, `"; --`, "a,b;c:d_e", "ß", "e\u0301", "\u00e9", "null", "NULL", "a ", " a", "A", "a", "\t\r\n", "\ufeffx", "%_", "$1 ? :a @b", "<&>\u2028", "0", "1e3"})
	random := rapid.Map(rapid.StringN(0, longest, longest*4), func(s string) string { return strings.ReplaceAll(s, "\x00", "") })
	text := rapid.OneOf(odd, random)
	return anyOf(text.AsAny(), rapid.Map(text, func(s string) any { return sql.NullString{String: s, Valid: s != "NULL"} }))
}

// octets generates byte slices, which may or may not be valid text.
func octets(shortest, longest int) *rapid.Generator[any] {
	return rapid.SliceOfN(rapid.OneOf(rapid.Byte(), rapid.SampledFrom([]byte{0, 0xff, '\'', '\\', 0x1a, ' '})), shortest, longest).AsAny()
}

// decimals generates decimal numbers with up to whole random digits before the point and up to fraction digits after
// it.
func decimals(whole, fraction int) *rapid.Generator[any] {
	digits := rapid.RuneFrom([]rune("0123456789"))
	return rapid.Custom(func(t *rapid.T) any {
		text := rapid.SampledFrom([]string{"", "-"}).Draw(t, "sign") + "0" + rapid.StringOfN(digits, 0, whole, -1).Draw(t, "whole")
		if f := rapid.StringOfN(digits, 0, fraction, -1).Draw(t, "fraction"); f != "" {
			text += "." + f
		}
		return text
	})
}

// moments generates times with microsecond precision in several time zones. It also generates the given edge values of
// a column type.
func moments(from, to time.Time, edges ...any) *rapid.Generator[any] {
	zones := []*time.Location{time.UTC, time.FixedZone("+08:00", 8*3600), time.FixedZone("-03:30", -12600)}
	random := rapid.Custom(func(t *rapid.T) any {
		at := time.UnixMicro(rapid.Int64Range(from.UnixMicro(), to.UnixMicro()).Draw(t, "microseconds"))
		return at.In(rapid.SampledFrom(zones).Draw(t, "zone"))
	})
	return anyOf(random, fixed(edges...))
}

func day(year int, month time.Month, day int) time.Time {
	return time.Date(year, month, day, 0, 0, 0, 0, time.UTC)
}

// documents generates JSON documents that every database accepts.
var documents = rapid.Map(exacttest.Values(2), func(v any) any {
	text, err := json.Marshal(v)
	if err != nil {
		panic(err)
	}
	return strings.NewReplacer("1e400", "1e300", `\u0000`, "").Replace(string(text))
})

var (
	floats  = anyOf(exacttest.Floats().AsAny(), fixed(math.MaxFloat64, -math.SmallestNonzeroFloat64*(1<<52), 0.1+0.2, "1e-3"))
	singles = anyOf(rapid.Map(rapid.Float32Range(-1e30, 1e30), func(f float32) any { return float64(f) }), fixed(0.1, 16777217, 3.4e38))
	flags   = fixed(true, false)
)

// mysqlColumns are the test columns for MariaDB and MySQL.
var mysqlColumns = []column{
	{"i", "BIGINT", integers, "%s", "BIGINT"},
	{"u", "BIGINT UNSIGNED", anyOf(rapid.Uint64().AsAny(), fixed(uint64(math.MaxUint64), "18446744073709551615", 0)), "%s", "BIGINT UNSIGNED"},
	{"t", "VARCHAR(60)", texts(60), "HEX(%s)", "VARCHAR(60) COLLATE utf8mb4_bin"},
	{"ci", "VARCHAR(60) COLLATE utf8mb4_general_ci", texts(60), "HEX(%s)", "VARCHAR(60) COLLATE utf8mb4_general_ci"},
	{"c", "CHAR(10)", texts(10), "HEX(%s)", "CHAR(10) COLLATE utf8mb4_unicode_ci"},
	{"long_text", "MEDIUMTEXT", texts(300), "HEX(%s)", ""},
	{"b", "VARBINARY(40)", octets(0, 40), "HEX(%s)", "VARBINARY(40)"},
	{"b8", "BINARY(8)", octets(0, 8), "HEX(%s)", "BINARY(8)"},
	{"blo", "BLOB", octets(0, 300), "HEX(%s)", ""},
	{"n", "DECIMAL(65,30)", decimals(35, 30), "%s", "DECIMAL(65,30)"},
	{"n2", "DECIMAL(20,4)", decimals(16, 4), "%s", "DECIMAL(20,4)"},
	{"d", "DATE", moments(day(1000, 1, 1), day(9999, 12, 30), "1000-01-01", "9999-12-31"), "%s", "DATE"},
	{"dt", "DATETIME(6)", moments(day(1000, 1, 3), day(9999, 12, 30), "9999-12-31 23:59:59.999999", "1000-01-01 00:00:00.000001"), "%s", "DATETIME(6)"},
	{"d0", "DATETIME", moments(day(1000, 1, 3), day(9999, 12, 30), "2026-12-21 23:59:59"), "%s", "DATETIME"},
	{"ts", "TIMESTAMP(6) NULL", moments(day(1970, 1, 3), day(2038, 1, 17), "2024-02-29 23:59:59.999999"), "%s", "TIMESTAMP(6)"},
	{"tm", "TIME(6)", fixed("-838:59:59.000000", "838:59:59", "00:00:00.000001", "-00:00:00.5", "23:59:59.999999"), "%s", "TIME(6)"},
	{"f", "BOOLEAN", flags, "%s", ""},
	{"f8", "DOUBLE", floats, "%s + 0e0", "DOUBLE"},
	{"f4", "FLOAT", singles, "%s + 0e0", ""},
	{"bits", "BIT(64)", octets(8, 8), "HEX(%s)", "BIT(64)"},
	{"y", "YEAR", fixed(1901, 2155, "2026"), "%s", "YEAR"},
	{"en", "ENUM('', 'a', '桥')", fixed("", "a", "桥"), "CONCAT(%[1]s + 0, %[1]s)", ""},
	{"js", "JSON", documents, "HEX(CONCAT(JSON_TYPE(%[1]s), ' ', %[1]s))", ""},
}

var postgresColumns = []column{
	{"i", "BIGINT", exacttest.Integers().AsAny(), "%s", "BIGINT"},
	{"t", "TEXT", texts(60), "%s", "TEXT"},
	{"vc", "VARCHAR(60)", texts(60), "%s", `VARCHAR(60) COLLATE "C"`},
	{"c", "CHAR(10)", texts(10), "%s", "CHAR(10)"},
	{"b", "BYTEA", octets(0, 300), "%s", "BYTEA"},
	{"n", "NUMERIC", anyOf(decimals(60, 40), fixed("NaN", "1e-200", "-1e300", "1.500")), "%s", "NUMERIC"},
	{"n2", "NUMERIC(20,4)", decimals(16, 4), "%s", "NUMERIC(20,4)"},
	{"d", "DATE", moments(day(1, 1, 2), day(9999, 12, 30), "infinity", "-infinity", "4713-01-01 BC", "5874897-12-31"), "%s", "DATE"},
	{"ts", "TIMESTAMP", moments(day(1, 1, 2), day(9999, 12, 30), "infinity", "294276-12-31 23:59:59.999999", "0044-03-15 12:00:00.5 BC"), "%s", "TIMESTAMP"},
	{"tz", "TIMESTAMPTZ", moments(day(1, 1, 3), day(9999, 12, 30), "-infinity", "294276-12-31 23:59:59.999999+00", "2024-02-29 23:59:59.999999-12"), "%s", "TIMESTAMPTZ"},
	{"tm", "TIME", fixed("00:00:00", "24:00:00", "23:59:59.999999"), "%s", "TIME"},
	{"f", "BOOLEAN", flags, "%s", "BOOLEAN"},
	{"f8", "DOUBLE PRECISION", anyOf(exacttest.Floats().AsAny(), fixed(math.MaxFloat64, math.Inf(1), math.NaN(), math.Copysign(0, -1))), "CASE WHEN %[1]s = 'NaN' THEN 'NaN' ELSE float8send(%[1]s)::text END", "DOUBLE PRECISION"},
	{"f4", "REAL", singles, "float4send(%s)", ""},
	{"js", "JSON", documents, "%s", ""},
	{"jb", "JSONB", documents, "%s", ""},
	{"u", "UUID", fixed("00000000-0000-0000-0000-000000000000", "A0EEBC99-9C0B-4EF8-BB6D-6BB9BD380A11"), "%s", ""},
	{"ta", "TEXT[]", fixed(`{}`, `{a,"b,c",NULL,"NULL","","桥"}`), "%s", ""},
}

// sqliteColumns are the test columns for SQLite, where a column of any declared type can hold any value.
var sqliteColumns = func() (columns []column) {
	anything := anyOf(integers, texts(60), octets(0, 40), decimals(40, 30), floats, flags, documents,
		moments(day(1, 1, 2), day(9999, 12, 30), "2024-02-29 23:59:59.999999", "24:00:00"))
	for _, declared := range []string{"INTEGER", "BIGINT", "TEXT", "VARCHAR(60)", "BLOB", "NUMERIC", "DECIMAL(65,30)", "REAL", "DATE", "DATETIME", "TIMESTAMP", "BOOLEAN", "JSON", ""} {
		name := "any_" + strings.ToLower(strings.NewReplacer("(", "", ")", "", ",", "").Replace(declared))
		columns = append(columns, column{name, declared, anything, "typeof(%[1]s) || quote(%[1]s) || hex(%[1]s)", declared})
	}
	return columns
}()
