package image

import (
	"bytes"
	"slices"

	"github.com/qiao-tx/qiao/datasource/schema"
)

// Narrow leaves of rows before an UPDATE what putting them back has to write:
// the key, the columns that changed in any of the rows, and those that the
// database itself changes with every UPDATE. What was not changed is not
// written back, so it need not survive the way through an image. Nor is what a
// trigger replaces: the user may have no right to write it. All rows keep
// the same columns, because Java writes one UPDATE for all of them.
func Narrow(t *schema.Table, before, after Image) (Image, error) {
	before = Unstamped(t, before)
	now, err := Matching(t, after, before)
	if err != nil {
		return Image{}, err
	}
	written := make([]string, 0, 16) // few, so that a search is faster than a map
	for i := range t.Columns {
		if c := &t.Columns[i]; c.OnUpdate && len(before.Rows) > 0 {
			f, _ := before.Rows[0].Field(c.Name)
			written = append(written, f.Name)
		}
	}
	for i, row := range before.Rows {
		for j, f := range row {
			g, found := now.Rows[i].at(j, f.Name)
			if (f.Key || !found || !identical(f.Value, g.Value)) && !slices.Contains(written, f.Name) {
				written = append(written, f.Name)
			}
		}
	}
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
	now, err := Matching(t, after, before)
	if err != nil {
		return false
	}
	for i, row := range before.Rows {
		for j, f := range row {
			if g, found := now.Rows[i].at(j, f.Name); !found || !identical(f.Value, g.Value) {
				return false
			}
		}
	}
	return true
}

// identical is stricter than Equal: 9.90 is not 9.9.
func identical(a, b any) bool {
	if x, ok := a.([]byte); ok {
		y, ok := b.([]byte)
		return ok && bytes.Equal(x, y)
	}
	if _, ok := b.([]byte); ok {
		return false
	}
	return a == b && !respelled(a, b)
}
