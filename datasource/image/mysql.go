package image

import (
	"fmt"
	"math"
	"strconv"
	"strings"
	"time"
	"unicode"

	"github.com/qiao-tx/qiao/datasource/schema"
)

// mysqlDatabase implements database for MySQL and MariaDB. It builds the SQL that
// reads columns into images (AT's saved copies of rows) and writes them back, and it
// converts the values without loss.
type mysqlDatabase struct{}

func (mysqlDatabase) quote() byte { return '`' }

// A projection is the SQL expression that reads a column. It is given in pieces, and
// the column's name goes between them: {"CAST(", " AS CHAR)"} becomes CAST(name AS
// CHAR). These projections depend neither on the driver's settings nor on the
// session's character set, time zone and sql_mode.
var (
	mysqlFloat     = []string{"", "+0e0"}           // the text protocol rounds a FLOAT to six digits
	mysqlTiny      = []string{"", "+0"}             // a driver may turn a TINYINT(1) into a boolean
	mysqlDate      = []string{"CAST(", " AS CHAR)"} // a driver may convert it to a time.Time in some zone
	mysqlTimestamp = []string{"CONCAT(", ", '" + momentSeparator + "', UNIX_TIMESTAMP(", "))"}
	// Text is read as UTF-8 bytes, because the server does not convert bytes to the client's character set.
	mysqlText = []string{"CAST(CONVERT(", " USING utf8mb4) AS BINARY)"}
	// Long text uses CONVERT, because MariaDB's CAST returns NULL for a text longer than max_allowed_packet.
	mysqlLongText = []string{"CONVERT(CONVERT(", " USING utf8mb4) USING binary)"}
	// CHAR is trimmed, because PAD_CHAR_TO_FULL_LENGTH adds spaces that are not stored.
	mysqlChar = []string{"CAST(CONVERT(TRIM(TRAILING ' ' FROM ", ") USING utf8mb4) AS BINARY)"}
)

func (mysqlDatabase) projection(c schema.Column) []string {
	switch baseType(c.DatabaseType) {
	case "tinyint":
		return mysqlTiny
	case "float":
		return mysqlFloat
	case "date", "time", "datetime":
		return mysqlDate
	case "timestamp":
		return mysqlTimestamp
	case "char":
		return mysqlChar
	case "mediumtext", "longtext":
		return mysqlLongText
	case "varchar", "tinytext", "text", "enum", "set", "json":
		return mysqlText
	}
	return bareName
}

func (m mysqlDatabase) selectArgument(c schema.Column) string {
	return "CAST(" + m.keyPlaceholder(c, 1) + " AS CHAR)"
}

func (mysqlDatabase) selectComputed(c schema.Column, expression string) string {
	if c.HoldsTime() { // A driver may convert a time to a time.Time in some zone.
		return strings.Join(mysqlDate, expression)
	}
	return expression
}

func (mysqlDatabase) arg(c schema.Column, v any) any { return driverValue(c, v) }

func (mysqlDatabase) placeholder(schema.Column, int) string { return "?" }

// utf8Literal returns a hexadecimal literal with a character set introducer. Unlike the result of CONVERT, this literal
// adopts the collation of the column that it is compared with.
func (mysqlDatabase) utf8Literal(text utf8Text) string { return fmt.Sprintf("_utf8mb4 x'%x'", text) }

// keyArg converts a BIT key to a number, because in a comparison MySQL would parse the bytes as the text of a number.
// It converts a DOUBLE(10,2) to the stored number, which alone finds the row.
func (mysqlDatabase) keyArg(c schema.Column, v any) any {
	b, ok := v.([]byte)
	if !ok || baseType(c.DatabaseType) != "bit" || len(b) > 8 {
		return driverValue(c, storedDouble(c, v))
	}
	var n uint64
	for _, digit := range b {
		n = n<<8 | uint64(digit)
	}
	return n
}

