package sqlite

import (
	"fmt"
	"strings"

	"github.com/qiao-tx/qiao/datasource/image"
	"github.com/qiao-tx/qiao/datasource/internal/dialect"
	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
)

func (*Dialect) Parse(query string, _ sqlparse.Mode) (*sqlparse.Statement, error) {
	return sqlparse.Parse(schema.SQLite, query)
}

// LastStatementFunction returns an alternative to suggest for an SQL function that
// reports on earlier statements, or "" if the function may be used. If
// afterUndoRecord is true, the last statement may be AT's INSERT into undo_log.
func (*Dialect) LastStatementFunction(name string, afterUndoRecord bool) string {
	if afterUndoRecord && (name == "changes" || name == "total_changes") {
		return "RowsAffected of its result"
	}
	return ""
}

// Begin returns BEGIN IMMEDIATE, which takes the write lock at once. A transaction that starts with a read cannot wait
// for the write lock later.
func (*Dialect) Begin() string { return "BEGIN IMMEDIATE" }

func (*Dialect) BeginSnapshot() []string {
	return []string{"BEGIN", "SELECT 1 FROM main.undo_log LIMIT 1"}
}

func (*Dialect) CheckSchema(_, _ string) error         { return nil }
func (*Dialect) ForUpdate(dialect.Lock, string) string { return "" }
func (*Dialect) NoLimit() string                       { return "" }
func (d *Dialect) AnyOf(queries []string) string       { return d.UnionAll(queries) }

func (*Dialect) UnionAll(queries []string) string {
	return "SELECT * FROM (" + strings.Join(queries, ") UNION ALL SELECT * FROM (") + ")"
}

// WhereRefers returns a condition that matches the rows whose foreign key has one of the values. It compares with the
// collation of the parent table's column, as the foreign key itself does.
func (d *Dialect) WhereRefers(parent *schema.Table, key schema.Reference, values [][]any, _ int) (string, []any) {
	columns := dialect.Referrer(parent, key).Columns
	comparisons := make([]string, len(columns))
	for i, c := range columns {
		comparisons[i] = d.Quote(c.Name) + " = ? COLLATE " + uniqueCollation(parent, key.To[i])
	}
	var args []any
	for _, row := range values {
		for i, v := range row {
			args = append(args, image.Arg(schema.SQLite, columns[i], v))
		}
	}
	rowCondition := "(" + strings.Join(comparisons, " AND ") + ")"
	return rowCondition + strings.Repeat(" OR "+rowCondition, len(values)-1), args
}

// uniqueCollation returns the collation that the table's unique indexes have for a column. The default is BINARY.
func uniqueCollation(table *schema.Table, column string) string {
	collation := "BINARY"
	for _, index := range table.Unique {
		for _, c := range index.Columns {
			if strings.EqualFold(c.Name, column) && c.Collation != "" {
				collation = c.Collation
			}
		}
	}
	return collation
}

// SelectList returns the select list that reads the columns for an image. If the driver converts texts that look like
// times, the list prefixes each text with "t" to prevent that. FromRow removes the prefix.
func (d *Dialect) SelectList(qualifier string, columns []schema.Column) string {
	if !d.driverParsesTimes {
		return d.Codec.SelectList(qualifier, columns)
	}
	list := make([]string, len(columns))
	for i, c := range columns {
		list[i] = fmt.Sprintf("CASE typeof(%s) WHEN 'text' THEN 't' || %[1]s ELSE +%[1]s END", d.QuoteTable(qualifier, c.Name))
	}
	return strings.Join(list, ", ")
}

// FromRow converts a result row of SelectList to an image row, and removes the prefix that SelectList may have added to
// texts.
func (d *Dialect) FromRow(table *schema.Table, columns []schema.Column, values []any) (image.Row, error) {
	row, err := d.Codec.FromRow(table, columns, values)
	for i, f := range row {
		if text, ok := f.Value.(string); ok && d.driverParsesTimes {
			row[i].Value = strings.TrimPrefix(text, "t")
		}
	}
	return row, err
}
