package image

import (
	"bytes"
	"fmt"
	"math"
	"strconv"
	"strings"

	"github.com/qiao-tx/qiao/datasource/schema"
)

// An image value is a column's value in an image, the copy of rows that AT saves for
// a rollback. It is nil, a bool, int32, int64, uint64, float32, float64, string or
// []byte, or one of the types below.
//
// The Go type corresponds to the class that Java's driver uses for the column: int32 for Integer, int64 for Long, and
// uint64 for BigInteger. That way images from Go and from Java compare equal. Dates and times are kept as the
// database's own text, so that no conversion can change their time zone or precision.
type (
	// Decimal is an exact decimal number, with the scale it was written with.
	Decimal string
	// Date is "YYYY-MM-DD".
	Date string
	// Time is "[-]HH:MM:SS[.ffffff]". In MySQL, the hours range from -838 to 838.
	Time string
	// DateTime is a DATETIME value, as "YYYY-MM-DD HH:MM:SS[.ffffff]".
	DateTime string
	// Timestamp is a TIMESTAMP value in the session's time zone, in the same format as DateTime.
	Timestamp string
	// Moment is a MySQL TIMESTAMP value, both in the session's time zone and in UTC.
	Moment struct{ Local, UTC Timestamp }
	// Year is the value of a YEAR column.
	Year int16
)

// jdbcBlob is the java.sql.Types number of Java's Blob.
const jdbcBlob = 2004

// Typed converts the value that a driver returned for a column to an image value. Character data may be a string or a
// []byte. MySQL's dates and times, and all PostgreSQL values, must be text; SelectList ensures that.
func Typed(d schema.Dialect, c schema.Column, v any) (any, error) {
	if c.Digested && v != nil {
		return typedOrDigest(d, c, v)
	}
	return convertValue(databases[d].typed, c, v)
}

// Stored is like Typed, but for a value that a program writes into the column.
func Stored(d schema.Dialect, c schema.Column, value any) (any, error) {
	return convertValue(databases[d].stored, c, value)
}

// convertValue applies convert to a non-NULL value, and adds the column to its error.
func convertValue(convert func(schema.Column, any) (any, error), c schema.Column, v any) (any, error) {
	if v == nil {
		return nil, nil
	}
	typed, err := convert(c, v)
	if err != nil {
		return nil, fmt.Errorf("column %s (%s): %w", c.Name, c.DatabaseType, err)
	}
	return typed, nil
}

// IsBinary reports whether the column holds bytes rather than text.
func IsBinary(c schema.Column) bool {
	switch c.JDBCType {
	case schema.JDBCBinary, schema.JDBCVarBinary, schema.JDBCLongVarBinary, jdbcBlob:
		return true
	}
	return false
}

// Arg converts an image value to an argument that writes exactly that value into the column. Use it with the SQL that
// Placeholder returns.
func Arg(d schema.Dialect, c schema.Column, v any) any {
	return databases[d].arg(c, v)
}

// driverValue converts an image value to a type that database/sql drivers accept.
func driverValue(c schema.Column, v any) any {
	switch v := v.(type) {
	case bool:
		if v {
			return int64(1)
		}
		return int64(0)
	case int32:
		return int64(v)
	case float32:
		return float64(v)
	case Year:
		return int64(v)
	case string:
		return yearOf(c, v)
	case Date:
		return yearOf(c, string(v))
	case utf8Text:
		return string(v)
	case Decimal:
		return string(v)
	case Time:
		return string(v)
	case DateTime:
		return string(v)
	case Timestamp:
		return string(v)
	case Moment:
		return string(v.Local)
	}
	return v
}

// Size estimates how many bytes a value takes in a statement.
func Size(v any) int {
	const number = 8
	switch v := v.(type) {
	case string:
		return len(v)
	case []byte:
		return len(v)
	}
	return number
}

// Equal reports whether two image values have the same meaning. For example, 9.90 equals 9.9, true equals 1, and ".500"
// of a second equals ".5". Bytes never equal text.
func Equal(a, b any) bool {
	if a == nil || b == nil {
		return a == nil && b == nil
	}
	switch a := a.(type) { // fast path for the most common types
	case int32:
		if b, ok := b.(int32); ok {
			return a == b
		}
	case int64:
		if b, ok := b.(int64); ok {
			return a == b
		}
	case string:
		if b, ok := b.(string); ok {
			return a == b
		}
	case Decimal, Date, Time, DateTime, Timestamp, Moment, Instant:
		if a == b {
			return true
		}
	}
	return canonical(a) == canonical(b)
}

// canonical returns a normalized text for a value, such as "number 9.9". Values with the same meaning have the same
// text.
func canonical(v any) string {
	switch v := v.(type) {
	case nil:
		return "null"
	case []byte:
		return "bytes " + string(v)
	case string:
		return "text " + v
	case float32:
		return canonicalFloat(float64(v))
	case float64:
		return canonicalFloat(v)
	case Date:
		return "text " + trimFraction(string(v))
	case Time:
		return "text " + trimFraction(string(v))
	case DateTime:
		return "text " + trimFraction(string(v))
	case Timestamp:
		return "text " + trimFraction(string(v))
	case Moment:
		return canonical(v.Local)
	case Year:
		return fmt.Sprintf("text %04d-01-01", int16(v))
	case Instant:
		return "text " + trimFraction(string(v))
	case UUID:
		return "text " + string(v)
	case Object:
		return "object " + v.Type + " " + v.Text
	case Array:
		return "array " + v.Text
	case Interval:
		return "interval " + v.String()
	case bool:
		if v {
			return "number 1"
		}
		return "number 0"
	case Decimal:
		return "number " + plainDecimal(string(v))
	case int32:
		return "number " + strconv.Itoa(int(v))
	case int64:
		return "number " + strconv.FormatInt(v, 10)
	}
	return "number " + plainDecimal(fmt.Sprint(v))
}