// mysqlCasts maps a column type to the CAST that makes a key argument compare as the column would store it. Without the
// cast, MySQL compares a text argument with a decimal as a double, which cannot distinguish all keys. Also, a column
// pads binary values, and truncates or rounds times.
var mysqlCasts = map[string]string{
	"decimal": "DECIMAL", "numeric": "DECIMAL", "binary": "BINARY", "date": "DATE", "time": "TIME", "datetime": "DATETIME", "timestamp": "DATETIME",
}

func (mysqlDatabase) keyPlaceholder(c schema.Column, _ int) string {
	base := baseType(c.DatabaseType)
	cast := mysqlCasts[base]
	if cast == "" {
		return "?"
	}
	precision := c.DatabaseType[len(base):]
	precision = precision[:strings.IndexByte(precision, ')')+1] // such as "(10,2)", or "" if the type has none
	placeholder := "?"
	if base == "time" { // else MySQL reads a prepared statement's "10:00:00" as the date 2010-00-00
		placeholder = "CAST(? AS CHAR)"
	}
	return "CAST(" + placeholder + " AS " + cast + precision + ")"
}

// asStored returns the SQL and the argument for comparing c with a value v that the
// program writes into it. A time.Time, or a value that cannot be converted, is
// passed to the driver unchanged.
func (m mysqlDatabase) asStored(c schema.Column, v any, n int) (string, any) {
	if _, isTime := v.(time.Time); !isTime {
		if stored, err := Stored(schema.MySQL, c, v); err == nil {
			v = m.keyArg(c, stored)
		}
	}
	if text, _ := v.(string); c.NarrowCharset(text) != "" {
		return "CONVERT(CONCAT(?) USING " + c.NarrowCharset(text) + ") COLLATE " + c.NarrowCollation, v
	}
	return m.keyPlaceholder(c, n), v
}

func (mysqlDatabase) whereMany(qualifier string, t *schema.Table, keys [][]any, _ int) (string, []any) {
	return whereInIntegers(schema.MySQL, qualifier, t, keys)
}

// whereListed returns an IN list, because MySQL evaluates a chain of ORs once more for each row that it finds.
func (m mysqlDatabase) whereListed(t *schema.Table, keys [][]any) (string, []any) {
	columns := make([]schema.Column, len(t.PrimaryKey))
	names := make([]string, len(t.PrimaryKey))
	for i, name := range t.PrimaryKey {
		columns[i], _ = t.Column(name)
		names[i] = schema.MySQL.Quote(name)
	}
	var args []any
	rows := make([]string, len(keys))
	values := make([]string, len(columns))
	for i, key := range keys {
		for j, c := range columns {
			if text, ok := key[j].(utf8Text); ok {
				values[j] = m.utf8Literal(text)
				continue
			}
			args = append(args, m.keyArg(c, key[j]))
			values[j] = m.keyPlaceholder(c, len(args))
		}
		rows[i] = strings.Join(values, ", ")
	}
	return "(" + strings.Join(names, ", ") + ") IN ((" + strings.Join(rows, "), (") + "))", args
}

// whereExactly returns a condition that c holds exactly v, even if its collation
// treats other values as equal.
func (m mysqlDatabase) whereExactly(c schema.Column, v any, _ int) (string, []any) {
	name := schema.MySQL.Quote(c.Name)
	arg := m.keyArg(c, v)
	projected := strings.Join(m.projection(c), name)
	switch base := baseType(c.DatabaseType); base {
	case "float", "double": // without +0e0, a column with a scale is compared with a tolerance
		if c.Rounded {
			return name + "+0e0 IN (?, ?)", []any{arg, overOtherProtocol(c, arg)}
		}
		return name + "+0e0 = ?", []any{arg}
	case "char", "varchar", "tinytext", "text", "mediumtext", "longtext", "json":
		text := fmt.Sprint(arg)
		exactly := projected + " = CAST(? AS BINARY)"
		nonASCII := func(r rune) bool { return r > unicode.MaxASCII }
		if strings.HasSuffix(base, "char") && !strings.ContainsFunc(text, nonASCII) {
			return name + " = ? AND " + exactly, []any{text, text} // the first comparison lets the server use an index
		}
		return exactly, []any{[]byte(text)}
	}
	return name + " = " + m.keyPlaceholder(c, 0), []any{arg}
}

