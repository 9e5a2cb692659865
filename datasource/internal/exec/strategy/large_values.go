package strategy

import (
	"slices"

	"github.com/qiao-tx/qiao/datasource/image"
	"github.com/qiao-tx/qiao/datasource/schema"
)

// A query such as "SELECT id FROM files WHERE data IS NOT NULL" must protect a later overwrite of data, but should not
// fetch the files. So the database returns a digest in place of each large value; see image.Digest.

// hiddenColumns is like ColumnsBy for the columns that the query uses. If o.avoidsLarge is set, it asks for digests of
// the large values that the query does not return. With keysOnly, it leaves their columns out.
func (o *Observation) hiddenColumns(sel *Selection, keysOnly bool) (tables []TableRows, names [][]schema.Column) {
	reads := sel.Request.Parsed.Reads
	tables, names = sel.ColumnsBy(reads.MayRead)
	if !o.avoidsLarge {
		return tables, names
	}
	for i := range tables {
		t := &tables[i]
		for j, c := range slices.Backward(t.Columns) {
			returned := sel.Inline && reads.Returns(t.Statement.Qualifier(), names[i][j].Name)
			switch {
			case returned, !image.MayBeLarge(c), t.Table.IsKey(c.Name), t.Table.IsUnique(c.Name):
			case keysOnly:
				t.Columns = slices.Delete(t.Columns, j, j+1)
				names[i] = slices.Delete(names[i], j, j+1)
			case image.HasDigests(sel.dialect.ID()):
				t.Columns[j].Digested = true
				names[i][j].Digested = true
			}
		}
	}
	return tables, names
}
