package strategy

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/qiao-tx/qiao/datasource/image"
	"github.com/qiao-tx/qiao/datasource/internal/exec/read"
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

// The rows of a SELECT stay unlisted beyond these limits. maxListedRows applies to rows that the query returns, and
// maxMatchedRows to rows that only feed an aggregate or a subquery. With repeatable reads, maxWatchedRows replaces both.
const (
	maxListedRows  = 500
	maxMatchedRows = 100
	maxWatchedRows = 50_000
)

// MaxRows returns the number of rows that Observe lists for the SELECT.
func (sel *Selection) MaxRows() int {
	switch {
	case sel.Facts.Need == read.Repeatable:
		return maxWatchedRows
	case sel.Inline:
		return maxListedRows
	}
	return maxMatchedRows
}

// Observation holds the result of one run of a query, and the table rows that the query read to produce it.
type Observation struct {
	Result session.Result
	Tables []TableRows
	// Partial is true if Tables omits a SELECT because it read too many rows. Long is true if that is the inline one.
	Partial, Long bool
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
	// KeysOnly is true if only the keys of the rows are meaningful, because the values were read after the query.
	KeysOnly bool
}

// Observe runs the query, and reports the rows and values that it read. For rows that the query returns, it adds hidden
// copies of their columns, in exactly the form that images use. It reads the rows behind aggregates and subqueries with
// separate queries.
//
// If expectMany is true, the query first runs without the hidden columns. That avoids their cost for a result that is
// too long to be listed.
//
// If the observation has no Tables, a long Result may have a Tail. The caller must then pass it on, or close it.
func (s *Step) Observe(ctx context.Context, selections []*Selection, expectMany bool) (Observation, error) {
	takesLocks := s.Reading.Rows == read.LockAndCompare
	o := Observation{avoidsLarge: !takesLocks}
	var inline *Selection     // the SELECT whose rows the query returns
	var separate []*Selection // the SELECTs whose rows are read again after the query
	for _, sel := range selections {
		if sel.Inline {
			inline = sel
			continue
		}
		// A count of a range gives the application no value to save.
		if sel.Counts && s.Facts.Need != read.Repeatable && len(sel.Names(sel.Targets[0])) == 0 {
			if takesLocks {
				separate = append(separate, sel)
			}
			continue
		}
		// Read these rows before the query runs, so that the coordinator never remembers a newer value than the query used.
		withinLimit, err := o.addMatching(ctx, sel, false /* keysOnly */)
		if err != nil {
			return o, err
		}
		if withinLimit && takesLocks {
			separate = append(separate, sel)
		}
	}

	if len(o.Tables)+len(separate) == 0 {
		s.allowStreaming(inline)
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
	if err := s.Session.NoteFoundRows(ctx, o.Result, s.Statement.Reads.CalculatesFoundRows); err != nil {
		return o, err
	}
	for _, sel := range separate { // Read the rows again, to catch any that started to match just before the query.
		if _, err := o.addMatching(ctx, sel, true /* keysOnly */); err != nil {
			return o, err
		}
	}
	return o, nil
}

// allowStreaming lets the application read the rows of a long result from the connection, if it can. inline may be nil.
func (s *Step) allowStreaming(inline *Selection) {
	switch {
	case s.fetch != session.Stream || !s.Request.Query || s.Reading.Place == read.Spare || s.Statement.Reads.CalculatesFoundRows:
	case !s.caps.RowLocks && s.State.Bare():
		// In SQLite, an open result can block the writes that the application makes on other connections while it iterates.
		if !s.ListsRows() {
			s.streamAfter = maxReadRows
		}
	case inline == nil:
		s.streamAfter = maxListedRows + 1
	default:
		s.streamAfter = inline.MaxRows() + 1
		inline.streamAfter = s.streamAfter
	}
}

// addReturned runs the query with hidden columns, and adds the returned rows to the observation. It skips the run if an
// earlier run without these columns has already returned too many rows.
func (o *Observation) addReturned(ctx context.Context, sel *Selection) error {
	tables, names := o.hiddenColumns(sel, false /* keysOnly */)
	if len(o.Result.Extra) <= sel.MaxRows() {
		sel.skipsOrigin = sel.Session.IsRewriting()
		sel.Statement = sel.PlainKeys // the form of the SELECT that has no added locking clauses
		out, err := runReturningColumns(ctx, sel.Step, names)
		if err != nil {
			return cmp.Or(err, out.Close())
		}
		o.Result = out.Result
	}
	if len(o.Result.Extra) > sel.MaxRows() {
		o.Partial, o.Long = true, true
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
	if len(out.Extra) <= maxListedRows {
		s.Values = o.Tables
	}
	return out, nil
}

// addMatching selects the rows that match the FROM and WHERE of an aggregate or subquery, and adds them to the
// observation. If there are more than MaxRows, it adds nothing and returns false.
func (o *Observation) addMatching(ctx context.Context, sel *Selection, keysOnly bool) (withinLimit bool, _ error) {
	tables, names := o.hiddenColumns(sel, keysOnly)
	lists := make([]string, len(tables))
	for i, t := range tables {
		tables[i].KeysOnly = keysOnly
		lists[i] = sel.dialect.SelectList(t.Statement.Qualifier(), names[i])
	}
	text := sel.PlainKeys.Head + strings.Join(lists, ", ") + sel.PlainKeys.Tail
	query := sel.Build().Clause("", sqlparse.Expr{SQL: text, Params: sel.Params}).Text(fmt.Sprint(" LIMIT ", sel.MaxRows()+1)).Statement
	values, err := sel.Session.Query(ctx, query.SQL, query.Args...)
	if err != nil {
		return false, err
	}
	if len(values) > sel.MaxRows() {
		o.Partial = true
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

// HasComputedColumn reports whether the query uses a column of a view that is an expression rather than a table's column.
func (t TableRows) HasComputedColumn() bool {
	return t.View != nil && slices.ContainsFunc(t.Selection.Relations[0].View.Columns, func(c sqlparse.ViewColumn) bool {
		return c.Of == "" && t.Selection.Request.Parsed.Reads.MayRead(t.Statement.Qualifier(), c.Name)
	})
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
