package image

import (
	"slices"
	"strconv"
	"strings"

	"github.com/qiao-tx/qiao/datasource/schema"
)

// RowSet returns a PostgreSQL FROM item that yields the given number of rows, and its arguments. Each column is passed
// as one array argument, so the SQL is the same for any number of rows.
//
// first is the number of the first placeholder. The callback value supplies each cell. Use Member to refer to a column
// of the result.
func RowSet(columns []schema.Column, rows, first int, value func(row, column int) any) (from string, args []any) {
	arrays := make([]string, len(columns))
	names := make([]string, len(columns))
	for i, c := range columns {
		var b strings.Builder
		for row := range rows {
			if row == 0 {
				b.WriteByte('{')
			} else {
				b.WriteByte(',')
			}
			writeElement(&b, postgresDatabase{}.arg(c, value(row, i)))
		}
		b.WriteByte('}')
		args = append(args, b.String())
		arrays[i] = "CAST(CAST(" + schema.PostgreSQL.Placeholder(first+i) + " AS text) AS text[])"
		names[i] = memberName(i)
	}
	return "unnest(" + strings.Join(arrays, ", ") + ") AS " + rowSetName + " (" + strings.Join(names, ", ") + ")", args
}

// rowSetName is the alias of a RowSet within its statement.
const rowSetName = `"qiao:rows"`

func memberName(i int) string { return `"qiao:` + strconv.Itoa(i) + `"` }

// Member returns the expression for the i-th column of a RowSet, cast to the type of column c.
func Member(c schema.Column, i int) string {
	return "CAST(" + rowSetName + "." + memberName(i) + " AS " + c.Cast + ")"
}

// elementEscaper escapes backslashes and quotes within a quoted array element.
var elementEscaper = strings.NewReplacer(`\`, `\\`, `"`, `\"`)

// writeElement writes one element of an array literal. v is a string, or nil for NULL.
func writeElement(b *strings.Builder, v any) {
	text, ok := v.(string)
	if !ok {
		b.WriteString("NULL")
		return
	}
	b.WriteByte('"')
	_, _ = elementEscaper.WriteString(b, text) // writing to a strings.Builder cannot fail
	b.WriteByte('"')
}

func (postgresDatabase) whereMany(qualifier string, t *schema.Table, keys [][]any, first int) (string, []any) {
	columns := make([]schema.Column, len(t.PrimaryKey))
	names := make([]string, len(t.PrimaryKey))
	members := make([]string, len(t.PrimaryKey))
	for i, name := range t.PrimaryKey {
		columns[i], _ = t.Column(name)
		names[i] = qualifier + schema.PostgreSQL.Quote(name)
		members[i] = Member(columns[i], i)
	}
	from, args := RowSet(columns, len(keys), first, func(row, column int) any { return keys[row][column] })
	if slices.ContainsFunc(columns, func(c schema.Column) bool { return c.OperatorSchema != "" }) {
		// IN cannot use an equality operator from another schema.
		for i, c := range columns {
			names[i] += c.Equals() + members[i]
		}
		return "EXISTS (SELECT FROM " + from + " WHERE " + strings.Join(names, " AND ") + ")", args
	}
	return "(" + strings.Join(names, ", ") + ") IN (SELECT " + strings.Join(members, ", ") + " FROM " + from + ")", args
}
