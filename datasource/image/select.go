package image

import (
	"errors"
	"fmt"
	"strings"
	"unicode/utf8"

	"github.com/qiao-tx/qiao/datasource/schema"
)

// bareName is the projection of a column that is read as it is. A projection is the
// SQL expression that reads a column into an image, AT's saved copy of rows. It is
// given in pieces, and the column's name goes between them.
var bareName = []string{"", ""}

// SelectList returns a select list that reads the columns exactly, whatever the settings of the driver and the session.
// Column names are prefixed with qualifier, unless it is "".
func SelectList(d schema.Dialect, qualifier string, columns []schema.Column) string {
	return string(appendSelectList(make([]byte, 0, 2048), d, qualifier, columns, ""))
}

// AppendUnnamed appends "columns FROM table" for a query that reads an image of t. Every result column is named x, so
// that neither the server nor the driver copies its long expression as a name. The query must therefore have no ORDER
// BY, and the caller must not need the column names.
func AppendUnnamed(query []byte, d schema.Dialect, t *schema.Table) []byte {
	// Not "_": for a name that starts with an underscore, MariaDB would search all its character sets.
	query = appendSelectList(query, d, "", SharedColumns(t), " AS x")
	query = append(query, " FROM "...)
	if t.Schema != "" {
		query = appendQuoted(query, d, t.Schema)
		query = append(query, '.')
	}
	return appendQuoted(query, d, t.Name)
}

// appendSelectList appends the projection of each column, followed by suffix.
func appendSelectList(list []byte, d schema.Dialect, qualifier string, columns []schema.Column, suffix string) []byte {
	if qualifier != "" {
		qualifier = d.Quote(qualifier) + "."
	}
	for i, c := range columns {
		if i > 0 {
			list = append(list, ", "...)
		}
		for j, piece := range projectionOf(d, c) {
			if j > 0 {
				list = append(list, qualifier...)
				list = appendQuoted(list, d, c.Name)
			}
			list = append(list, piece...)
		}
		if qualifier != "" { // a second column of the same name would make ORDER BY ambiguous
			list = append(list, " AS "...)
			list = appendQuoted(list, d, "qiao:"+c.Name)
		}
		list = append(list, suffix...)
	}
	return list
}

// appendQuoted appends d.Quote(name) without allocating it.
func appendQuoted(b []byte, d schema.Dialect, name string) []byte {
	quote := databases[d].quote()
	b = append(b, quote)
	for _, c := range []byte(name) {
		b = append(b, c)
		if c == quote {
			b = append(b, c)
		}
	}
	return append(b, quote)
}

// SelectArgument returns an expression with one placeholder. It yields the argument as column c would store it, in a
// form that Typed accepts.
func SelectArgument(d schema.Dialect, c schema.Column) string {
	return databases[d].selectArgument(c)
}

// SelectComputed returns SQL that yields the value of an expression in a form that Stored accepts for column c.
func SelectComputed(d schema.Dialect, c schema.Column, expression string) string {
	return databases[d].selectComputed(c, "("+expression+")")
}

// ErrValue means that a value does not fit the type that the table's schema gives for its column.
var ErrValue = errors.New("the value does not fit the column's type")

// FromRow builds an image row from the values that a driver returned for a SelectList.
func FromRow(d schema.Dialect, t *schema.Table, columns []schema.Column, values []any) (Row, error) {
	row := make(Row, len(columns))
	for i, c := range columns {
		v, err := Typed(d, c, values[i])
		if err != nil {
			return nil, fmt.Errorf("%w: %w", ErrValue, err)
		}
		row[i] = Field{Name: c.Name, Type: c.JDBCType, Key: t.IsKey(c.Name), Value: v}
	}
	return row, nil
}

// utf8Text marks a string that comes from an image, and so is UTF-8. A string from the program is in the character
// set of its connection instead.
type utf8Text string

// KeyValue returns the field's value for use in WhereKeys. It marks non-ASCII text, so that the condition finds the row
// whatever the connection's character set is.
func (f Field) KeyValue() any {
	text, ok := f.Value.(string)
	hasMultibyte := ok && utf8.RuneCountInString(text) < len(text)
	if hasMultibyte {
		return utf8Text(text)
	}
	return f.Value
}

