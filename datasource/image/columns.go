package image

import (
	"slices"
	"strings"

	"github.com/qiao-tx/qiao/datasource/schema"
)

// Columns returns the columns that an image of t holds. An image is a copy of rows
// before or after a statement, from which a rollback restores or verifies them. It
// has every column that can be written, and read exactly. Generated columns are
// included only if they are part of the primary key or a unique index uses them.
// Written removes the generated columns outside of the key before the image goes
// into an undo record.
func Columns(t *schema.Table) []schema.Column { return slices.Clone(SharedColumns(t)) }

// SharedColumns is like Columns, but usually returns the table's own slice instead of a copy. The caller must not
// modify the result.
func SharedColumns(t *schema.Table) []schema.Column {
	leftOut := func(c schema.Column) bool {
		unwanted := c.Opaque || (c.Generated && !usedByUniqueIndex(t, c.Name))
		return unwanted && !t.IsKey(c.Name)
	}
	if !slices.ContainsFunc(t.Columns, leftOut) {
		return slices.Clip(t.Columns)
	}
	return slices.DeleteFunc(slices.Clone(t.Columns), leftOut)
}

// Written returns img without its generated columns, which cannot be written back. Primary key columns are kept.
func Written(t *schema.Table, img Image) Image {
	return img.withoutColumns(t, func(c *schema.Column) bool { return c.Generated }, notKey)
}

// Kept removes, from each of images, the non-key columns that a migration has dropped from t since the images were
// taken. all is the statement's most complete image: it has every column except those that Compared removes.
//
// If t has a new column that could be one of the missing columns under a new name, Kept removes nothing.
func Kept(t *schema.Table, all Image, images ...*Image) {
	if len(all.Rows) == 0 {
		return
	}
	recorded := all.Rows[0]

	// lost reports whether f is a non-key column that t no longer has.
	lost := func(f Field) bool {
		_, known := t.Column(f.Name)
		return !known && !f.Key
	}
	// mayBeRenamed reports whether c is a new column that could be a lost column under a new name.
	mayBeRenamed := func(c schema.Column) bool {
		if _, known := recorded.Field(c.Name); known || c.Generated {
			return false
		}
		// A column that Java reads differently may be absent from recorded only
		// because Compared removed it. So it counts as a new name only if its type
		// matches that of a lost column.
		return slices.ContainsFunc(recorded, func(f Field) bool {
			return lost(f) && (f.Type == c.JDBCType || !javaReadsDifferently(c))
		})
	}
	if slices.ContainsFunc(Columns(t), mayBeRenamed) {
		return
	}

	for _, img := range images {
		*img = img.without(lost)
	}
}

// Compared returns the after image without the columns that Java's driver reads in a different form, such as
// PostgreSQL's geometric types. A Java service that rolls the branch back would otherwise report the rows as dirty.
//
// Key columns and the columns that the statement changed are kept. before must already be narrowed to the changed
// columns; see Narrow.
func Compared(t *schema.Table, before, after Image) Image {
	if len(t.PrimaryKey) == 0 { // Without a key, all values are needed to identify the row, and Java never reads the record.
		return after
	}
	javaDiffers := func(c *schema.Column) bool { return javaReadsDifferently(*c) }
	unchangedNonKey := func(f Field) bool {
		changed := false
		if len(before.Rows) > 0 {
			_, changed = before.Rows[0].Field(f.Name)
		}
		return !f.Key && !changed
	}
	return after.withoutColumns(t, javaDiffers, unchangedNonKey)
}

// Unstamped returns img without the columns that a trigger sets to the current time on each update. Such columns cannot
// be compared: undoing an update fires the trigger again, so the row does not get back the time that the previous
// update left.
func Unstamped(t *schema.Table, img Image) Image {
	return img.withoutColumns(t, func(c *schema.Column) bool { return c.Stamped }, func(Field) bool { return true })
}

// Untimed is like Unstamped, and also removes the non-key columns that update their own time, as with ON UPDATE
// CURRENT_TIMESTAMP. These columns also change when an operator restores a row by hand.
func Untimed(t *schema.Table, img Image) Image {
	return Unstamped(t, img).withoutColumns(t, func(c *schema.Column) bool { return c.OnUpdate }, notKey)
}

func notKey(f Field) bool { return !f.Key }

// withoutColumns returns img without the fields for which both matchColumn and matchField report true. For most tables
// no column matches, and then no names need to be compared.
func (img Image) withoutColumns(t *schema.Table, matchColumn func(*schema.Column) bool, matchField func(Field) bool) Image {
	var names []string
	for i := range t.Columns {
		if matchColumn(&t.Columns[i]) {
			names = append(names, t.Columns[i].Name)
		}
	}
	return img.without(func(f Field) bool {
		return slices.ContainsFunc(names, func(name string) bool { return strings.EqualFold(name, f.Name) }) && matchField(f)
	})
}

// without returns img without the fields that drop selects. It assumes that all rows have the same columns.
func (img Image) without(drop func(Field) bool) Image {
	if len(img.Rows) == 0 || !slices.ContainsFunc(img.Rows[0], drop) {
		return img
	}
	rest := Image{Table: img.Table, Rows: make([]Row, len(img.Rows))}
	for i, row := range img.Rows {
		rest.Rows[i] = slices.DeleteFunc(slices.Clone(row), drop)
	}
	return rest
}
