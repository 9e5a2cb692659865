package xa

import (
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
)

// changedMark is an extra column of changed rows that is never NULL. It shows which results of an outer join have one.
const changedMark = "qiao_changed"

// changedRows describes the rows of a write, as they were before it and as they are afterwards, for a session that
// cannot see the write.
type changedRows struct {
	table *schema.Table
	// versions holds the new values of each inserted row, or the values that an UPDATE assigns, by column.
	versions []map[string]any
	// unknown holds the columns whose new values are unknown.
	unknown map[string]bool
	// inserted is true if all rows are new.
	inserted bool
	// write is the UPDATE or DELETE whose WHERE selects the rows, and args holds the arguments of that WHERE.
	write *sqlparse.Statement
	args  []any
}

// changedRowsOf describes the rows of the write f, which was parsed as st. It returns false if they may be any rows.
func changedRowsOf(table *schema.Table, f footprint, st *sqlparse.Statement) (changedRows, bool) {
	rows := changedRows{table: table, unknown: map[string]bool{}}
	switch {
	case st == nil || st.Joined != nil || !strings.EqualFold(st.Table, table.Name):
		return rows, false
	case st.Kind == sqlparse.Insert:
		rows.addInserted(f, st)
		return rows, len(rows.versions) > 0
	case st.Wrapped != nil:
		return rows, false
	case st.Kind == sqlparse.Update:
		assigned := map[string]any{}
		for i, name := range st.Set {
			column, _ := table.Column(name)
			assigned[column.Name] = unknownValue
			if i < len(st.SetTo) {
				assigned[column.Name] = f.valueOf(st.SetTo[i])
			}
		}
		rows.addVersion(assigned)
	}
	rows.write, rows.args = st, f.argsAt(st.Where.Params)
	return rows, !slices.ContainsFunc(rows.args, isUnknown)
}

// addInserted adds the rows of an INSERT.
func (c *changedRows) addInserted(f footprint, st *sqlparse.Statement) {
	listed, conflict := st.Rows, st.Conflict
	if len(listed) == 0 && st.Listed != nil {
		listed, conflict = st.Listed.Rows, st.Listed.Conflict
	}
	c.inserted = conflict <= sqlparse.Skip
	names := st.Columns
	if names == nil {
		names = c.table.InsertColumns()
	}
	for i, values := range listed {
		row := map[string]any{}
		for _, column := range c.table.Columns {
			isColumn := func(name string) bool { return strings.EqualFold(name, column.Name) }
			v := any(unknownValue)
			if at := slices.IndexFunc(names, isColumn); at >= 0 && at < len(values) && !slices.ContainsFunc(st.Set, isColumn) {
				v = f.valueOf(values[at])
			}
			if returned := f.returned[column.Name]; len(returned) == len(listed) {
				v = returned[i]
			}
			if column.AutoIncrement && (v == nil || isUnknown(v)) {
				v = unknownValue
				if f.insertID != 0 && len(listed) == 1 {
					v = f.insertID
				}
			}
			row[column.Name] = v
		}
		c.addVersion(row)
	}
}

func (c *changedRows) addVersion(values map[string]any) {
	for column, v := range values {
		if isUnknown(v) {
			c.unknown[column] = true
			values[column] = nil
		}
	}
	c.versions = append(c.versions, values)
}

// query returns a query for the rows, with the table's columns and changedMark. Unknown values are NULL. Its first
// SELECT reads the table, which gives the columns their types.
func (c changedRows) query(q *queryBuilder) string {
	d := q.dialect
	selectWith := func(values map[string]any) string {
		list := "SELECT "
		for _, column := range c.table.Columns {
			if v, isNew := values[column.Name]; isNew {
				list += q.bindAll([]any{v}) + ", "
			} else {
				list += d.Quote(column.Name) + ", "
			}
		}
		return list + "1 AS " + changedMark
	}
	from := func() string {
		if c.write == nil {
			return " FROM " + c.table.Quoted(d) + " WHERE FALSE"
		}
		return " FROM " + c.table.Quoted(d) + " " + d.Quote(c.write.Qualifier()) + " WHERE " + q.embed(conditionOf(c.write), c.args)
	}
	selects := []string{selectWith(nil) + from()}
	for _, values := range c.versions {
		query := selectWith(values)
		if c.write != nil {
			query += from()
		}
		selects = append(selects, query)
	}
	return strings.Join(selects, " UNION ALL ")
}

// queryBuilder collects the arguments of a query whose text is built from left to right.
type queryBuilder struct {
	dialect schema.Dialect
	args    []any
}

// bindAll returns a list of placeholders for the values.
func (q *queryBuilder) bindAll(values []any) string {
	list := make([]string, len(values))
	for i, v := range values {
		list[i] = "NULL"
		if v != nil {
			q.args = append(q.args, v)
			list[i] = q.dialect.Placeholder(len(q.args))
		}
	}
	return strings.Join(list, ", ")
}

// numberedPlaceholder matches PostgreSQL's placeholders, and the string literals in which they do not count.
var numberedPlaceholder = regexp.MustCompile(`'[^']*'|\$\d+`)

// embed returns a fragment of another statement, whose placeholders are numbered from 1, as a part of the query.
func (q *queryBuilder) embed(fragment string, args []any) string {
	offset := len(q.args)
	q.args = append(q.args, args...)
	if q.dialect != schema.PostgreSQL {
		return fragment
	}
	return numberedPlaceholder.ReplaceAllStringFunc(fragment, func(match string) string {
		if match[0] != '$' {
			return match
		}
		n, _ := strconv.Atoi(match[1:])
		return q.dialect.Placeholder(offset + n)
	})
}