func canonicalFloat(f float64) string {
	if f == 0 {
		f = 0 // removes the sign of a negative zero, which databases treat as equal to zero
	}
	return "float " + strconv.FormatFloat(f, 'g', -1, 64)
}

// maxExponent is the largest exponent that plainDecimal expands into digits.
const maxExponent = 400

// plainDecimal formats a decimal number without an exponent, superfluous zeros, or a sign on zero. It returns s
// unchanged if s is not a decimal number.
func plainDecimal(s string) string {
	if s != "" && '1' <= s[0] && s[0] <= '9' && strings.Trim(s, "0123456789") == "." { // the usual form, such as 9.90
		return trimFraction(s)
	}
	mantissa := s
	exponent := 0
	if i := strings.IndexAny(s, "eE"); i >= 0 {
		n, err := strconv.Atoi(s[i+1:])
		if err != nil || n < -maxExponent || n > maxExponent {
			return s
		}
		mantissa = s[:i]
		exponent = n
	}
	sign := ""
	switch {
	case strings.HasPrefix(mantissa, "-"):
		sign = "-"
		mantissa = mantissa[1:]
	case strings.HasPrefix(mantissa, "+"):
		mantissa = mantissa[1:]
	}
	whole, fraction, _ := strings.Cut(mantissa, ".")
	digits := whole + fraction
	if digits == "" || strings.Trim(digits, "0123456789") != "" {
		return s
	}

	// Move the decimal point by the exponent, and pad with zeros where it leaves the digits.
	point := len(whole) + exponent
	if point < 0 {
		digits = strings.Repeat("0", -point) + digits
		point = 0
	}
	if point > len(digits) {
		digits += strings.Repeat("0", point-len(digits))
	}
	whole = strings.TrimLeft(digits[:point], "0")
	fraction = strings.TrimRight(digits[point:], "0")
	switch {
	case whole == "" && fraction == "":
		return "0"
	case whole == "":
		whole = "0"
	}
	if fraction == "" {
		return sign + whole
	}
	return sign + whole + "." + fraction
}

// trimFraction drops the zeros at the end of a fraction of a second.
func trimFraction(s string) string {
	if !strings.Contains(s, ".") {
		return s
	}
	return strings.TrimSuffix(strings.TrimRight(s, "0"), ".")
}

func asText(v any) (string, error) {
	switch v := v.(type) {
	case string:
		return v, nil
	case []byte:
		return string(v), nil
	case int64:
		return strconv.FormatInt(v, 10), nil
	case uint64:
		return strconv.FormatUint(v, 10), nil
	case float64:
		return strconv.FormatFloat(v, 'f', -1, 64), nil
	}
	return "", fmt.Errorf("the value %v is a %T, not text", v, v)
}

// textValue is like asText, but returns an image value. It returns a string in its existing interface value, which
// saves an allocation.
func textValue(v any) (any, error) {
	if _, ok := v.(string); ok {
		return v, nil
	}
	return asText(v)
}

func asBytes(v any) ([]byte, error) {
	switch v := v.(type) {
	case []byte:
		return bytes.Clone(v), nil
	case string:
		return []byte(v), nil
	}
	return nil, fmt.Errorf("the value is a %T, not bytes", v)
}

func asInt(v any) (int64, error) {
	switch v := v.(type) {
	case int64:
		return v, nil
	case uint64:
		if v > math.MaxInt64 {
			return 0, fmt.Errorf("%d exceeds the column's type", v)
		}
		return int64(v), nil
	case bool:
		if v {
			return 1, nil
		}
		return 0, nil
	case float64:
		if v == math.Trunc(v) && math.Abs(v) < 1<<53 { // a number from JSON
			return int64(v), nil
		}
	case string:
		return strconv.ParseInt(v, 10, 64)
	case []byte:
		return strconv.ParseInt(string(v), 10, 64)
	}
	return 0, fmt.Errorf("the value %v is a %T, not an integer", v, v)
}

func asUint(v any) (uint64, error) {
	switch v := v.(type) {
	case uint64:
		return v, nil
	case int64:
		if v < 0 {
			return 0, fmt.Errorf("%d is negative", v)
		}
		return uint64(v), nil
	case string:
		return strconv.ParseUint(v, 10, 64)
	case []byte:
		return strconv.ParseUint(string(v), 10, 64)
	}
	return 0, fmt.Errorf("the value %v is a %T, not an integer", v, v)
}

func asFloat(v any) (float64, error) {
	switch v := v.(type) {
	case float64:
		return v, nil
	case float32:
		return float64(v), nil
	case int64:
		return float64(v), nil
	case string:
		return strconv.ParseFloat(v, 64)
	case []byte:
		return strconv.ParseFloat(string(v), 64)
	}
	return 0, fmt.Errorf("the value %v is a %T, not a number", v, v)
}

// baseType strips the length and attributes from a declared type: "bigint(20) unsigned" becomes "bigint".
func baseType(declared string) string {
	for i := range len(declared) {
		if declared[i] == '(' || declared[i] == ' ' {
			return declared[:i]
		}
	}
	return declared
}
