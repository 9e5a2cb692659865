package image

import (
	"slices"
	"strings"

	"github.com/qiao-tx/qiao/datasource/schema"
)

// Columns lists the columns that an image holds: all that can be written, and read
// exactly. Those that the database computes are among them where a unique index has them,
// until the image is recorded.
func Columns(t *schema.Table) []schema.Column { return slices.Clone(SharedColumns(t)) }

// SharedColumns is Columns for callers that do not change the result, which is usually the table's own list.
func SharedColumns(t *schema.Table) []schema.Column {
	leftOut := func(c schema.Column) bool {
		return (c.Opaque || c.Generated && !decidesUnique(t, c.Name)) && !t.IsKey(c.Name)
	}
	if !slices.ContainsFunc(t.Columns, leftOut) {
		return slices.Clip(t.Columns)
	}
	return slices.DeleteFunc(slices.Clone(t.Columns), leftOut)
}

// Written leaves out the columns that the database computes, but for those of the key.
func Written(t *schema.Table, img Image) Image {
	return img.withoutColumns(t, func(c *schema.Column) bool { return c.Generated }, notKey)
}

// Kept leaves out the columns that the table has lost since the images of a statement were taken. all is the one with every column but
// those that Compared leaves out. If the table has a column that may be one of these under a new name, all stay in.
func Kept(t *schema.Table, all Image, images ...*Image) {
	lost := func(f Field) bool {
		_, known := t.Column(f.Name)
		return !known && !f.Key
	}
	if len(all.Rows) == 0 || slices.ContainsFunc(Columns(t), func(c schema.Column) bool {
		_, known := all.Rows[0].Field(c.Name)
		return !known && !c.Generated && slices.ContainsFunc(all.Rows[0], func(f Field) bool {
			return lost(f) && (f.Type == c.JDBCType || !otherForJava(c))
		})
	}) {
		return
	}
	for _, img := range images {
		*img = img.without(lost)
	}
}

// Compared leaves out of rows after a statement what Java's driver reads in another form, unless
// the statement changed it: before has only what was changed. Java would take these rows for dirty.
func Compared(t *schema.Table, before, after Image) Image {
	if len(t.PrimaryKey) == 0 { // all values identify the row, and Java never reads it
		return after
	}
	return after.withoutColumns(t, func(c *schema.Column) bool { return otherForJava(*c) }, func(f Field) bool {
		changed := false
		if len(before.Rows) > 0 {
			_, changed = before.Rows[0].Field(f.Name)
		}
		return !f.Key && !changed
	})
}

// Unstamped leaves out what triggers set to the time of each update. Undoing one update of a row
// gives it another time than the update before it had left.
func Unstamped(t *schema.Table, img Image) Image {
	return img.withoutColumns(t, func(c *schema.Column) bool { return c.Stamped }, func(Field) bool { return true })
}

// Untimed leaves out the time of the latest update as well where the column itself sets it. Who puts
// a row back by hand changes it, too.
func Untimed(t *schema.Table, img Image) Image {
	return Unstamped(t, img).withoutColumns(t, func(c *schema.Column) bool { return c.OnUpdate }, notKey)
}

func notKey(f Field) bool { return !f.Key }

// withoutColumns leaves out the fields for which both functions report true. Most tables have no such column, and no
// names are compared then.
func (img Image) withoutColumns(t *schema.Table, column func(*schema.Column) bool, field func(Field) bool) Image {
	var names []string
	for i := range t.Columns {
		if column(&t.Columns[i]) {
			names = append(names, t.Columns[i].Name)
		}
	}
	return img.without(func(f Field) bool {
		return slices.ContainsFunc(names, func(name string) bool { return strings.EqualFold(name, f.Name) }) && field(f)
	})
}

// without leaves out columns. All rows have the same.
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
