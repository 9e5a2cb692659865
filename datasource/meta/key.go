package meta

import (
	"maps"
	"slices"
	"strings"

	"github.com/qiao-tx/qiao/datasource/schema"
)

// adoptKey chooses a unique index on NOT NULL columns as the key of a table that has no primary key. The choice depends
// only on the columns, not on the names or ages of the indexes.
//
// It prefers the index that programs are least likely to update: first an auto-increment column, then the index with
// the fewest columns, then the index whose columns come first in the table.
func adoptKey(t *schema.Table, candidates []schema.UniqueKey) {
	if len(t.PrimaryKey) > 0 {
		return
	}
	var best []int
	var key schema.UniqueKey
	for _, index := range candidates {
		rank := keyRank(t, index)
		if rank == nil {
			continue
		}
		if best == nil || slices.Compare(rank, best) < 0 {
			best = rank
			key = index
		}
	}
	t.KeyIndex = key.Name
	for _, part := range key.Columns {
		c := &t.Columns[columnIndex(t, part.Name)]
		c.CaseInsensitive = c.CaseInsensitive || part.Collation != "" // A SQLite index may have its own collation, such as NOCASE.
		t.PrimaryKey = append(t.PrimaryKey, c.Name)
	}
}

// keyRank returns the sort key by which adoptKey ranks an index, where lower is better. It returns nil if the index
// cannot serve as a key. A key must identify every row, and its values must not change unless a statement assigns them.
func keyRank(t *schema.Table, index schema.UniqueKey) []int {
	// The elements are: 0 for an auto-increment column and 1 otherwise, the number of columns, and their positions.
	rank := []int{1, len(index.Columns)}
	for _, part := range index.Columns {
		i := columnIndex(t, part.Name)
		if i < 0 || index.Where != "" {
			return nil
		}
		switch c := t.Columns[i]; {
		case c.Nullable, c.Generated, c.OnUpdate, c.Opaque:
			return nil
		case c.AutoIncrement && c.Default == nil && len(index.Columns) == 1:
			rank[0] = 0
		}
		rank = append(rank, i)
	}
	return rank
}

func columnIndex(t *schema.Table, column string) int {
	return slices.IndexFunc(t.Columns, func(c schema.Column) bool { return strings.EqualFold(c.Name, column) })
}

// keepKeyDefaults reduces Table.Defaults to the columns by which AT finds inserted rows: the key columns, or all columns
// if there is no key.
func keepKeyDefaults(t *schema.Table) {
	maps.DeleteFunc(t.Defaults, func(column, _ string) bool { return len(t.PrimaryKey) > 0 && !t.IsKey(column) })
	if len(t.Defaults) == 0 {
		t.Defaults = nil
	}
}
