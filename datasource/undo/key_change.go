package undo

import (
	"fmt"
	"slices"

	"github.com/qiao-tx/qiao/datasource/image"
	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
)

// An UPDATE that changes primary keys is recorded as a Delete of the complete old rows, directly followed by an Insert of the
// complete new rows. So whoever asks which row a key had before the statement needs no special case. Only a rollback does: it
// must move the rows back with an UPDATE, because a DELETE would set off other foreign key actions and triggers.
const (
	// OldKey marks the Delete. Its Set lists the columns that the statement assigned.
	OldKey Extension = "old-key"
	// NewKey marks the Insert, which lists its rows in the same order as the Delete.
	NewKey Extension = "new-key"
	// CascadedKey marks an Insert that lists the rows to which ON UPDATE CASCADE has given another primary key. An ordinary Delete
	// has their old versions. The entry needs no undo, because the rows follow their parent again when that is restored.
	CascadedKey Extension = "cascaded-key"
)

// ChangesKey reports whether the entry is one of those that record a change of primary keys.
func (e Entry) ChangesKey() bool { return e.Extension == OldKey || e.RepeatsRows() }

// RepeatsRows reports whether the entry lists rows that another entry has under their old keys.
func (e Entry) RepeatsRows() bool { return e.Extension == NewKey || e.Extension == CascadedKey }

// NewKeyChange builds the two entries for an UPDATE that has assigned the columns set, and so turned each row of before into
// the row of after at the same position.
func NewKeyChange(d schema.Dialect, t *schema.Table, set []string, before, after image.Image) (oldKeys, newKeys Entry) {
	shape := ShapeOf(t, sqlparse.Update, image.Image{})
	shape.Cascades = nil
	for _, key := range t.Cascades(set) {
		shape.Cascades = append(shape.Cascades, cascadeName(key))
	}
	none := image.Image{Table: before.Table}
	oldKeys = Entry{Kind: sqlparse.Delete, Table: t.Quoted(d), Before: image.Written(t, before), After: none, Set: set, Shape: shape, Extension: OldKey}
	newKeys = Entry{Kind: sqlparse.Insert, Table: t.Quoted(d), Before: none, After: image.Written(t, after), Shape: shape, Extension: NewKey}
	return oldKeys, newKeys
}

// InverseKeyChange is like Inverse for an UPDATE, but also restores the given key columns. current holds each of rows with the
// key that it has now. Outside of PostgreSQL, there must be only one row.
func InverseKeyChange(d schema.Dialect, t *schema.Table, keyColumns []string, rows, current []image.Row) (Statement, error) {
	builders, known := dialects[d]
	if !known {
		return Statement{}, fmt.Errorf("cannot restore rows in %v", d)
	}
	set, err := newRowSet(d, t, rows, current)
	if err != nil {
		return Statement{}, err
	}
	if err := set.chooseColumns(sqlparse.Update); err != nil {
		return Statement{}, err
	}
	for i, f := range rows[0] {
		if c, _ := t.Column(f.Name); slices.Contains(keyColumns, f.Name) {
			set.columns = append(set.columns, c)
			set.fieldIndexes = append(set.fieldIndexes, i)
		}
	}
	return builders.update(set), nil
}
