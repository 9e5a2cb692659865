package image

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/qiao-tx/qiao/datasource/schema"
)

// Columns lists the columns that an image holds: all that can be written, and read
// exactly. Those that the database computes are among them where a unique index has them,
// until the image is recorded.
func Columns(t *schema.Table) []schema.Column {
	columns := make([]schema.Column, 0, len(t.Columns))
	for _, c := range t.Columns {
		if !c.Opaque && (!c.Generated || decidesUnique(t, c.Name)) || t.IsKey(c.Name) {
			columns = append(columns, c)
		}
	}
	return columns
}

// Written leaves out the columns that the database computes, but for those of the key.
func Written(t *schema.Table, img Image) Image {
	return img.without(func(f Field) bool {
		c, _ := t.Column(f.Name)
		return c.Generated && !f.Key
	})
}

// Kept leaves out the columns that the table has lost since the images of a statement were taken. all is the one with every column but
// those that Compared leaves out. If the table has a column that may be one of these under a new name, all stay in.
func Kept(t *schema.Table, all Image, images ...*Image) {
	lost := func(f Field) bool {
		_, known := t.Column(f.Name)
		return !known && !f.Key
	}
	if len(all.Rows) == 0 || slices.ContainsFunc(Columns(t), func(c schema.Column) bool {
		_, known := all.Rows[0].Field(c.Name)
		return !known && !c.Generated && slices.ContainsFunc(all.Rows[0], func(f Field) bool {
			return lost(f) && (f.Type == c.JDBCType || !otherForJava(c))
		})
	}) {
		return
	}
	for _, img := range images {
		*img = img.without(lost)
	}
}

// otherForJava tells a column that Java's driver reads in another form.
func otherForJava(c schema.Column) bool {
	_, sent := postgresSent[c.DatabaseType]
	return sent || c.DatabaseType == schema.Composed
}

// Compared leaves out of rows after a statement what Java's driver reads in another form, unless
// the statement changed it: before has only what was changed. Java would take these rows for dirty.
func Compared(t *schema.Table, before, after Image) Image {
	return after.without(func(f Field) bool {
		if c, _ := t.Column(f.Name); !otherForJava(c) || f.Key {
			return false
		}
		if len(before.Rows) == 0 {
			return true
		}
		_, changed := before.Rows[0].Field(f.Name)
		return !changed
	})
}

// Unstamped leaves out what triggers set to the time of each update. Undoing one update of a row
// gives it another time than the update before it had left.
func Unstamped(t *schema.Table, img Image) Image {
	return img.without(func(f Field) bool {
		c, _ := t.Column(f.Name)
		return c.Stamped
	})
}

// Untimed leaves out the time of the latest update as well where the column itself sets it. Who puts
// a row back by hand changes it, too.
func Untimed(t *schema.Table, img Image) Image {
	return img.without(func(f Field) bool {
		c, _ := t.Column(f.Name)
		return c.Stamped || c.OnUpdate && !f.Key
	})
}

// without leaves out columns. All rows have the same.
func (img Image) without(drop func(Field) bool) Image {
	if len(img.Rows) == 0 || !slices.ContainsFunc(img.Rows[0], drop) {
		return img
	}
	rest := Image{Table: img.Table, Rows: make([]Row, len(img.Rows))}
	for i, row := range img.Rows {
		rest.Rows[i] = slices.DeleteFunc(slices.Clone(row), drop)
	}
	return rest
}

// SelectList is the select list that reads the columns exactly, whatever the
// driver's settings: MySQL's dates as text, because a driver may turn them
// into a time of some zone, and characters as bytes; its FLOAT as a double, because the text protocol
// rounds it to six digits; SQLite's values behind a "+", because a driver may
// convert by the declared type of a plain column; PostgreSQL's as texts that no
// setting of the session changes. The names stand behind a qualifier unless that
// is "".
func SelectList(d schema.Dialect, qualifier string, columns []schema.Column) string {
	list := make([]string, len(columns))
	if qualifier != "" {
		qualifier = d.Quote(qualifier) + "."
	}
	for i, c := range columns {
		name := qualifier + d.Quote(c.Name)
		switch {
		case d == schema.PostgreSQL:
			name = postgresSelect(c, name)
		case d == schema.SQLite:
			name = "+" + name
		case baseType(c.DatabaseType) == "float":
			name += "+0e0"
		default:
			name = mysqlSelect(c, name)
		}
		if qualifier != "" {
			name += " AS " + d.Quote("qiao:"+c.Name) // a second column of the same name would make ORDER BY ambiguous
		}
		list[i] = name
	}
	return strings.Join(list, ", ")
}

// SelectArgument reads the value that the statement's one argument writes into the column.
func SelectArgument(d schema.Dialect, c schema.Column) string {
	switch d {
	case schema.PostgreSQL:
		return postgresSelect(c, "CAST($1 AS "+c.Cast+")")
	case schema.MySQL:
		return "CAST(" + keyPlaceholder(d, c, 1) + " AS CHAR)"
	case schema.SQLite:
	}
	return "?"
}

// mysqlSelect reads a column whatever the session's character set, time zone and
// sql_mode are.
func mysqlSelect(c schema.Column, name string) string {
	switch baseType(c.DatabaseType) {
	case "date", "time", "datetime":
		return "CAST(" + name + " AS CHAR)"
	case "timestamp":
		return "CONCAT(" + name + ", '" + momentSeparator + "', UNIX_TIMESTAMP(" + name + "))"
	case "char": // PAD_CHAR_TO_FULL_LENGTH adds blanks that are not stored
		name = "TRIM(TRAILING ' ' FROM " + name + ")"
	case "varchar", "tinytext", "text", "mediumtext", "longtext", "enum", "set", "json":
	default:
		return name
	}
	return "CAST(CONVERT(" + name + " USING utf8mb4) AS BINARY)" // bytes are not converted to the client's character set
}

