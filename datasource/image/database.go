package image

import (
	"github.com/qiao-tx/qiao/datasource/schema"
)

// An image is a copy of table rows that AT keeps for a rollback. An image value is a
// column's value in a Go type that preserves it exactly. In the methods below, n and
// first are placeholder numbers, counted from 1.

// database holds the SQL and the value conversions that differ between dialects. The package's exported functions look
// up the implementation in databases.
type database interface {
	// quote returns the character that encloses identifiers.
	quote() byte
	// utf8Literal returns a literal for text that does not depend on the connection's character set. It returns "" if
	// an ordinary argument is just as good.
	utf8Literal(text utf8Text) string
	// typed converts a non-NULL value, which a driver returned for the column's projection, to an image value.
	typed(c schema.Column, v any) (any, error)
	// stored converts a non-NULL value, which a program writes into the column, to an image value.
	stored(c schema.Column, v any) (any, error)
	// projection returns the SQL expression that reads a column exactly, in pieces. The caller puts the column's name
	// between the pieces: {"CAST(", " AS CHAR)"} becomes CAST(name AS CHAR).
	projection(c schema.Column) []string
	// selectArgument returns an expression with one placeholder, which yields the
	// argument as the column would store it.
	selectArgument(c schema.Column) string
	// selectComputed returns SQL that yields the value of an expression in a form that stored accepts for the column.
	selectComputed(c schema.Column, expression string) string
	// arg and placeholder return the argument and the SQL for writing an image value into the column. keyArg and
	// keyPlaceholder do the same for comparing the column with an image value.
	arg(c schema.Column, v any) any
	placeholder(c schema.Column, n int) string
	keyArg(c schema.Column, v any) any
	keyPlaceholder(c schema.Column, n int) string
	// asStored returns the SQL and the argument for comparing the column with a
	// value that a program writes into it, allowing for the column's rounding.
	asStored(c schema.Column, v any, n int) (placeholder string, arg any)
	// whereExactly returns a condition that the column holds exactly v, and the condition's arguments. v must not be
	// NULL.
	whereExactly(c schema.Column, v any, first int) (string, []any)
	// whereMany returns a condition for several keys that is faster than a disjunction, or "".
	whereMany(qualifier string, t *schema.Table, keys [][]any, first int) (string, []any)
}

var databases = [...]database{
	schema.MySQL: mysqlDatabase{}, schema.PostgreSQL: postgresDatabase{}, schema.SQLite: sqliteDatabase{},
}
