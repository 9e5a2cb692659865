package committed

import (
	"slices"
	"strings"

	"github.com/qiao-tx/qiao/datasource/image"
	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
)

// This file builds variants of statements that lock or change rows.

// TableRow is a row of a table. Its image has at least the key.
type TableRow struct {
	Table *schema.Table
	Row   image.Row
}

// RowsOf returns the rows of an image of the table t.
func RowsOf(t *schema.Table, img image.Image) []TableRow {
	rows := make([]TableRow, len(img.Rows))
	for i, row := range img.Rows {
		rows[i] = TableRow{t, row}
	}
	return rows
}

// WatchSkippingSubqueries gives the role skipping to the tables of SKIP LOCKED subqueries, and reports whether it found any. It
// omits a subquery that selects the rows of a write, because global locks cover those rows. skipped is from WithoutHeldRows.
func (p *Plan) WatchSkippingSubqueries(skipped map[uint64]bool) (found bool) {
	p.skipped = skipped
	for _, o := range p.occurrences {
		if o.role != locked || o.block.Kind != sqlparse.Read || slices.Contains(p.Tree.Root.Blocks, o.block) {
			continue
		}
		if !slices.ContainsFunc(p.occurrences, o.selectsRowsFor) {
			o.role, found = skipping, true
		}
	}
	return found
}

// selectsRowsFor reports whether the subquery of o returns the keys by which a write finds its rows of the same table.
func (o *occurrence) selectsRowsFor(write *occurrence) bool {
	if !write.isOf(o.Table) || write.block == nil || write.block.Kind == sqlparse.Read {
		return false
	}
	usesKey := func(e sqlparse.Expression) bool {
		return countName(e, "ctid") > 0 || slices.ContainsFunc(o.Table.PrimaryKey, func(name string) bool { return countName(e, name) > 0 })
	}
	joinsByKey := func(e sqlparse.Expression) bool {
		comparison, ok := e.Comparison()
		return write.comparesKey(e) && (!ok || comparison.Values == nil)
	}
	at, _ := o.item.Reference.Offsets()
	hasSubquery := func(a sqlparse.Assignment) bool { start, end := a.Value.Offsets(); return start <= at && at < end }
	conditions := slices.Clone(write.block.Where)
	for _, item := range write.block.From {
		conditions = append(conditions, item.On...)
	}
	return slices.ContainsFunc(o.block.List, func(item sqlparse.ListItem) bool { return item.Star || usesKey(item.Expression) }) &&
		slices.ContainsFunc(conditions, joinsByKey) && !slices.ContainsFunc(write.block.Set, hasSubquery)
}

// comparesKey reports whether a condition names the key of o before any subquery.
func (o *occurrence) comparesKey(e sqlparse.Expression) bool {
	for _, term := range e.Terms() {
		isKey := o.Table.IsKey(term.Column) || strings.EqualFold(term.Column, "ctid")
		switch {
		case strings.EqualFold(term.Text, "SELECT"):
			return false
		case isKey && (term.Qualifier == "" || strings.EqualFold(term.Qualifier, o.item.Qualifier())):
			return true
		}
	}
	return false
}

// WithoutHeldRows returns the statement with conditions that make its blocks with SKIP LOCKED skip the changed rows that they
// would find, and the rows in held. skipped has the fingerprints of all these rows. m must be from a test after WatchLocked.
func (p *Plan) WithoutHeldRows(m Matches, held []TableRow) (_ Query, skipped map[uint64]bool) {
	skipped = map[uint64]bool{}
	byBlock := map[*sqlparse.QueryBlock][]*replacement{}
	for _, o := range p.occurrences {
		if o.item == nil || o.role == witness || !o.item.Locked || o.block.Lock.Wait != sqlparse.SkipLocked || len(o.Table.PrimaryKey) == 0 {
			continue
		}
		var rows []override
		for _, v := range m.byOccurrence[o] {
			if !v.before {
				rows = append(rows, override{key: v.After})
			}
		}
		for _, h := range held {
			if o.isOf(h.Table) {
				rows = append(rows, override{key: h.Row})
			}
		}
		if r := (&replacement{Plan: p, occurrence: o}); len(rows) > 0 && r.collect(rows) == nil {
			byBlock[o.block] = append(byBlock[o.block], r)
			for _, row := range rows {
				skipped[image.RowFingerprint(o.Table, row.key)] = true
			}
		}
	}
	var edits []edit
	for block, replacements := range byBlock {
		edits = append(edits, excluding(block, replacements...)...)
	}
	return p.apply(edits), skipped
}

// QueryOfReturning returns a query with the RETURNING list of an UPDATE, for some of the rows of its table.
func QueryOfReturning(st Statement, t *schema.Table, rows []image.Row) (_ Query, ok bool) {
	block := st.Tree.Root.Blocks[0]
	if block.Returning.Empty() || len(block.From) != 1 {
		return Query{}, false
	}
	r := &replacement{Plan: &Plan{Statement: st}, occurrence: &occurrence{Relation: Relation{Table: t}, item: block.From[0]}}
	keys := make([]override, len(rows))
	for i, row := range rows {
		keys[i].key = row
	}
	if r.collect(keys) != nil {
		return Query{}, false
	}
	b := &builder{Statement: st}
	b.text("SELECT ")
	b.expression(block.Returning)
	b.text(" FROM ", t.Quoted(st.Dialect), " AS ", b.quote(block.From[0].Qualifier()), " WHERE ")
	r.writeKeys(b, "")
	return b.query(), true
}
