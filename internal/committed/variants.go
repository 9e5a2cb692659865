package committed

import (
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

// WithoutHeldRows returns the statement with conditions that make its blocks with SKIP LOCKED skip the changed rows that they
// would find, and the rows in held. ok is false if there are none. m must be from a test after WatchLocked.
func (p *Plan) WithoutHeldRows(m Matches, held []TableRow) (_ Query, ok bool) {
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
		}
	}
	var edits []edit
	for block, replacements := range byBlock {
		edits = append(edits, excluding(block, replacements...)...)
	}
	return p.apply(edits), len(edits) > 0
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
