package image

import (
	"slices"
	"strconv"
	"strings"

	"github.com/qiao-tx/qiao/datasource/schema"
)

// RowSet is a FROM item of PostgreSQL that holds any number of rows in one
// argument for each column, the first of which is the statement's argument
// number first. value gives the value of a row's column, which Member casts to
// the column's type.
func RowSet(columns []schema.Column, rows, first int, value func(row, column int) any) (from string, args []any) {
	arrays, names := make([]string, len(columns)), make([]string, len(columns))
	for i, c := range columns {
		var b strings.Builder
		for row := range rows {
			b.WriteByte("{,"[min(row, 1)])
			writeElement(&b, postgresDatabase{}.arg(c, value(row, i)))
		}
		b.WriteByte('}')
		args = append(args, b.String())
		arrays[i] = "CAST(CAST(" + schema.PostgreSQL.Placeholder(first+i) + " AS text) AS text[])"
		names[i] = memberName(i)
	}
	return "unnest(" + strings.Join(arrays, ", ") + ") AS " + rowSetName + " (" + strings.Join(names, ", ") + ")", args
}

// rowSetName is the name of a RowSet in its statement.
const rowSetName = `"qiao:rows"`

func memberName(i int) string { return `"qiao:` + strconv.Itoa(i) + `"` }

// Member is the i-th column of a RowSet, whose values go into column c.
func Member(c schema.Column, i int) string {
	return "CAST(" + rowSetName + "." + memberName(i) + " AS " + c.Cast + ")"
}

// elementSafe escapes what ends an array's element.
var elementSafe = strings.NewReplacer(`\`, `\\`, `"`, `\"`)

func writeElement(b *strings.Builder, v any) {
	text, ok := v.(string)
	if !ok {
		b.WriteString("NULL")
		return
	}
	b.WriteByte('"')
	_, _ = elementSafe.WriteString(b, text) // a strings.Builder takes everything
	b.WriteByte('"')
}

func (postgresDatabase) whereMany(_ string, t *schema.Table, keys [][]any, first int) (string, []any) {
	columns, names, members := make([]schema.Column, len(t.PrimaryKey)), make([]string, len(t.PrimaryKey)), make([]string, len(t.PrimaryKey))
	for i, name := range t.PrimaryKey {
		columns[i], _ = t.Column(name)
		names[i], members[i] = schema.PostgreSQL.Quote(name), Member(columns[i], i)
	}
	from, args := RowSet(columns, len(keys), first, func(row, column int) any { return keys[row][column] })
	if slices.ContainsFunc(columns, func(c schema.Column) bool { return c.OperatorSchema != "" }) { // IN cannot name it
		for i, c := range columns {
			names[i] += c.Equals() + members[i]
		}
		return "EXISTS (SELECT FROM " + from + " WHERE " + strings.Join(names, " AND ") + ")", args
	}
	return "(" + strings.Join(names, ", ") + ") IN (SELECT " + strings.Join(members, ", ") + " FROM " + from + ")", args
}
