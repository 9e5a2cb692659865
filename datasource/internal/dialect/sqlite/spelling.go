package sqlite

import (
	"math"
	"regexp"

	"github.com/qiao-tx/qiao/datasource/image"
	"github.com/qiao-tx/qiao/datasource/internal/dialect"
	"github.com/qiao-tx/qiao/datasource/schema"
)

// CanonicalKey returns the given key value, and reports whether SQLite would store it as it is. That is so if the
// column's type affinity does not change the value's storage class. For example, an INTEGER column keeps 42, but
// converts the text "42".
func (*Dialect) CanonicalKey(c schema.Column, given any) (any, bool) {
	value := dialect.Plain(given)
	affinity := affinityOf(c)
	switch v := value.(type) {
	case []byte:
		return value, true
	case int64:
		return value, affinity == "NUMERIC" || affinity == ""
	case float64:
		return value, affinity == "REAL" || affinity == ""
	case string:
		return value, affinity == "TEXT" || affinity == "" || !maybeNumber.MatchString(v)
	}
	return nil, false
}

// maybeNumber matches every text that a numeric affinity converts to a number, and a few more. Dates and UUIDs do not
// match.
var maybeNumber = regexp.MustCompile(`^[[:space:]]*[+-]?[\d.]+([eE][+-]?\d+)?[[:space:]]*$`)

// ConvertKey returns an expression that converts a key value as the column's type affinity would. A plain CAST is not
// enough, because a numeric affinity converts a value only if the result equals the original.
func (d *Dialect) ConvertKey(c schema.Column, given any, _ int) dialect.Statement {
	if large, ok := given.(uint64); ok && large > math.MaxInt64 {
		given = float64(large) // SQLite reads an integer literal above MaxInt64 as a REAL.
	}
	var stored string
	switch affinityOf(c) {
	case "TEXT":
		stored = "CAST(v AS TEXT)"
	case "REAL":
		stored = "CASE WHEN CAST(v AS NUMERIC) = v THEN CAST(v AS REAL) ELSE v END"
	case "NUMERIC":
		stored = "CASE WHEN CAST(v AS INTEGER) = v THEN CAST(v AS INTEGER) WHEN CAST(v AS NUMERIC) = v THEN CAST(v AS NUMERIC) ELSE v END"
	default:
		stored = "v"
	}
	list := d.SelectList("", []schema.Column{{Name: "k"}})
	return dialect.Statement{SQL: "(SELECT " + list + " FROM (SELECT " + stored + " AS k FROM (SELECT ? AS v)))", Args: []any{given}}
}

// affinityOf returns the column's type affinity: "TEXT", "REAL", "NUMERIC", or "" for none. It reports INTEGER as
// NUMERIC, because both store values in the same way.
func affinityOf(c schema.Column) string {
	switch {
	case image.IsBinary(c), c.DatabaseType == "any":
		return ""
	case c.JDBCType == schema.JDBCVarChar:
		return "TEXT"
	case c.JDBCType == schema.JDBCDouble:
		return "REAL"
	}
	return "NUMERIC"
}
