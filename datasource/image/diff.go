package image

import (
	"errors"
	"fmt"
	"slices"
	"unicode/utf8"

	"github.com/qiao-tx/qiao/datasource/schema"
)

// Difference describes the first place where the rows in the database differ from an image. It is the evidence of a
// dirty write: a change by another writer that a rollback must not overwrite.
type Difference struct {
	Table string
	// Key names the row, such as "id=5".
	Key string
	// Column is "" when the row as a whole is missing or unexpected.
	Column          string
	Expected, Found string
}

func (d *Difference) String() string {
	if d.Column == "" {
		return fmt.Sprintf("table %s, row %s: expected %s, found %s", d.Table, d.Key, d.Expected, d.Found)
	}
	return fmt.Sprintf("table %s, row %s, column %s: expected %s, found %s", d.Table, d.Key, d.Column, d.Expected, d.Found)
}

// An Image is a set of rows of one table, as AT saved them before or after a
// statement. Before a rollback, AT compares the saved rows with the current ones.

// Diff compares the found rows with the expected rows. It matches rows by primary key, and compares only the columns
// that the expected rows have. It returns nil if they are equal, and an error if a row lacks its key.
func Diff(t *schema.Table, expected, found Image) (*Difference, error) {
	return diff(t, expected, found, equalInColumn)
}

// DiffAsJava is like Diff, for an expected image that a Java service wrote. A value also counts as equal if Java's
// driver would read it as the expected value; see AsJavaReads.
func DiffAsJava(t *schema.Table, expected, found Image) (*Difference, error) {
	return diff(t, expected, found, func(c schema.Column, expected, found any) bool {
		return equalInColumn(c, expected, found) || Equal(expected, AsJavaReads(c.JDBCType, found))
	})
}

// equalInColumn reports whether two values of column c are equal, however they were fetched or recorded.
func equalInColumn(c schema.Column, a, b any) bool {
	return Equal(a, b) || Equal(normalized(c, a), normalized(c, b))
}

// normalized returns one form for the values that stand for the same content of column c. An undo record stores a YEAR
// as a date, and MySQL's two protocols return different numbers for a DOUBLE(10,2).
func normalized(c schema.Column, v any) any {
	switch baseType(c.DatabaseType) {
	case "year":
		return yearValue(v)
	case "double":
		return roundedToScale(c, v)
	}
	return v
}

// equality compares an expected value of a column with the one found.
type equality func(c schema.Column, expected, found any) bool

func diff(t *schema.Table, expected, found Image, equal equality) (*Difference, error) {
	if sameKeysInOrder(t, expected, found) {
		for i, want := range expected.Rows {
			if d := diffRow(t, want, found.Rows[i], equal); d != nil {
				return d, nil
			}
		}
		return nil, nil
	}

	// The rows are in a different order, or some are missing, so match them by key.
	byKey := make(map[string]Row, len(found.Rows))
	for _, row := range found.Rows {
		key, err := row.Key(t)
		if err != nil {
			return nil, err
		}
		byKey[mapKey(t, key)] = row
	}
	for _, want := range expected.Rows {
		key, err := want.Key(t)
		if err != nil {
			return nil, err
		}
		id := mapKey(t, key)
		got, ok := byKey[id]
		if !ok {
			return &Difference{Table: t.FullName(), Key: formatKey(key), Expected: "a row", Found: "none"}, nil
		}
		delete(byKey, id)
		if d := diffRow(t, want, got, equal); d != nil {
			return d, nil
		}
	}

	// Any row that is still in byKey was not expected.
	for _, row := range found.Rows {
		key, err := row.Key(t)
		if err != nil {
			return nil, err
		}
		if _, extra := byKey[mapKey(t, key)]; extra {
			return &Difference{Table: t.FullName(), Key: formatKey(key), Expected: "no row", Found: "one"}, nil
		}
	}
	return nil, nil
}

