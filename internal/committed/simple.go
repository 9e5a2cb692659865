package committed

import (
	"slices"
	"strconv"
	"strings"

	"github.com/qiao-tx/qiao/datasource/image"
	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
)

// This file serves simple queries, for which a rewrite costs little more than the query itself.

// IsSimple reports whether the statement is a query of one table with a key, without a subquery, a locking clause or a
// function that is not repeatable. Other queries wait for undecided changes before they resort to a rewrite.
func (p *Plan) IsSimple() bool {
	root := p.Tree.Root
	if len(root.With) > 0 || len(root.Blocks) != 1 {
		return false
	}
	b := root.Blocks[0]
	ownTables := slices.DeleteFunc(slices.Clone(p.occurrences), func(o *occurrence) bool { return o.item == nil })
	return b.Kind == sqlparse.Read && len(b.From) == 1 && len(b.Subqueries) == 0 && b.Lock == (sqlparse.Lock{}) &&
		len(ownTables) == 1 && ownTables[0].item == b.From[0] && len(ownTables[0].Table.PrimaryKey) > 0 &&
		(b.WhereClause.Empty() || b.WhereClause.IsSelfContained()) && p.callsAreRepeatable(p.Tree.Whole())
}

// sortColumn returns the column of o by which an item of ORDER BY sorts. ok is false if it sorts by anything else.
func (p *Plan) sortColumn(o *occurrence, item sqlparse.Expression) (c schema.Column, descending, ok bool) {
	key, descending, ok := item.SortKey()
	term, isColumn := key.Column()
	c, found := o.Table.Column(term.Column)
	// A bare name means a result column, if there is one.
	isResult := slices.ContainsFunc(o.block.List, func(item sqlparse.ListItem) bool {
		_, isPlain := item.Column()
		return strings.EqualFold(item.Alias, term.Column) || item.Alias == "" && !isPlain && !item.Star && countName(item.Expression, term.Column) > 0
	})
	isOwn := strings.EqualFold(term.Qualifier, o.item.Qualifier()) || term.Qualifier == "" && !isResult && len(o.block.From) == 1
	return c, descending, ok && isColumn && found && isOwn
}

// NoteLastRow narrows the plan after a simple query has returned count rows, of which last is the last. If that fills its
// LIMIT, a row that sorts after it cannot matter.
func (p *Plan) NoteLastRow(count int, last image.Row) {
	if !p.IsSimple() {
		return
	}
	o := p.occurrences[slices.IndexFunc(p.occurrences, func(o *occurrence) bool { return o.item != nil })]
	limit, hasLimit := integer(p.constant(o.block.Limit))
	if !hasLimit || int64(count) != limit || o.block.Combines || len(o.block.OrderBy) == 0 {
		return
	}
	c, descending, ok := p.sortColumn(o, o.block.OrderBy[0])
	boundary, _ := last.Field(c.Name)
	if !ok || boundary.Value == nil || !expressible(p.Dialect, c, boundary.Value) || image.MayBeLarge(c) && p.Dialect == schema.MySQL {
		return // MySQL sorts a long text by its beginning only.
	}
	operator := "<="
	if descending {
		operator = ">="
	}
	used := column{o, c.Name}
	o.group.add(&condition{
		usable: true, columns: []column{used}, integers: integerTestOf(operator, []any{boundary.Value}),
		parts: []part{{column: used}, textPart(" IS NULL OR "), {column: used}, {write: func(b *builder) {
			b.text(" ", operator, " ")
			b.value(c, boundary.Value)
		}}},
	})
}

// withPartialAggregates returns the edits for a simple query with aggregates, in which each arm of the UNION is aggregated by
// itself. The server then need not copy the stored rows, and can take a minimum from an index. It returns nil for any other
// query.
func (r *replacement) withPartialAggregates() []edit {
	block := r.block
	if !r.filtersInside() || !block.Combines || r.Dialect == schema.SQLite {
		return nil
	}
	var groups []schema.Column
	for _, e := range block.GroupBy {
		c, _, ok := r.sortColumn(r.occurrence, e)
		if !ok {
			return nil
		}
		groups = append(groups, c)
	}

	var partials []sqlparse.Aggregate
	var edits []edit
	combine := func(e sqlparse.Expression) bool {
		aggregates := e.Aggregates()
		for _, a := range aggregates {
			template, known := r.combiners()[a.Function]
			if !known || !a.Simple {
				return false
			}
			combined := strings.Replace(template, "%", r.Dialect.Quote("qiao:"+strconv.Itoa(len(partials))), 1)
			edits = append(edits, editOf(a.Expression, func(b *builder) { b.text(combined) }))
			partials = append(partials, a)
		}
		return r.usesOnly(groups, e, aggregates)
	}
	for _, item := range block.List {
		if item.Star || !combine(item.Expression) {
			return nil
		}
	}
	if slices.ContainsFunc(append([]sqlparse.Expression{block.Having}, block.OrderBy...), func(e sqlparse.Expression) bool { return !combine(e) }) ||
		len(partials) == 0 || r.text.mentions("over") {
		return nil
	}
	if !block.WhereClause.Empty() {
		edits = append(edits, editOf(block.WhereClause, func(b *builder) { b.text("1 = 1") }))
	}
	return append(edits, editOf(r.item.Reference, func(b *builder) { r.writePartials(b, groups, partials) }))
}