// WhereKeys returns a condition that matches exactly the rows with the given keys, and its arguments. Each key lists
// the values of the table's primary key, in key order. first is the number of the condition's first placeholder,
// counted from 1.
func WhereKeys(d schema.Dialect, t *schema.Table, keys [][]any, first int) (string, []any) {
	return WhereKeysOf(d, "", t, keys, first)
}

// WhereKeysOf is like WhereKeys, but prefixes the column names with qualifier.
func WhereKeysOf(d schema.Dialect, qualifier string, t *schema.Table, keys [][]any, first int) (string, []any) {
	if qualifier != "" {
		qualifier = d.Quote(qualifier) + "."
	}
	db := databases[d]
	if len(keys) > 1 {
		if where, args := db.whereMany(qualifier, t, keys, first); where != "" {
			return where, args
		}
	}
	var b strings.Builder
	b.Grow(32 * len(keys) * len(t.PrimaryKey))
	args := make([]any, 0, len(keys)*len(t.PrimaryKey))
	for i, key := range keys {
		if i > 0 {
			b.WriteString(" OR ")
		}
		b.WriteByte('(')
		for j, name := range t.PrimaryKey {
			if j > 0 {
				b.WriteString(" AND ")
			}
			c, _ := t.Column(name)
			b.WriteString(qualifier + d.Quote(name) + c.Equals())
			if text, ok := key[j].(utf8Text); ok && db.utf8Literal(text) != "" {
				b.WriteString(db.utf8Literal(text))
				continue
			}
			args = append(args, db.keyArg(c, key[j]))
			b.WriteString(db.keyPlaceholder(c, first+len(args)-1))
		}
		b.WriteByte(')')
	}
	return b.String(), args
}

// WhereListed is like WhereKeys, but stays fast for thousands of keys. Use it only in a query that takes no locks,
// because the server may scan the table to evaluate it.
func WhereListed(d schema.Dialect, t *schema.Table, keys [][]any) (string, []any) {
	if db, ok := databases[d].(keyLister); ok {
		return db.whereListed(t, keys)
	}
	return WhereKeys(d, t, keys, 1)
}

// keyLister is implemented by a database that needs a different condition for long lists of keys, because it evaluates
// the condition of WhereKeys too slowly.
type keyLister interface {
	whereListed(t *schema.Table, keys [][]any) (string, []any)
}

// WhereRow returns a condition that matches the rows with exactly the values of row, even where a collation treats
// other values as equal. first is the number of the first placeholder. The table must have all of the row's columns.
func WhereRow(d schema.Dialect, t *schema.Table, row Row, first int) (where string, args []any) {
	conditions := make([]string, len(row))
	for i, f := range row {
		c, _ := t.Column(f.Name)
		if f.Value == nil {
			conditions[i] = d.Quote(c.Name) + " IS NULL"
			continue
		}
		condition, more := databases[d].whereExactly(c, f.Value, first+len(args))
		conditions[i] = condition
		args = append(args, more...)
	}
	return strings.Join(conditions, " AND "), args
}

// whereInIntegers returns an IN list if the keys consist of one integer column, and "" otherwise.
func whereInIntegers(d schema.Dialect, qualifier string, t *schema.Table, keys [][]any) (string, []any) {
	if len(t.PrimaryKey) != 1 {
		return "", nil
	}
	c, _ := t.Column(t.PrimaryKey[0])
	args := make([]any, len(keys))
	for i, key := range keys {
		args[i] = databases[d].keyArg(c, key[0])
		if _, integer := args[i].(int64); !integer {
			return "", nil
		}
	}
	return qualifier + d.Quote(t.PrimaryKey[0]) + " IN (?" + strings.Repeat(", ?", len(args)-1) + ")", args
}

// AsStored returns the placeholder SQL and the argument for comparing a column with a value that a program writes into
// it. They allow for the column rounding the value. n is the placeholder's number, counted from 1.
func AsStored(d schema.Dialect, c schema.Column, value any, n int) (place string, arg any) {
	return databases[d].asStored(c, value, n)
}

// Placeholder returns the SQL for an argument that writes an image value into the column. n is the placeholder's
// number, counted from 1. Arg returns the matching argument.
func Placeholder(d schema.Dialect, c schema.Column, n int) string {
	return databases[d].placeholder(c, n)
}
