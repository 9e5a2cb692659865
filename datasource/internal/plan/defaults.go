package plan

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/qiao-tx/qiao/datasource/sqlparse"
)

// MaxPlaceholders is the maximum number of placeholders in one statement.
const MaxPlaceholders = 65535

// planInsert is the entry point for planning an INSERT. Refinements of the plan call chooseInsertStrategy directly.
//
// AT must be able to find the new rows. That is a problem if the table has no primary key, or if the key comes from a
// computed default such as UUID(). planInsert then rewrites the statement, either to return its rows, or to spell out
// all values by which the rows are found.
func (p Plan) planInsert() (Plan, error) {
	t := p.Targets[0]
	caps := p.Dialect.Capabilities()
	st := t.Statement
	defaults := usedDefaults(t)
	if !t.keyless() && len(defaults) == 0 {
		return p.chooseInsertStrategy() // The statement needs no rewriting.
	}
	// Nor is it rewritten if it already has a RETURNING clause to which AT can add
	// columns (Head is set), goes through a view, or has an auto-increment key.
	if st.Head != "" || t.View != nil || omittedAutoIncrementIndex(t) >= 0 {
		return p.chooseInsertStrategy()
	}

	isPlainInsert := st.Conflict == 0
	switch {
	case caps.InsertReturns && (t.keyless() || isPlainInsert):
		st = st.WithReturning()
	case st.Selected != nil && isPlainInsert: // INSERT … SELECT: run the query first, and insert its rows as VALUES
		p.Strategy = SelectValues
		return p, nil
	case st.Selected == nil:
		// Drop the defaults that are unknown or refer to other columns, because they cannot be evaluated alone. If
		// their values turn out to be needed, the statement is refused later.
		maps.DeleteFunc(defaults, func(_, sql string) bool { return sql == "" || strings.Contains(sql, "`") })
		if len(defaults) == 0 {
			break
		}
		if rewritten, err := st.WithDefaults(p.Dialect.Parse, t.InsertColumns(), defaults); err == nil {
			st = rewritten
		}
	}
	p.Statement = st
	p.Targets = []Target{{Table: t.Table, Statement: st}}
	return p.chooseInsertStrategy()
}

// usedDefaults returns the computed defaults in Table.Defaults that at least one row of the INSERT uses, by column
// name.
func usedDefaults(t Target) map[string]string {
	used := maps.Clone(t.Table.Defaults)
	maps.DeleteFunc(used, func(name, _ string) bool {
		c, _ := t.Table.Column(name)
		if c.Default != nil {
			return true // The default is a constant.
		}
		columns := t.InsertColumns()
		takesDefault := func(row []sqlparse.Value) bool { return valueOf(columns, row, name).Kind == sqlparse.ValueDefault }
		everyRowGivesValue := containsFold(columns, name) && !slices.ContainsFunc(t.Statement.Rows, takesDefault)
		return everyRowGivesValue
	})
	return used
}

// WithValues refines a SelectValues plan. It replaces the INSERT … SELECT by an INSERT … VALUES of rows, which must not
// be empty. It returns the new plan, and the SQL text to run with that plan's Args.
func (p Plan) WithValues(rows [][]any) (_ Plan, text string, err error) {
	t := p.Targets[0]
	p.Args = slices.Concat(rows...)
	if len(p.Args) > MaxPlaceholders {
		return p, "", sqlparse.Refuse(
			fmt.Sprintf("an INSERT … SELECT of more than %d values into table %s that gives no primary key", MaxPlaceholders, t.Table.Name),
			"insert fewer rows with each statement")
	}
	var names []string
	for _, name := range t.InsertColumns() {
		names = append(names, p.Dialect.Quote(name))
	}
	row := "(?" + strings.Repeat(", ?", len(rows[0])-1) + ")"
	text = "INSERT INTO " + p.Dialect.QuoteTable(t.Statement.Schema, t.Statement.Table) + " (" + strings.Join(names, ", ") + ")" +
		" VALUES " + row + strings.Repeat(", "+row, len(rows)-1)
	in := p.Input
	in.Statement, err = p.Dialect.Parse(text, 0)
	if err != nil {
		return p, text, err
	}
	p, err = New(in)
	return p, text, err
}
