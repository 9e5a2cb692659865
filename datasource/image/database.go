package image

import (
	"github.com/qiao-tx/qiao/datasource/schema"
)

// database is what images need to know about one SQL dialect.
type database interface {
	// quote is the character around identifiers.
	quote() byte
	// utf8Literal is "" if an argument means the same text.
	utf8Literal(text imagedText) string
	// typed converts a value other than NULL that a driver returned for the column's projection.
	typed(c schema.Column, v any) (any, error)
	// stored converts a value other than NULL that a program writes into the column.
	stored(c schema.Column, v any) (any, error)
	// projection returns the pieces of the expression that reads a column exactly. Its name goes between them.
	projection(c schema.Column) []string
	selectArgument(c schema.Column) string
	// arg and placeholder write an image value; keyArg and keyPlaceholder compare the column with one.
	arg(c schema.Column, v any) any
	placeholder(c schema.Column, n int) string
	keyArg(c schema.Column, v any) any
	keyPlaceholder(c schema.Column, n int) string
	asStored(c schema.Column, v any, n int) (placeholder string, arg any)
	// whereExactly returns the condition that a column holds exactly v, which is not NULL, and its arguments.
	whereExactly(c schema.Column, v any, first int) (string, []any)
	// whereMany returns a condition for several keys that is faster than a disjunction, or "".
	whereMany(qualifier string, t *schema.Table, keys [][]any, first int) (string, []any)
}

var databases = [...]database{
	schema.MySQL: mysqlDatabase{}, schema.PostgreSQL: postgresDatabase{}, schema.SQLite: sqliteDatabase{},
}