// ErrValue means that a value does not fit the type that its column has by the table's schema.
var ErrValue = errors.New("the value does not fit the column's type")

// FromRow builds an image row from what a driver returned for SelectList.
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

// WhereKeys is a condition that holds for exactly the rows with the given
// keys, and its arguments, of which the first is the statement's argument
// number first, from 1. Each key lists the values of the table's primary key in
// key order.
func WhereKeys(d schema.Dialect, t *schema.Table, keys [][]any, first int) (string, []any) {
	return WhereKeysOf(d, "", t, keys, first)
}

// WhereKeysOf is WhereKeys where the table's columns stand behind a qualifier. PostgreSQL
// needs none.
func WhereKeysOf(d schema.Dialect, qualifier string, t *schema.Table, keys [][]any, first int) (string, []any) {
	if qualifier != "" {
		qualifier = d.Quote(qualifier) + "."
	}
	if d == schema.PostgreSQL && len(keys) > 1 {
		return whereInRowSet(t, keys, first)
	}
	if args := integers(d, t, keys); len(args) > 1 { // faster, for the database too
		return qualifier + d.Quote(t.PrimaryKey[0]) + " IN (?" + strings.Repeat(", ?", len(args)-1) + ")", args
	}
	var b strings.Builder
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
			args = append(args, keyArg(d, c, key[j]))
			b.WriteString(qualifier + d.Quote(name) + " = " + keyPlaceholder(d, c, first+len(args)-1))
		}
		b.WriteByte(')')
	}
	return b.String(), args
}

// integers are the arguments for keys of one column with integers, nil for others.
func integers(d schema.Dialect, t *schema.Table, keys [][]any) []any {
	if d == schema.PostgreSQL || len(t.PrimaryKey) != 1 {
		return nil
	}
	c, _ := t.Column(t.PrimaryKey[0])
	args := make([]any, len(keys))
	for i, key := range keys {
		n, integer := keyArg(d, c, key[0]).(int64)
		if !integer {
			return nil
		}
		args[i] = n
	}
	return args
}

// keyArg makes a number of a BIT key, which MySQL compares with one: it takes
// bytes for the text of a number.
func keyArg(d schema.Dialect, c schema.Column, v any) any {
	b, ok := v.([]byte)
	if !ok || d != schema.MySQL || baseType(c.DatabaseType) != "bit" || len(b) > 8 {
		return Arg(d, c, v)
	}
	var n uint64
	for _, digit := range b {
		n = n<<8 | uint64(digit)
	}
	return n
}

// mysqlCasts are the types by which MySQL compares a key as the column stores it. A plain text
// argument would be compared with a decimal as a double, which cannot tell all keys apart; and
// a column pads bytes, and cuts a moment or rounds it.
var mysqlCasts = map[string]string{
	"decimal": "DECIMAL", "numeric": "DECIMAL", "binary": "BINARY", "date": "DATE", "time": "TIME", "datetime": "DATETIME", "timestamp": "DATETIME",
}

// AsStored compares a column with a value that a program writes into it: place is that of the statement's argument number n,
// from 1, and arg the argument. The column may round what it is given.
func AsStored(d schema.Dialect, c schema.Column, value any, n int) (place string, arg any) {
	switch d {
	case schema.PostgreSQL:
		switch c.DatabaseType {
		case "numeric", "time", "timetz", "timestamp", "timestamptz":
			return "CAST(" + d.Placeholder(n) + " AS " + c.Cast + ")", value
		}
	case schema.MySQL:
		if _, moment := value.(time.Time); !moment {
			if stored, err := Stored(d, c, value); err == nil {
				value = keyArg(d, c, stored)
			}
		}
		return keyPlaceholder(d, c, n), value
	case schema.SQLite:
	}
	return d.Placeholder(n), value
}

// Stored is Typed for a value that a program writes into the column.
func Stored(d schema.Dialect, c schema.Column, value any) (any, error) {
	if d == schema.MySQL {
		switch baseType(c.DatabaseType) {
		case "enum", "set":
			if n, number := value.(int64); number {
				return n, nil // of one of its texts
			}
		case "char":
			text, err := asText(value)
			return strings.TrimRight(text, " "), err
		}
	}
	return Typed(d, c, value)
}

// keyPlaceholder is the place of a key that is compared with the column.
func keyPlaceholder(d schema.Dialect, c schema.Column, n int) string {
	base := baseType(c.DatabaseType)
	if cast := mysqlCasts[base]; d == schema.MySQL && cast != "" {
		precision := strings.TrimPrefix(c.DatabaseType, base)
		if i := strings.IndexByte(precision, ')'); i >= 0 {
			precision = precision[:i+1]
		}
		place := "?"
		if base == "time" { // else MySQL reads a prepared statement's "10:00:00" as the date 2010-00-00
			place = "CAST(? AS CHAR)"
		}
		return "CAST(" + place + " AS " + cast + precision + ")"
	}
	return Placeholder(d, c, n)
}

// Placeholder is the place of a value of the column, which is the statement's
// argument number n, from 1. PostgreSQL's values are texts, whatever the driver
// would make of the column's type.
func Placeholder(d schema.Dialect, c schema.Column, n int) string {
	if d == schema.PostgreSQL {
		return "CAST(CAST(" + d.Placeholder(n) + " AS text) AS " + c.Cast + ")"
	}
	return d.Placeholder(n)
}
