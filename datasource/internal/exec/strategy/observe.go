package strategy

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/qiao-tx/qiao/datasource/image"
	"github.com/qiao-tx/qiao/datasource/internal/counter"
	"github.com/qiao-tx/qiao/datasource/internal/exec/session"
	"github.com/qiao-tx/qiao/datasource/internal/plan"
	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
)

// This file runs plain queries under the safeguard CommittedReads,
// which promises that queries return only committed values. The queries take no
// locks. Instead, Observe reports which rows and values a query has read, and
// package answer checks them with the coordinator. The coordinator also remembers
// those values, to detect lost updates.
//
// A Selection is one SELECT of the query, and a target is one table of a SELECT. The
// Inline selection is the one whose rows the query returns. Counts means that a
// SELECT only counts its rows.

// A SELECT is not checked if it reads more rows than these limits. MaxListedRows applies to rows that the query
// returns. maxMatchedRows applies to rows that only feed an aggregate or a subquery.
const (
	MaxListedRows  = 500
	maxMatchedRows = 100
)

// ErrManyRows means that a query reads too many rows to be checked.
var ErrManyRows = sqlparse.Refuse(
	fmt.Sprintf("a query that returns more than %d rows, or has more than %d in an aggregate or subquery", MaxListedRows, maxMatchedRows), "read them in pages")

// Observation holds the result of one run of a query, and the table rows that the query read to produce it.
type Observation struct {
	Result session.Result
	Tables []TableRows
	// Partial is true if Tables omits a SELECT because it read too many rows.
	Partial bool
	// avoidsLarge is true if large values that the query does not return stay in the database; see hiddenColumns.
	avoidsLarge bool
}

// TableRows holds the rows that one SELECT has read from one table.
type TableRows struct {
	Selection *Selection
	plan.Target
	// Columns lists the primary key columns and the columns that the query may use. Each of the Rows has its fields in
	// this order.
	Columns []schema.Column
	Rows    []image.Row
	// KeysOnly is true if only the keys of the rows are meaningful. Either the values were read after the query and may
	// be newer, or the query only counts the rows.
	KeysOnly bool
}

// Observe runs the query, and reports the rows and values that it read. For rows that the query returns, it adds hidden
// copies of their columns, in exactly the form that images use. It reads the rows behind aggregates and subqueries with
// separate queries.
//
// If expectMany is true, the query first runs without the hidden columns. That avoids their cost for a result that is
// too long to be checked.
//
// If the observation has no Tables, a long Result may have a Tail. The caller must then pass it on, or close it.
func (s *Step) Observe(ctx context.Context, selections []*Selection, expectMany bool) (Observation, error) {
	o := Observation{avoidsLarge: s.tracksReads}
	var inline *Selection     // the SELECT whose rows the query returns
	var separate []*Selection // the SELECTs whose rows are read after the query
	for _, sel := range selections {
		switch {
		case sel.Inline:
			inline = sel
		case sel.Counts:
			separate = append(separate, sel)
		default:
			// Read these rows before the query runs, so that the coordinator never remembers a newer value than the
			// query used.
			withinLimit, err := o.addMatching(ctx, sel, false /* keysOnly */)
			if err != nil {
				return o, err
			}
			if withinLimit {
				separate = append(separate, sel)
			}
		}
	}
	if o.Partial && inline == nil && len(separate) == 0 {
		return o, ErrManyRows
	}

	if inline != nil && len(separate) == 0 && s.mayStream() {
		s.streamAfter = MaxListedRows + 1
		inline.streamAfter = s.streamAfter
	}
	if inline == nil || expectMany {
		out, err := s.run(ctx)
		o.Result = out.Result
		if err != nil {
			return o, err
		}
	}
	if inline != nil {
		if err := o.addReturned(ctx, inline); err != nil {
			return o, err
		}
	}
	s.Session.NoteFoundRows(len(o.Result.Extra))
	for _, sel := range separate { // Read the rows again, to catch any that started to match just before the query.
		if _, err := o.addMatching(ctx, sel, true /* keysOnly */); err != nil {
			return o, err
		}
	}
	return o, nil
}

// mayStream reports whether the application can read the query's rows from the connection.
func (s *Step) mayStream() bool {
	// In SQLite, an open result can block the writes that the application makes on other connections while it iterates.
	blocksWriters := !s.caps.RowLocks && s.State.Bare()
	return s.fetch == session.Stream && s.Request.Query && !blocksWriters && !s.Session.HasUsedSpare()
}

// WithoutRows returns a new Step for the same query, with an added condition that excludes the rows with the given
// primary keys. It supports only single-table queries on MySQL.
func (s *Step) WithoutRows(table *schema.Table, keys [][]any) (*Step, error) {
	condition, args := s.dialect.WhereKeys("", table, keys)
	mode := s.Session.QuoteMode()
	text, position, err := sqlparse.AddCondition(s.dialect.ID(), mode, s.Statement.Reads.PlainText, "NOT ("+condition+")")
	if err != nil {
		return nil, err
	}
	st := *s.Statement
	st.Reads, err = sqlparse.ReadsOf(s.dialect.ID(), mode, text, st.Kind)
	if err != nil {
		return nil, err
	}
	st.Reads.Summary = s.Statement.Reads.Summary
	args = slices.Concat(s.Args[:position], args, s.Args[position:])
	request := session.Request{SQL: text, Args: args, Query: s.Request.Query, Parsed: &st}
	return NewStep(s.Env, Call{Request: request, Args: args, Fetch: s.fetch, LocksReads: true, TracksReads: s.tracksReads}), nil
}

// IsLong reports whether the query has returned too many rows to be checked.
func (o *Observation) IsLong() bool { return len(o.Result.Extra) > MaxListedRows }