// Changed counts the rows of before that are missing from after, or have different values there. It returns an error if
// a row lacks its key.
func Changed(t *schema.Table, before, after Image) (n int, err error) {
	if sameKeysInOrder(t, before, after) {
		for i, row := range before.Rows {
			if differingField(t, row, after.Rows[i], equalInColumn) >= 0 {
				n++
			}
		}
		return n, nil
	}
	byKey := make(map[string]Row, len(after.Rows))
	for _, row := range after.Rows {
		key, err := row.Key(t)
		if err != nil {
			return 0, err
		}
		byKey[mapKey(t, key)] = row
	}
	for _, row := range before.Rows {
		key, err := row.Key(t)
		if err != nil {
			return 0, err
		}
		now, ok := byKey[mapKey(t, key)]
		if !ok || differingField(t, row, now, equalInColumn) >= 0 {
			n++
		}
	}
	return n, nil
}

// differingField returns the index of the first field of want that is missing from got or has a different value there,
// or -1.
func differingField(t *schema.Table, want, got Row, equal equality) int {
	for i, w := range want {
		g, ok := got.fieldAt(i, w.Name)
		if !ok {
			return i
		}
		if Equal(w.Value, g.Value) && !differsInForm(w.Value, g.Value) {
			continue // the usual case, which needs no lookup of the column
		}
		c, _ := t.Column(w.Name)
		if !equal(c, w.Value, g.Value) {
			return i
		}
	}
	return -1
}

// diffRow describes the first field of want that differs in got, or returns nil if there is none.
func diffRow(t *schema.Table, want, got Row, equal equality) *Difference {
	i := differingField(t, want, got, equal)
	if i < 0 {
		return nil
	}
	w := want[i]
	d := &Difference{Table: t.FullName(), Column: w.Name, Expected: formatValue(w.Value), Found: "no such column"}
	if key, err := want.Key(t); err == nil {
		d.Key = formatKey(key)
	}
	if g, ok := got.fieldAt(i, w.Name); ok {
		d.Found = formatValue(g.Value)
	}
	return d
}

// sameKeysInOrder reports whether two images have the same keys in the same order. That is the usual case, and it lets callers
// compare rows by position instead of building a map.
func sameKeysInOrder(t *schema.Table, a, b Image) bool {
	return len(t.PrimaryKey) > 0 && slices.EqualFunc(a.Rows, b.Rows, func(x, y Row) bool {
		for _, name := range t.PrimaryKey {
			f, _ := x.Field(name)
			g, _ := y.Field(name)
			if f.Value == nil || !Equal(f.Value, g.Value) {
				return false
			}
		}
		return true
	})
}

// formatKey formats a key for a message, such as `id=5 kind="a"`.
func formatKey(key []Field) string {
	text := ""
	for i, f := range key {
		if i > 0 {
			text += " "
		}
		text += f.Name + "=" + formatValue(f.Value)
	}
	return text
}

// maxValueLength is the longest text that formatValue returns for a value, in bytes, not counting the ellipsis.
const maxValueLength = 64

// formatValue formats a value for a message, and truncates it if it is long.
func formatValue(v any) string {
	var text string
	switch v := v.(type) {
	case nil:
		return "NULL"
	case []byte:
		text = fmt.Sprintf("0x%x", v[:min(len(v), maxValueLength)])
	case string:
		text = fmt.Sprintf("%q", v[:min(len(v), maxValueLength)])
	case Moment:
		text = string(v.Local)
	default:
		text = fmt.Sprint(v)
	}
	if len(text) <= maxValueLength {
		return text
	}
	end := maxValueLength
	for end > 0 && !utf8.RuneStart(text[end]) {
		end--
	}
	return text[:end] + "…"
}

// ErrNoRow means that an image lacks a row that Matching looked for.
var ErrNoRow = errors.New("the image has no such row")

// Matching returns the rows of img that have the same keys as the rows of like, in like's order. It returns ErrNoRow if
// img lacks one of these rows.
func Matching(t *schema.Table, img, like Image) (Image, error) {
	if sameKeysInOrder(t, img, like) {
		return img, nil
	}
	byKey := make(map[string]Row, len(img.Rows))
	for _, row := range img.Rows {
		key, err := row.Key(t)
		if err != nil {
			return Image{}, err
		}
		byKey[mapKey(t, key)] = row
	}
	found := Image{Table: img.Table}
	for _, row := range like.Rows {
		key, err := row.Key(t)
		if err != nil {
			return Image{}, err
		}
		match, ok := byKey[mapKey(t, key)]
		if !ok {
			return Image{}, fmt.Errorf("%w: table %s, row %s", ErrNoRow, t.FullName(), formatKey(key))
		}
		found.Rows = append(found.Rows, match)
	}
	return found, nil
}
