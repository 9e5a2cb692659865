package image

import (
	"bytes"
	"fmt"
	"math"
	"strconv"
	"strings"

	"github.com/qiao-tx/qiao/datasource/schema"
)

// Values of an image are nil, bool, int32, int64, uint64, float32, float64,
// string, []byte, or one of the types below. The Go type stands for the class
// that Java's driver gives the column (int32 is Integer, int64 Long, uint64
// BigInteger), so that images of both sides compare equal. Dates and times are
// the database's own text: no time zone or precision comes between.
type (
	// Decimal is an exact decimal number, with the scale it was written with.
	Decimal string
	// Date is "YYYY-MM-DD".
	Date string
	// Time is "[-]HH:MM:SS[.ffffff]"; MySQL's reaches from -838 to 838 hours.
	Time string
	// DateTime is "YYYY-MM-DD HH:MM:SS[.ffffff]" of a DATETIME column.
	DateTime string
	// Timestamp is the same of a TIMESTAMP column, in the session's zone.
	Timestamp string
	// Moment is a value of a TIMESTAMP column of MySQL as the session shows it, and
	// the same in UTC.
	Moment struct{ Local, UTC Timestamp }
	// Year is the value of a YEAR column.
	Year int16
)

// jdbcBlob is the java.sql.Types number of Java's Blob.
const jdbcBlob = 2004

// Typed turns what a driver returned for a column into an image value.
// Character data arrives as string or []byte, whatever the driver prefers;
// MySQL's dates and times, and all of PostgreSQL's values, must arrive as text
// (see SelectList).
func Typed(d schema.Dialect, c schema.Column, v any) (any, error) {
	return converted(databases[d].typed, c, v)
}

// Stored is Typed for a value that a program writes into the column.
func Stored(d schema.Dialect, c schema.Column, value any) (any, error) {
	return converted(databases[d].stored, c, value)
}

func converted(convert func(schema.Column, any) (any, error), c schema.Column, v any) (any, error) {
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

// Arg turns an image value into an argument that writes exactly that value
// into the column, in a place that Placeholder wrote.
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
	case imagedText:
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

// Size is about how many bytes a value takes in a statement.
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

// Equal compares two image values by what they mean: 9.90 is 9.9, true is 1,
// ".500" of a second is ".5". Bytes never equal text.
func Equal(a, b any) bool {
	if a == nil || b == nil {
		return a == nil && b == nil
	}
	switch a := a.(type) { // the most frequent ones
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

// canonical is a text that is the same for values that mean the same.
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
	}
	switch v := v.(type) {
	case int32:
		return "number " + strconv.Itoa(int(v))
	case int64:
		return "number " + strconv.FormatInt(v, 10)
	}
	return "number " + plainDecimal(fmt.Sprint(v))
}

func canonicalFloat(f float64) string {
	if f == 0 {
		f = 0 // takes away the sign of a negative zero, which databases take as equal
	}
	return "float " + strconv.FormatFloat(f, 'g', -1, 64)
}

// maxExponent bounds the digits that a decimal's exponent can unfold into.
const maxExponent = 400

// plainDecimal writes a decimal number without exponent, superfluous zeros, or
// the sign of zero. Text that is no such number is returned as it is.
func plainDecimal(s string) string {
	mantissa, exponent := s, 0
	if i := strings.IndexAny(s, "eE"); i >= 0 {
		n, err := strconv.Atoi(s[i+1:])
		if err != nil || n < -maxExponent || n > maxExponent {
			return s
		}
		mantissa, exponent = s[:i], n
	}
	sign := ""
	switch {
	case strings.HasPrefix(mantissa, "-"):
		sign, mantissa = "-", mantissa[1:]
	case strings.HasPrefix(mantissa, "+"):
		mantissa = mantissa[1:]
	}
	whole, fraction, _ := strings.Cut(mantissa, ".")
	digits := whole + fraction
	if digits == "" || strings.Trim(digits, "0123456789") != "" {
		return s
	}
	point := len(whole) + exponent
	if point < 0 {
		digits, point = strings.Repeat("0", -point)+digits, 0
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

// textValue is asText for an image value. It keeps a string in its interface, which saves an allocation.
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

// baseType is the declared type without length and attributes: "bigint" of
// "bigint(20) unsigned".
func baseType(declared string) string {
	for i := range len(declared) {
		if declared[i] == '(' || declared[i] == ' ' {
			return declared[:i]
		}
	}
	return declared
}