// addReturned runs the query with hidden columns, and adds the returned rows to the observation. It skips the run if an
// earlier run without these columns has already returned too many rows.
func (o *Observation) addReturned(ctx context.Context, sel *Selection) error {
	tables, names := o.hiddenColumns(sel, false /* keysOnly */)
	if !o.IsLong() {
		sel.Statement = sel.PlainKeys // the form of the SELECT that has no added locking clauses
		out, err := runReturningColumns(ctx, sel.Step, names)
		if err != nil {
			return cmp.Or(err, out.Close())
		}
		o.Result = out.Result
	}
	if o.IsLong() {
		o.Partial = true
		return nil
	}
	return o.decode(tables, o.Result.Extra)
}

// runReturningValues is like runReturningKeys for the inline selection of a locking query, but also selects the columns
// that the query uses. It sets sel.Rows, and s.Values unless the result is too long.
func (s *Step) runReturningValues(ctx context.Context, sel *Selection) (outcome, error) {
	tables, names := sel.ColumnsBy(sel.Request.Parsed.Reads.MayRead)
	out, err := runReturningColumns(ctx, sel.Step, names)
	if err != nil {
		return out, err
	}
	o := Observation{Result: out.Result}
	if err := o.decode(tables, out.Extra); err != nil {
		return out, err
	}
	sel.Rows = make([]image.Image, len(tables))
	for i, t := range o.Tables {
		sel.Rows[i], err = distinct(t.Table, image.Image{Table: t.Table.FullName(), Rows: t.Rows})
		if err != nil {
			return out, err
		}
	}
	s.Values = nil
	if !o.IsLong() {
		s.Values = o.Tables
	}
	return out, nil
}

// addMatching selects the rows that match the FROM and WHERE of an aggregate or subquery, and adds them to the
// observation. If there are more than maxMatchedRows, it adds nothing and returns false.
func (o *Observation) addMatching(ctx context.Context, sel *Selection, keysOnly bool) (withinLimit bool, _ error) {
	tables, names := o.hiddenColumns(sel, keysOnly)
	lists := make([]string, len(tables))
	for i, t := range tables {
		tables[i].KeysOnly = keysOnly
		lists[i] = sel.dialect.SelectList(t.Statement.Qualifier(), names[i])
	}
	text := sel.PlainKeys.Head + strings.Join(lists, ", ") + sel.PlainKeys.Tail
	query := sel.Build().Clause("", sqlparse.Expr{SQL: text, Params: sel.Params}).Text(fmt.Sprint(" LIMIT ", maxMatchedRows+1)).Statement
	values, err := sel.Session.Query(ctx, query.SQL, query.Args...)
	if err != nil {
		return false, err
	}
	if len(values) > maxMatchedRows {
		o.Partial = o.Partial || !sel.Counts
		return false, nil
	}
	return true, o.decode(tables, values)
}

// decode splits result rows by table, and appends them to o.Tables. Each result row has the columns of the first table,
// then the columns of the second, and so on.
func (o *Observation) decode(tables []TableRows, values [][]any) error {
	offset := 0
	for _, t := range tables {
		key := offset + slices.IndexFunc(t.Columns, func(c schema.Column) bool { return t.Table.IsKey(c.Name) })
		// An outer join yields a NULL key if the table has no matching row.
		present := slices.DeleteFunc(slices.Clone(values), func(row []any) bool { return row[key] == nil })
		rows, err := t.Selection.Reader.Decode(t.Table, t.Columns, present, offset)
		if err != nil {
			return err
		}
		t.Rows = rows.Rows
		o.Tables = append(o.Tables, t)
		offset += len(t.Columns)
	}
	return nil
}

// ColumnsBy returns a TableRows for each target, without rows. Its Columns are the primary key columns and the columns
// for which uses returns true. names has the same columns under the names that the query must use, which differ if it
// reads through a view.
func (sel *Selection) ColumnsBy(uses func(qualifier, column string) bool) (tables []TableRows, names [][]schema.Column) {
	for _, t := range sel.Targets {
		var columns, named []schema.Column
		for _, c := range image.SharedColumns(t.Table) {
			shown := c
			if t.View != nil {
				shown.Name = nameInView(sel.Relations[0].View, c.Name)
			}
			if shown.Name == "" { // the view does not expose the column
				continue
			}
			isUsed := func(name string) bool { return uses(t.Statement.Qualifier(), name) }
			if t.Table.IsKey(c.Name) || isUsed(shown.Name) || slices.ContainsFunc(t.Table.Dependents[c.Name], isUsed) {
				columns = append(columns, c)
				named = append(named, shown)
			}
		}
		tables = append(tables, TableRows{Selection: sel, Target: t, Columns: columns})
		names = append(names, named)
	}
	return tables, names
}

// Counter returns the name of a counter among t.Columns, or "".
func (t TableRows) Counter() string {
	for _, c := range t.Columns {
		if counter.IsCounter(t.Table, c.Name) {
			return c.Name
		}
	}
	return ""
}

// ComputedColumn returns the name of a view column that the query uses and that is an expression rather than a table
// column. It returns "" if there is none.
func (t TableRows) ComputedColumn() string {
	if t.View == nil {
		return ""
	}
	for _, c := range t.Selection.Relations[0].View.Columns {
		if c.Of == "" && t.Selection.Request.Parsed.Reads.MayRead(t.Statement.Qualifier(), c.Name) {
			return c.Name
		}
	}
	return ""
}

// nameInView returns the name under which a view exposes a column of its table, or "" if it does not expose the column.
func nameInView(view *sqlparse.View, column string) string {
	for _, c := range view.Columns {
		if strings.EqualFold(c.Of, column) {
			return c.Name
		}
	}
	return ""
}
