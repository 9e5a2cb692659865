package mysql

import (
	"strings"
	"time"
	"unicode/utf8"

	"github.com/qiao-tx/qiao/datasource/image"
	"github.com/qiao-tx/qiao/datasource/internal/dialect"
	"github.com/qiao-tx/qiao/datasource/schema"
)

// CanonicalKey returns a key value as column c stores it, and reports whether that
// is certain without asking the server. Global locks are named after stored values,
// so the key 1.5 of a DECIMAL(10,2) column must become "1.50". If the result is not
// certain, the caller uses ConvertKey.
func (*Dialect) CanonicalKey(c schema.Column, given any) (any, bool) {
	value := dialect.Plain(given)
	switch v := value.(type) {
	case bool:
		value = boolToInt(v)
	case time.Time: // the driver chooses the time zone
		return nil, false
	}
	switch baseType(c) {
	case "tinyint", "smallint", "mediumint", "int", "bigint":
		return dialect.CanonicalInteger(value)
	case "decimal":
		precision, scale := typeSizes(c)
		return dialect.CanonicalDecimal(value, precision, scale)
	case "float", "double", "year":
		value = convertNumber(c, value)
		return value, value != nil
	case "date":
		return value, dialect.HasLayout(value, time.DateOnly)
	case "time":
		return value, dialect.HasLayout(value, time.TimeOnly)
	case "datetime", "timestamp":
		return value, dialect.HasLayout(value, time.DateTime)
	case "uuid":
		return dialect.CanonicalUUID(value)
	case "inet4", "inet6":
		return nil, false
	case "enum", "set":
		if labels := convertMembers(c, value); labels != nil {
			return labels, true
		}
		// No member matches. A number may still select members by position, which
		// only the server can resolve.
		return value, !numberPattern.MatchString(dialect.Text(value))
	case "bit":
		if text, ok := value.(string); ok {
			value = []byte(text)
		}
		value = convertBits(c, value)
		return value, value != nil
	case "binary":
		length, _ := typeSizes(c)
		return value, len(dialect.Text(value)) == length
	case "char", "varchar":
		length, _ := typeSizes(c)
		text := dialect.Text(value)
		return value, utf8.RuneCountInString(text) <= length && c.NarrowCharset(text) == ""
	}
	return value, true
}

// ConvertKey returns an SQL expression that makes the server convert a key value to
// the form that column c stores. It wraps arguments in CONCAT, so that the server
// does not derive their types from the expression around them.
func (d *Dialect) ConvertKey(c schema.Column, given any, _ int) dialect.Statement {
	args := []any{dialect.Plain(given)}
	var expression string
	switch base := baseType(c); base {
	case "tinyint", "smallint", "mediumint", "int", "bigint":
		expression = "CAST(CONCAT(?) AS DECIMAL(65))"
	case "year": // MariaDB cannot cast to YEAR
		expression = "YEAR(MAKEDATE(CONCAT(?), 1))"
	case "uuid", "inet4", "inet6":
		expression = "CAST(? AS " + base + ")"
	case "binary":
		expression = "CAST(CONCAT(?) AS " + c.DatabaseType + ")"
	case "char", "varchar": // INSERT IGNORE truncates a text that is too long
		length, _ := typeSizes(c)
		text := "?"
		if charset := c.NarrowCharset(dialect.Text(args[0])); charset != "" {
			text = "CONVERT(CONCAT(?) USING " + charset + ")"
		}
		expression = "LEFT(CONVERT(" + text + " USING utf8mb4), " + dialect.Text(length) + ")"
	case "enum", "set": // the value is the number of a member, or a bit mask
		for _, member := range membersOf(c) {
			args = append(args, strings.ReplaceAll(member, "''", "'"))
		}
		function := "ELT"
		if base == "set" {
			function = "MAKE_SET"
		}
		expression = function + "(?" + strings.Repeat(", ?", len(args)-1) + ")"
	default:
		expression = strings.Replace(image.SelectArgument(d.ID(), c), "?", "CONCAT(?)", 1)
	}
	return dialect.Statement{SQL: expression, Args: args}
}