// stored converts a value that the program writes into c to the value that an image
// of the row would hold.
func (m mysqlDatabase) stored(c schema.Column, v any) (any, error) {
	switch baseType(c.DatabaseType) {
	case "enum", "set":
		if _, isNumber := v.(int64); isNumber {
			return v, nil // the number selects members by position
		}
	case "char":
		text, err := asText(v)
		return strings.TrimRight(text, " "), err
	}
	return m.typed(c, v)
}

// typed converts a value that the driver returned for c's projection to an image value.
func (mysqlDatabase) typed(c schema.Column, v any) (any, error) {
	switch base := baseType(c.DatabaseType); base {
	case "tinyint", "smallint", "mediumint", "int", "integer", "bigint", "year":
		return mysqlInteger(c, base, v)
	case "float":
		f, err := asFloat(v)
		return float32(f), err
	case "double", "real":
		return asFloat(v)
	case "decimal", "numeric":
		text, err := asText(v)
		return Decimal(text), err
	case "date", "time", "datetime", "timestamp":
		return mysqlTemporal(base, v)
	case "bit":
		return mysqlBit(c, v)
	}
	if IsBinary(c) {
		return asBytes(v)
	}
	return textValue(v)
}

// mysqlInteger converts an integer to the Go type that corresponds to Java's class for the column.
func mysqlInteger(c schema.Column, base string, v any) (any, error) {
	unsigned := strings.Contains(c.DatabaseType, "unsigned")
	if base == "bigint" && unsigned {
		return asUint(v)
	}
	n, err := asInt(v)
	if err != nil {
		return nil, err
	}
	switch {
	case base == "year":
		return Year(n), nil
	case base == "bigint", (base == "int" || base == "integer") && unsigned:
		if _, isInt64 := v.(int64); isInt64 {
			return v, nil // saves an allocation
		}
		return n, nil
	case c.JDBCType == schema.JDBCBit && (n == 0 || n == 1): // Java reads a TINYINT(1) as a boolean.
		return n == 1, nil
	}
	return int32(n), nil
}

// mysqlTemporal converts the projected text of a DATE, TIME, DATETIME or TIMESTAMP to an image value.
func mysqlTemporal(base string, v any) (any, error) {
	text, err := asText(v)
	if err != nil {
		return nil, err
	}
	if local, seconds, ok := strings.Cut(text, momentSeparator); ok {
		return mysqlMoment(trimFraction(local), seconds)
	}
	text = trimFraction(text)
	switch base {
	case "date":
		return Date(text), nil
	case "time":
		return Time(text), nil
	case "datetime":
		return DateTime(text), nil
	}
	return Timestamp(text), nil
}

// momentSeparator separates the two parts of a TIMESTAMP's projection: the time in the session's zone, and the Unix
// time in seconds.
const momentSeparator = "@"

// mysqlMoment builds a Moment from a TIMESTAMP's local time and its Unix time in seconds.
func mysqlMoment(local, seconds string) (any, error) {
	whole, fraction, _ := strings.Cut(seconds, ".")
	n, err := strconv.ParseInt(whole, 10, 64)
	if err != nil {
		return nil, err
	}
	if n == 0 { // 0000-00-00 is the same in every zone
		return Moment{Timestamp(local), Timestamp(local)}, nil
	}
	utc := time.Unix(n, 0).UTC().Format(time.DateTime)
	return Moment{Timestamp(local), Timestamp(trimFraction(utc + "." + fraction))}, nil
}

