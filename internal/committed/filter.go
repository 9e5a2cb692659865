package committed

import (
	"encoding/binary"
	"slices"

	"github.com/cespare/xxhash/v2"

	"github.com/qiao-tx/qiao/datasource/image"
	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/protocol/ext"
)

// A table such as orders always has undecided inserts, and most queries want the orders of one user. Reading all those undo
// records would be their main cost. So a branch and a query each send a Bloom filter of integer values, and the coordinator
// omits a branch that has no value of the query.

// maxFilteredRows is the number of rows above which a filter would have nearly all its bits set.
const maxFilteredRows = 64

// isFiltered reports whether filters cover the column.
func isFiltered(c schema.Column) bool {
	switch c.JDBCType {
	case schema.JDBCTinyInt, schema.JDBCSmallInt, schema.JDBCInteger, schema.JDBCBigInt:
		return !c.Generated && !c.Opaque
	}
	return false
}

// emptyFilter returns a filter without values for a table.
func emptyFilter(t *schema.Table) (f ext.ValueFilter) {
	for _, c := range t.Columns {
		if isFiltered(c) {
			f.Columns += uint32(xxhash.Sum64String(c.Name)) // Partitions may order their columns differently.
		}
	}
	return f
}

// bitOf returns the bit of one value of a column. All releases must choose the same bit.
func bitOf(column string, value int64) uint64 {
	text := binary.LittleEndian.AppendUint64(make([]byte, 0, 64), uint64(value))
	return 1 << (xxhash.Sum64(append(text, column...)) % 64)
}

// FilterOfRows returns the filter of rows that a branch has inserted, or the zero value if it cannot describe them.
func FilterOfRows(t *schema.Table, rows []image.Row) ext.ValueFilter {
	if len(rows) > maxFilteredRows {
		return ext.ValueFilter{}
	}
	f := emptyFilter(t)
	for _, c := range t.Columns {
		for i := 0; i < len(rows) && isFiltered(c); i++ {
			field, found := rows[i].Field(c.Name)
			if n, ok := integer(field.Value); ok {
				f.Values |= bitOf(c.Name, n)
			} else if !found || field.Value != nil { // NULL equals no value.
				return ext.ValueFilter{}
			}
		}
	}
	return f
}

// Filter returns a filter of values, of which every row of the table that matters has one. ok is false if the statement has
// a use of the table without an equality of integers.
func (p *Plan) Filter(t *schema.Table) (_ ext.ValueFilter, ok bool) {
	f := emptyFilter(t)
	for _, o := range p.occurrences {
		if !o.isOf(t) || o.role == joinedOnly {
			continue
		}
		equalities := slices.DeleteFunc(conditionsOf(o), func(c *condition) bool {
			column, _ := t.Column(c.columns[0].name)
			return !c.only(o) || !c.rejectsNull || c.integers == nil || c.integers.operator != "=" || !isFiltered(column)
		})
		if len(equalities) == 0 {
			return ext.ValueFilter{}, false
		}
		narrowest := slices.MinFunc(equalities, func(a, b *condition) int { return len(a.integers.values) - len(b.integers.values) })
		for _, n := range narrowest.integers.values {
			f.Values |= bitOf(narrowest.columns[0].name, n)
		}
	}
	return f, f.Columns != 0
}
