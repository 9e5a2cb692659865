// Package image represents rows as they were before and after a statement. AT stores these before and after images in
// an undo record, and restores the rows from them on a rollback.
//
// Values are typed so that they survive the round trip from a driver into an undo record and back into the database.
// The package also compares images, and formats the keys of global row locks. It does no I/O.
//
// Start with [Image]. [SelectList] and [FromRow] read an image, [Diff] compares two images, and [Locks] collects their
// lock keys. value.go lists the types of values.
package image

import (
	"fmt"
	"strconv"
	"strings"

	"github.com/qiao-tx/qiao/datasource/schema"
)

// Field is one column of one row.
type Field struct {
	// Name is the column's name, spelled as in the catalogue.
	Name string
	// Type is the java.sql.Types number of the column.
	Type int
	// Key is true if the column is part of the primary key.
	Key bool
	// Value is nil or one of the types that Typed returns.
	Value any
}

// Row holds the fields of one row. It may have only some of the table's columns.
type Row []Field

// Image is a set of rows of one table.
type Image struct {
	Table string
	Rows  []Row
}

// Field returns the field with the given column name, ignoring case.
func (r Row) Field(name string) (Field, bool) {
	for _, f := range r {
		if strings.EqualFold(f.Name, name) {
			return f, true
		}
	}
	return Field{}, false
}

// fieldAt is like Field, but tries position i first.
func (r Row) fieldAt(i int, name string) (Field, bool) {
	if i < len(r) && r[i].Name == name {
		return r[i], true
	}
	return r.Field(name)
}

// Key returns the row's primary key in the order of the table's key.
func (r Row) Key(t *schema.Table) ([]Field, error) {
	return r.appendKey(make([]Field, 0, 2), t) // inlined, so that a short key stays on the caller's stack
}

func (r Row) appendKey(key []Field, t *schema.Table) ([]Field, error) {
	for _, name := range t.PrimaryKey {
		f, ok := r.Field(name)
		if !ok {
			return nil, fmt.Errorf("image of table %s lacks the primary key column %s", t.Name, name)
		}
		if f.Value == nil {
			return nil, fmt.Errorf("table %s: primary key column %s is NULL: AT cannot tell such rows apart", t.Name, name)
		}
		key = append(key, f)
	}
	if len(key) == 0 {
		return nil, fmt.Errorf("table %s has no primary key: AT cannot name its rows", t.Name)
	}
	return key, nil
}

// mapKey encodes a key as a string, for use as a map key. Within one table, two keys have the same encoding exactly if
// they are equal, whatever characters their values contain.
func mapKey(t *schema.Table, key []Field) string {
	id := make([]byte, 0, 128)
	for _, f := range key {
		if _, isDouble := f.Value.(float64); isDouble {
			c, _ := t.Column(f.Name)
			f.Value = roundedToScale(c, f.Value)
		}
		text := canonical(f.Value)
		id = strconv.AppendInt(id, int64(len(text)), 10)
		id = append(id, ':')
		id = append(id, text...)
	}
	return string(id)
}