// correctedCount returns the edit of a query that only counts rows, or nil for another query. It leaves the count as it is, so
// that the server keeps its plan, and adds the difference that the overrides make.
func (r *replacement) correctedCount() []edit {
	block := r.block
	if !r.filtersInside() || len(block.List) != 1 || len(block.GroupBy)+len(block.OrderBy) > 0 || !block.Having.Empty() ||
		r.Dialect == schema.SQLite || r.allColumns || r.Table.Bounds != "" || r.check() != nil || len(r.Tree.Whole().SchemasBefore(r.item.Table)) > 0 {
		return nil
	}
	item := block.List[0]
	aggregates := item.Aggregates()
	if len(aggregates) != 1 || aggregates[0].Function != "count" || !aggregates[0].Simple || aggregates[0].Text() != item.Text() {
		return nil
	}

	_, end := item.Offsets()
	return []edit{{end, end, func(b *builder) {
		countOf := func(sign string, from func(*builder)) {
			b.text(sign, "(SELECT ")
			b.expression(item.Expression)
			from(b)
			r.writeOwnCondition(b)
			b.text(")")
		}
		countOf(" - ", func(b *builder) {
			b.text(" FROM ", r.Table.Quoted(r.Dialect), " AS ", b.quote(r.item.Qualifier()), " WHERE ")
			r.writeKeys(b, "")
		})
		if len(r.added) > 0 {
			countOf(" + ", r.writeAddedRows)
		}
		if item.Alias == "" && r.Dialect == schema.PostgreSQL { // Keep the name of the column.
			b.text(" AS count")
		}
	}}}
}

// combiners maps an aggregate to the SQL that combines its partial results, which stand for %. It lists only aggregates whose
// type stays the same. On PostgreSQL that excludes sum and count, but its UNION copies no rows, and is cheap anyway.
func (r *replacement) combiners() map[string]string {
	combiners := map[string]string{"min": "min(%)", "max": "max(%)"}
	if r.Dialect == schema.MySQL {
		combiners["sum"] = "sum(%)"
		combiners["count"] = "CAST(COALESCE(sum(%), 0) AS SIGNED)"
	}
	return combiners
}

// usesOnly reports whether e uses no column of the table outside of its aggregates, other than the groups.
func (r *replacement) usesOnly(groups []schema.Column, e sqlparse.Expression, aggregates []sqlparse.Aggregate) bool {
	return !slices.ContainsFunc(r.Table.Columns, func(c schema.Column) bool {
		mentions := countName(e, c.Name)
		for _, a := range aggregates {
			mentions -= countName(a.Expression, c.Name)
		}
		return mentions > 0 && !hasColumn(groups, c.Name)
	})
}

func (r *replacement) writePartials(b *builder, groups []schema.Column, partials []sqlparse.Aggregate) {
	alias := b.quote(r.item.Qualifier())
	arm := func(from func()) {
		b.text("SELECT ")
		b.columnList(groups)
		for i, a := range partials {
			b.text(separator(i+len(groups), ", "))
			b.expression(a.Expression)
			b.text(" AS ", b.quote("qiao:"+strconv.Itoa(i)))
		}
		from()
		b.text(separator(len(groups), " GROUP BY "))
		b.columnList(groups)
	}
	b.text("(")
	arm(func() { r.writeStoredRows(b) })
	if len(r.added) > 0 {
		b.text(" UNION ALL ")
		arm(func() {
			r.writeAddedRows(b)
			r.writeOwnCondition(b)
		})
	}
	b.text(") AS ", alias)
}

// SelectsWholeList reports whether a simple query returns every row that has the values of its equalities.
func (p *Plan) SelectsWholeList() bool {
	blocks := p.Tree.Root.Blocks
	return len(blocks) == 1 && !blocks[0].Ranks && !slices.ContainsFunc(blocks[0].Where, func(e sqlparse.Expression) bool {
		comparison, ok := e.Comparison()
		return (!ok || comparison.Operator != "=") && !e.TestsForNull()
	})
}
