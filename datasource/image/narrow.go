package image

import (
	"bytes"
	"slices"

	"github.com/qiao-tx/qiao/datasource/schema"
)

// Narrow reduces the before image of an UPDATE to the columns that a rollback must write. These are the key, the
// columns that changed in any row, and the columns that the database itself changes on every UPDATE.
//
// Unchanged columns are not written back, so their values need not survive the round trip through an image. Columns
// that a trigger overwrites are left out too, because the user may lack the privilege to write them. All rows keep the
// same columns, because Java builds one UPDATE for all of them.
func Narrow(t *schema.Table, before, after Image) (Image, error) {
	before = Unstamped(t, before)
	matchedAfter, err := Matching(t, after, before)
	if err != nil {
		return Image{}, err
	}

	// Collect the names of the columns to write.
	written := make([]string, 0, 16) // there are few columns, so a linear search is faster than a map
	for i := range t.Columns {
		c := &t.Columns[i]
		if c.OnUpdate && len(before.Rows) > 0 {
			f, _ := before.Rows[0].Field(c.Name)
			written = append(written, f.Name)
		}
	}
	for i, row := range before.Rows {
		for j, f := range row {
			g, found := matchedAfter.Rows[i].fieldAt(j, f.Name)
			mustWrite := f.Key || !found || !identical(f.Value, g.Value)
			if mustWrite && !slices.Contains(written, f.Name) {
				written = append(written, f.Name)
			}
		}
	}

	// Copy only those columns.
	narrow := Image{Table: before.Table, Rows: make([]Row, len(before.Rows))}
	for i, row := range before.Rows {
		narrow.Rows[i] = make(Row, 0, len(written))
		for _, f := range row {
			if slices.Contains(written, f.Name) {
				narrow.Rows[i] = append(narrow.Rows[i], f)
			}
		}
	}
	return narrow, nil
}

// Identical reports whether after has exactly the values of before, which may be narrowed.
func Identical(t *schema.Table, before, after Image) bool {
	matchedAfter, err := Matching(t, after, before)
	if err != nil {
		return false
	}
	for i, row := range before.Rows {
		for j, f := range row {
			g, found := matchedAfter.Rows[i].fieldAt(j, f.Name)
			if !found || !identical(f.Value, g.Value) {
				return false
			}
		}
	}
	return true
}

// identical is stricter than Equal: 9.90 and 9.9 are different.
func identical(a, b any) bool {
	if x, ok := a.([]byte); ok {
		y, ok := b.([]byte)
		return ok && bytes.Equal(x, y)
	}
	if _, ok := b.([]byte); ok {
		return false
	}
	return a == b && !differsInForm(a, b)
}
