package image

import (
	"bytes"
	"fmt"

	"github.com/qiao-tx/qiao/datasource/schema"
)

// sqliteDatabase implements database for SQLite. It builds the SQL that reads
// columns into images (AT's saved copies of rows) and writes them back.
type sqliteDatabase struct{}

func (sqliteDatabase) utf8Literal(utf8Text) string { return "" }
func (sqliteDatabase) quote() byte                 { return '`' }

// typed keeps the value's storage class, because an SQLite column can hold values of any class.
func (sqliteDatabase) typed(_ schema.Column, v any) (any, error) {
	switch v := v.(type) {
	case int64, float64, string:
		return v, nil
	case []byte:
		return bytes.Clone(v), nil
	}
	return nil, fmt.Errorf("the driver returned a %T, which is no storage class of SQLite", v)
}

// sqliteProjection applies a unary plus, which hides the column's declared type. A driver might otherwise convert the
// value according to that type.
var sqliteProjection = []string{"+", ""}

func (sqliteDatabase) projection(schema.Column) []string                    { return sqliteProjection }
func (s sqliteDatabase) stored(c schema.Column, v any) (any, error)         { return s.typed(c, v) }
func (sqliteDatabase) selectArgument(schema.Column) string                  { return "?" }
func (sqliteDatabase) selectComputed(_ schema.Column, e string) string      { return "+" + e }
func (sqliteDatabase) arg(c schema.Column, v any) any                       { return driverValue(c, v) }
func (sqliteDatabase) placeholder(schema.Column, int) string                { return "?" }
func (sqliteDatabase) keyArg(c schema.Column, v any) any                    { return driverValue(c, v) }
func (sqliteDatabase) keyPlaceholder(schema.Column, int) string             { return "?" }
func (sqliteDatabase) asStored(_ schema.Column, v any, _ int) (string, any) { return "?", v }

func (sqliteDatabase) whereMany(qualifier string, t *schema.Table, keys [][]any, _ int) (string, []any) {
	return whereInIntegers(schema.SQLite, qualifier, t, keys)
}

// whereExactly compares in binary, and also with the column's own collation so that SQLite can use an index.
func (sqliteDatabase) whereExactly(c schema.Column, v any, _ int) (string, []any) {
	name := schema.SQLite.Quote(c.Name)
	arg := driverValue(c, v)
	where := name + " = ? AND " + name + " = ? COLLATE BINARY"
	if IsBinary(c) || c.DatabaseType == "any" { // only a column without an affinity can hold both 1 and 1.0
		return "(" + where + " AND typeof(" + name + ") = typeof(?))", []any{arg, arg, arg}
	}
	return "(" + where + ")", []any{arg, arg}
}
