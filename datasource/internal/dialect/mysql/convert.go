package mysql

import (
	"encoding/binary"
	"math"
	"math/big"
	"regexp"
	"slices"
	"strings"
	"time"
	"unicode"

	"github.com/qiao-tx/qiao/datasource/image"
	"github.com/qiao-tx/qiao/datasource/internal/dialect"
	"github.com/qiao-tx/qiao/datasource/schema"
)

// This file predicts the value that a MySQL column will hold after an INSERT. AT
// needs that for a table without a key, where it cannot read the new row back, and a
// rollback must find the row by its values. For example, 1.5 is stored as "1.50" in
// a DECIMAL(10,2) column.

// serverCast is a conversion that the server has to compute. sql is the expression, and each of its placeholders takes
// arg. column names the target column, for error messages.
type serverCast struct {
	sql          string
	arg          any
	placeholders int
	column       string
}

// numberPattern matches the texts that MySQL converts to a number without a warning.
var numberPattern = regexp.MustCompile(`^[+-]?(\d+\.?\d*|\.\d+)([eE][+-]?\d{1,3})?$`)

// predictValue predicts the value that column c holds after v is stored in it without a warning. It returns the value
// as the column's select list would, or a serverCast if the server must compute it. It returns nil if the value cannot
// be predicted with certainty.
func predictValue(table *schema.Table, c schema.Column, v any) any {
	literal, isLiteral := v.(dialect.Literal)
	if isLiteral {
		v = literal.Value
	}
	if b, ok := v.(bool); ok {
		v = boolToInt(b)
	}
	switch base := baseType(c); base {
	case "tinyint", "smallint", "mediumint", "int", "bigint", "decimal", "float", "double", "year":
		if _, isBytes := v.([]byte); isBytes && isLiteral { // 0x31 is 49, but UNHEX('31') is 1
			return nil
		}
		if f, isFloat := v.(float64); isFloat && isLiteral && strings.HasSuffix(base, "int") {
			v = math.RoundToEven(f)
		}
		return convertNumber(c, v)
	case "date", "time", "datetime", "timestamp":
		return convertTemporal(c, v)
	case "enum", "set":
		return convertMembers(c, v)
	case "bit":
		return convertBits(c, v)
	case "json":
		return serverCast{sql: "CAST(CAST(CONVERT(? USING utf8mb4) AS JSON) AS BINARY)", arg: dialect.Text(v), placeholders: 1}
	}
	if c.JDBCType == schema.JDBCOther {
		return nil
	}
	return convertString(table, c, v)
}

// convertNumber predicts the stored value of a numeric or YEAR column. Its result is like that of predictValue.
func convertNumber(c schema.Column, v any) any {
	text := strings.Trim(dialect.Text(v), " ")
	base := baseType(c)
	if !numberPattern.MatchString(text) {
		return nil
	}
	exact, _ := new(big.Rat).SetString(text)
	f, _ := exact.Float64()
	_, scale := typeSizes(c)

	if base == "float" || base == "double" {
		if strings.Contains(c.DatabaseType, ",") { // a type such as DOUBLE(10,2) rounds the fraction to its scale
			unit := math.Pow10(scale)
			f = math.Floor(f) + math.RoundToEven((f-math.Floor(f))*unit)/unit
		}
		return f
	}

	_, isFloat := v.(float64)
	floatToInteger := isFloat && base != "decimal"
	switch {
	case base == "year" && (f < 1901 || !exact.IsInt()) && v != int64(0):
		// Only whole years from 1901 on, and the integer 0, are certain. A two-digit
		// year can mean different years as a text and as a number.
		return nil
	case floatToInteger && math.Abs(f) >= 1<<53: // from here on, a float64 cannot represent every integer
		return nil
	case floatToInteger && !exact.IsInt(): // a half is rounded to even, unless the driver sends it as text
		return serverCast{sql: "CAST(ROUND(?) AS SIGNED)", arg: v, placeholders: 1}
	}

	text = exact.FloatString(scale)
	if strings.Trim(text, "-0.") == "" { // zero has no sign
		return strings.TrimPrefix(text, "-")
	}
	return text
}

// convertTemporal returns a serverCast that computes the stored value of a date or time column, or nil if v is neither
// a text nor a time.
func convertTemporal(c schema.Column, v any) any {
	switch v.(type) {
	case string, []byte:
		v = dialect.Text(v)
	case time.Time: // the driver chooses the time zone
	default:
		return nil
	}
	sql := "CAST(CONCAT(?) AS " + strings.Replace(c.DatabaseType, "timestamp", "datetime", 1) + ")"
	if baseType(c) == "date" { // the column rounds to seconds first
		sql = "CAST(CAST(CONCAT(?) AS DATETIME) AS DATE)"
	}
	// Build the select list for a column named v, and then put the cast in the place of that name.
	c.Name = "v"
	sql = strings.ReplaceAll(image.SelectList(schema.MySQL, "", []schema.Column{c}), "`v`", sql)
	return serverCast{sql: sql, arg: v, placeholders: strings.Count(sql, "?")}
}

