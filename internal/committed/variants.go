package committed

import (
	"slices"

	"github.com/qiao-tx/qiao/datasource/image"
	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
)

// This file builds variants of statements that lock or change rows.

// WithoutHeldRows returns the statement with conditions that make its blocks with SKIP LOCKED skip the changed rows that they
// would find. ok is false if there are none. m must be from a test after WatchLocked.
func (p *Plan) WithoutHeldRows(m Matches) (_ Query, ok bool) {
	var edits []edit
	var done []*sqlparse.QueryBlock
	for _, o := range p.occurrences {
		if o.item == nil || !o.item.Locked || o.block.Lock.Wait != sqlparse.SkipLocked || len(o.Table.PrimaryKey) == 0 {
			continue
		}
		var rows []override
		for _, v := range m.byOccurrence[o] {
			if !v.before {
				rows = append(rows, override{key: v.After})
			}
		}
		r := &replacement{Plan: p, occurrence: o}
		if len(rows) > 0 && !slices.Contains(done, o.block) && r.collect(rows) == nil {
			edits = append(edits, r.excluding()...)
			done = append(done, o.block)
		}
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
