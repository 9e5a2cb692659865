package dialect

import (
	"regexp"
	"strconv"
	"strings"
	"time"

	"github.com/qiao-tx/qiao/datasource/schema"
)

// KeySpeller finds the canonical spelling of a key that a statement gives as an argument or a literal. Global locks are
// named after the stored value, so the row with the DECIMAL(10,2) key 1.5 is locked as "1.50".
type KeySpeller interface {
	// CanonicalKey returns the value as the column stores it, if that is certain without a query. It never rounds a
	// decimal or truncates a text, which would give the key of another row. The given value must not be NULL.
	CanonicalKey(c schema.Column, given any) (value any, certain bool)
	// ConvertKey returns an expression that makes the database convert a value, for cases where CanonicalKey is not
	// certain. FromRow decodes the result. first is the number of the expression's first placeholder.
	ConvertKey(c schema.Column, given any, first int) Statement
}

// CanonicalInteger converts a value for an integer column, and reports whether the
// result is certain. It accepts integers, and floats and texts that are plainly
// equal to one, such as 7.0 and "007".
func CanonicalInteger(value any) (any, bool) {
	switch value.(type) {
	case int64, uint64:
		return value, true
	}
	const maxDigits = 20 // the length of the largest uint64
	return CanonicalDecimal(value, maxDigits, 0)
}

// plainDecimal matches a number without an exponent. Its groups are the sign, the whole part and the fraction.
var plainDecimal = regexp.MustCompile(`^(-?)(\d+)(?:\.(\d*))?$`)

// CanonicalDecimal writes a number with scale digits after the point. It reports false if the number is not written in
// plain digits, or does not fit a DECIMAL(precision, scale) exactly.
func CanonicalDecimal(value any, precision, scale int) (string, bool) {
	if f, ok := value.(float64); ok {
		value = strconv.FormatFloat(f, 'f', -1, 64)
	}
	parts := plainDecimal.FindStringSubmatch(Text(value))
	if parts == nil {
		return "", false
	}
	sign := parts[1]
	whole := parts[2]
	fraction := strings.TrimRight(parts[3], "0")
	if len(fraction) > scale || len(strings.TrimLeft(whole, "0")) > precision-scale {
		return "", false
	}
	if scale == 0 {
		return sign + whole, true
	}
	return sign + whole + "." + fraction + strings.Repeat("0", scale-len(fraction)), true
}

// CanonicalUUID returns a UUID in lower case and with dashes, and reports whether
// value was valid. It accepts 32 hexadecimal digits in either case, with the four
// usual dashes or without any.
func CanonicalUUID(value any) (string, bool) {
	text, _ := value.(string)
	if len(text) == 32 {
		text = text[:8] + "-" + text[8:12] + "-" + text[12:16] + "-" + text[16:20] + "-" + text[20:]
	}
	text = strings.ToLower(text)
	return text, lowerCaseUUID.MatchString(text)
}

var lowerCaseUUID = regexp.MustCompile(`^[0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12}$`)

// HasLayout reports whether value is the text of a valid date or time in exactly the given layout of package time.
func HasLayout(value any, layout string) bool {
	text, _ := value.(string)
	parsed, err := time.Parse(layout, text)
	return err == nil && parsed.Format(layout) == text
}

// TypeSizes returns the numbers in a declared type: 10 and 2 for "decimal(10,2) unsigned". A missing number is 0.
func TypeSizes(declared string) (length, scale int) {
	_, rest, found := strings.Cut(declared, "(")
	if !found {
		return 0, 0
	}
	rest, _, _ = strings.Cut(rest, ")")
	lengthText, scaleText, hasScale := strings.Cut(rest, ",")
	length, _ = strconv.Atoi(lengthText)
	if hasScale {
		scale, _ = strconv.Atoi(scaleText)
	}
	return length, scale
}