// convertString predicts the stored value of a text or binary column. Its result is like that of predictValue.
func convertString(table *schema.Table, c schema.Column, v any) any {
	text := dialect.Text(v)
	base := baseType(c)
	length, _ := typeSizes(c)
	switch v.(type) {
	case time.Time:
		if base == "binary" {
			return nil
		}
		return serverCast{sql: "CONCAT(?)", arg: v, placeholders: 1}
	case float64: // the server writes exponents differently, and rounds to fit the column
		hasSpecialForm := strings.ContainsAny(text, "eIN") || text == "-0" // an exponent, Inf, NaN or negative zero
		tooLong := length > 0 && len(text) > length
		if hasSpecialForm || tooLong {
			return nil
		}
	case []byte: // a driver may send the value as bytes, which the server does not convert to the column's character set
		if !image.IsBinary(c) && !isASCII(text) {
			// The result is NULL, and so unpredictable, unless the column's
			// character set is UTF-8. MAX gives the subquery a row although it reads
			// none.
			charset := "SELECT CHARSET(MAX(" + schema.MySQL.Quote(c.Name) + ")) FROM " + table.Quoted(schema.MySQL) + " WHERE FALSE"
			return serverCast{sql: "IF((" + charset + ") LIKE 'utf8%', CAST(? AS BINARY), NULL)", arg: convertString(table, c, text), placeholders: 1}
		}
	}
	switch base {
	case "binary":
		return text + strings.Repeat("\x00", max(length-len(text), 0))
	case "char":
		return strings.TrimRight(text[:prefixBytes(text, length)], " ")
	case "varchar":
		return text[:prefixBytes(text, length)] // only white space is cut off without a warning
	case "tinytext":
		return text[:prefixBytes(text, math.MaxUint8)]
	}
	return text
}

// prefixBytes returns how many bytes the first n characters take.
func prefixBytes(text string, n int) int {
	for i := range text {
		n--
		if n < 0 {
			return i
		}
	}
	return len(text)
}

// membersOf returns the members of an ENUM or SET in lower case, with their quotes still doubled.
func membersOf(c schema.Column) []string {
	list := c.DatabaseType[strings.Index(c.DatabaseType, "('")+2 : strings.LastIndex(c.DatabaseType, "')")]
	return strings.Split(list, "','")
}

// convertMembers predicts the stored value of an ENUM or SET, or returns nil. If the column's collation ignores case,
// the result may differ from the stored text in case.
func convertMembers(c schema.Column, v any) any {
	members := membersOf(c)
	position := func(text string) int {
		return slices.Index(members, strings.ReplaceAll(strings.ToLower(text), "'", "''"))
	}
	chosen := []string{strings.TrimRight(dialect.Text(v), " ")}
	switch v := v.(type) {
	case string, []byte:
	case int64:
		// A number selects an ENUM's member by its position. members is in lower case, so the column must ignore case.
		inRange := v >= 1 && v <= int64(len(members))
		if baseType(c) == "set" || !c.CaseInsensitive || !inRange {
			return nil
		}
		chosen[0] = members[v-1]
	default:
		return nil
	}
	if baseType(c) == "set" {
		if chosen[0] == "" {
			return ""
		}
		chosen = strings.Split(chosen[0], ",")
	}

	// A SET stores its members in the order of their declaration. Unknown members sort first.
	slices.SortFunc(chosen, func(a, b string) int { return position(a) - position(b) })
	if position(chosen[0]) < 0 {
		return nil
	}
	if distinct := slices.CompactFunc(slices.Clone(chosen), strings.EqualFold); len(distinct) < len(chosen) {
		return nil
	}
	return strings.Join(chosen, ",")
}

// convertBits returns the big-endian bytes that a BIT column stores for v, or nil if v is neither an integer nor bytes.
func convertBits(c schema.Column, v any) any {
	bits := make([]byte, 8)
	switch v := v.(type) {
	case int64:
		binary.BigEndian.PutUint64(bits, uint64(v))
	case uint64:
		binary.BigEndian.PutUint64(bits, v)
	case []byte:
		bits = append(bits, v...) // The eight zero bytes in front pad a short value.
	default:
		return nil
	}
	width, _ := typeSizes(c)
	return bits[len(bits)-(width+7)/8:]
}

// baseType returns the column's type without sizes and attributes: "decimal" for "decimal(10,2) unsigned".
func baseType(c schema.Column) string {
	if end := strings.IndexAny(c.DatabaseType, "( "); end >= 0 {
		return c.DatabaseType[:end]
	}
	return c.DatabaseType
}

// typeSizes returns the numbers in the column's type: 10 and 2 for "decimal(10,2)".
func typeSizes(c schema.Column) (length, scale int) { return dialect.TypeSizes(c.DatabaseType) }

// boolToInt returns the number that MySQL stores for a boolean.
func boolToInt(b bool) int64 {
	if b {
		return 1
	}
	return 0
}

func isASCII(text string) bool {
	return !strings.ContainsFunc(text, func(r rune) bool { return r > unicode.MaxASCII })
}
