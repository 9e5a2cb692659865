package postgres

import (
	"database/sql/driver"
	"errors"
	"fmt"
	"math"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/qiao-tx/qiao/datasource/image"
	"github.com/qiao-tx/qiao/datasource/internal/dialect"
	"github.com/qiao-tx/qiao/datasource/schema"
)

// CanonicalKey returns a key value as column c stores it, and reports whether that
// is certain without asking the server. Global locks are named after stored values,
// so the key 1.5 of a numeric(10,2) column must become "1.50". If the result is not
// certain, the caller uses ConvertKey.
func (*Dialect) CanonicalKey(c schema.Column, given any) (any, bool) {
	value := dialect.Plain(given)
	length, scale := dialect.TypeSizes(c.Cast)
	switch c.DatabaseType {
	case "int2", "int4", "int8":
		integer, certain := dialect.CanonicalInteger(value)
		return integer, certain && !overflows(c, value)
	case "numeric":
		if length == 0 { // the column keeps any scale, and its lock keys ignore trailing zeros
			const ampleDigits = 40
			_, plain := dialect.CanonicalDecimal(value, 2*ampleDigits, ampleDigits)
			return value, plain
		}
		return dialect.CanonicalDecimal(value, length, scale)
	case "uuid":
		return dialect.CanonicalUUID(value)
	case "bool":
		return value, value == true || value == false || value == int64(1) || value == int64(0) // the parser reads TRUE as 1
	case "date":
		return value, dialect.HasLayout(value, time.DateOnly)
	case "text", "citext", "enum":
		return value, isSentAsText(given, value)
	case "bpchar":
		return value, isSentAsText(given, value) && utf8.RuneCountInString(dialect.Text(value)) == length
	case "varchar":
		text := dialect.Text(value)
		losesBlanks := length > 0 && strings.HasSuffix(text, " ") && utf8.RuneCountInString(text) > length
		return value, isSentAsText(given, value) && !losesBlanks
	}
	return nil, false
}

// isSentAsText reports whether every driver sends an argument for a text column as the text of its plain value. pgx may
// call a String method instead, and send time.March as "March" where others send "3".
func isSentAsText(given, plain any) bool {
	_, isValuer := given.(driver.Valuer)
	if named, ok := given.(fmt.Stringer); ok && !isValuer {
		return plain == named.String()
	}
	_, isTime := plain.(time.Time)
	return driver.IsValue(plain) && !isTime
}

// ConvertKey returns an SQL expression that makes the server convert a key value to
// the form that column c stores. first is the number of its placeholder. Unless
// needsText applies, it passes the argument on with its original Go type, because pgx chooses
// the encoding of a time.Duration or a net.IP by that type.
func (d *Dialect) ConvertKey(c schema.Column, given any, first int) dialect.Statement {
	if needsText(c, given) {
		given = dialect.Text(dialect.Plain(given))
	}
	expression := strings.Replace(image.SelectArgument(d.ID(), c), d.Placeholder(1), d.Placeholder(first), 1)
	return dialect.Statement{SQL: expression, Args: []any{given}}
}

// needsText reports whether a value is a number that pgx may be unable to encode as the type of c. In the statement it
// can have another type, because it is a literal or has a cast.
func needsText(c schema.Column, given any) bool {
	switch given.(type) {
	case int64, uint64:
		return true
	case float64:
		if c.DatabaseType == "bpchar" {
			return true
		}
	}
	return overflows(c, dialect.Plain(given))
}

var integerBits = map[string]int{"int2": 16, "int4": 32, "int8": 64}

// overflows reports whether c is an integer column, and value is a number outside of its range. PostgreSQL compares
// the column with an out-of-range number, but refuses to cast it.
func overflows(c schema.Column, value any) bool {
	bits := integerBits[c.DatabaseType]
	if bits == 0 {
		return false
	}
	switch value := value.(type) {
	case int64:
		sign := value >> (bits - 1)
		return sign != 0 && sign != -1
	case float64:
		limit := math.Ldexp(1, bits-1)
		return math.IsNaN(value) || math.Trunc(value) < -limit || value >= limit
	}
	whole, _, _ := strings.Cut(dialect.Text(value), ".")
	_, err := strconv.ParseInt(whole, 10, bits)
	return errors.Is(err, strconv.ErrRange)
}