// mysqlBit converts BIT(1) to a boolean, as Java's driver does, and wider BIT values to bytes.
func mysqlBit(c schema.Column, v any) (any, error) {
	b, err := asBytes(v)
	if err != nil {
		return nil, err
	}
	singleBit := c.DatabaseType == "bit" || c.DatabaseType == "bit(1)"
	if singleBit && len(b) == 1 && b[0] <= 1 {
		return b[0] == 1, nil
	}
	return b, nil
}

// yearOf returns just the year of s if c is a YEAR column, whose values undo records store as dates. For other columns
// it returns s unchanged.
func yearOf(c schema.Column, s string) string {
	if baseType(c.DatabaseType) == "year" && len(s) > 4 {
		return s[:4]
	}
	return s
}

// yearValue converts a YEAR column's value from a number or a date to a Year.
func yearValue(v any) any {
	switch v := v.(type) {
	case int32:
		return Year(v)
	case Date:
		if n, err := strconv.ParseInt(string(v[:min(len(v), 4)]), 10, 16); err == nil {
			return Year(n)
		}
	}
	return v
}

// roundedToScale returns the value that the text protocol sends for a column such as DOUBLE(10,2). The binary protocol
// sends the stored number, which is 1.1400000000000001 for 1.14. Images keep either form, as they do in every release.
func roundedToScale(c schema.Column, v any) any {
	number, isDouble := v.(float64)
	if !isDouble || !c.Rounded {
		return v
	}
	rounded, _ := strconv.ParseFloat(strconv.FormatFloat(number, 'f', scaleOf(c), 64), 64) // FormatFloat's text is valid.
	return rounded
}

// overOtherProtocol converts a value from the form of either protocol to that of the other; see roundedToScale.
func overOtherProtocol(c schema.Column, v any) any {
	if rounded := roundedToScale(c, v); !Equal(rounded, v) {
		return rounded
	}
	return storedDouble(c, v)
}

// storedDouble is the inverse of roundedToScale.
func storedDouble(c schema.Column, v any) any {
	number, isDouble := v.(float64)
	if !isDouble || !c.Rounded {
		return v
	}
	// The server rounds only the fraction, and then adds the whole part again.
	whole := math.Floor(number)
	unit := math.Pow10(scaleOf(c))
	if stored := whole + math.RoundToEven((number-whole)*unit)/unit; roundedToScale(c, stored) == v {
		return stored
	}
	return v
}

// scaleOf returns the D of a DOUBLE(M,D).
func scaleOf(c schema.Column) int {
	_, rest, _ := strings.Cut(c.DatabaseType, ",")
	digits, _, _ := strings.Cut(rest, ")")
	scale, _ := strconv.Atoi(digits) // The server accepts no M without a D.
	return scale
}

// floatDigits is the number of significant digits that MySQL's text protocol sends for a FLOAT.
const floatDigits = 6

// AsJavaReads returns a MySQL value as Connector/J reads it with default settings: a TINYINT(1) becomes a boolean, a
// FLOAT is rounded to six digits, and a TIME loses its fraction.
func AsJavaReads(jdbcType int, v any) any {
	switch v := v.(type) {
	case int32:
		if jdbcType == schema.JDBCBit {
			return v > 0 || v == -1 // Connector/J's rule for reading an integer as a boolean
		}
	case float32:
		f, err := strconv.ParseFloat(strconv.FormatFloat(float64(v), 'g', floatDigits, 32), 32)
		if err == nil {
			return float32(f)
		}
	case Time:
		whole, _, _ := strings.Cut(string(v), ".")
		return Time(whole)
	}
	return v
}

// asJavaLocks returns the value from which Java builds the lock key for a MySQL key column. Usually that is v. But Java
// reads a TINYINT(1) as a boolean, for example, so the keys 1 and 2 get the same lock.
func asJavaLocks(c schema.Column, v any) any {
	switch baseType(c.DatabaseType) {
	case "tinyint", "float":
		return AsJavaReads(c.JDBCType, v)
	}
	return v
}
