package undo

import (
	"fmt"
	"slices"

	"github.com/qiao-tx/qiao/datasource/image"
	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
)

// Entry records the changes that one statement made to one table. It corresponds to Java's SQLUndoLog.
type Entry struct {
	// Kind is Insert, Update or Delete.
	Kind sqlparse.Kind
	// Table is the table's name as it appears in SQL, so it may be quoted.
	Table string
	// Before and After are the images of the rows before and after the statement. Before is empty for an INSERT, and
	// After is empty for a DELETE.
	Before, After image.Image
	// Set lists the columns that an UPDATE assigned, whether or not their values changed. It is empty but not nil for a
	// change made by the action of a foreign key. Nil stands for all columns, as in records from Java and from older
	// versions.
	Set []string
	// Settings holds the values of the session settings that the table's policies and triggers read.
	Settings map[string]string
	// Session holds PostgreSQL's role, search_path and client_encoding, if the connection that rolls back might have
	// different values. They are separate from Settings, because older readers would leave them in effect for the
	// following entries.
	Session map[string]string
	// Added is set once a TCC action of the same transaction has changed values that the statement had changed. Its key is
	// a row's position in Before and a column, such as "0 version". Its value is the total that actions have added, which
	// both images include, or Assigned. A rollback does not need it.
	Added map[string]string
	// Shape describes the table's definition at the time of the statement.
	Shape Shape
	// Extension is set if the entry must be undone in a special way. It is empty for an entry that every reader can
	// undo.
	Extension Extension
	// GoOnly is set if Java might not restore the rows exactly. It is stored in the record's Context, not in the entry.
	GoOnly bool
}

// Assigned is the value in Entry.Added for a column to which an action has assigned a value.
const Assigned = "assigned"

// NewEntry builds an entry from the complete rows before and after a statement. It keeps only the columns that a
// rollback needs.
func NewEntry(d schema.Dialect, t *schema.Table, kind sqlparse.Kind, before, after image.Image) (_ Entry, err error) {
	if kind == sqlparse.Update {
		before, err = image.Narrow(t, before, after)
		if err != nil {
			return Entry{}, err
		}
	}
	// Drop the generated columns from both images, and the unchanged columns that
	// Java reads in another form from the after image. For an UPDATE, Narrow has
	// already dropped the unchanged columns from the before image.
	before = image.Written(t, before)
	after = image.Compared(t, before, image.Written(t, after))
	// The name is quoted because Java copies it into its undo SQL unchanged.
	e := Entry{Kind: kind, Table: t.Quoted(d), Before: before, After: after, Shape: ShapeOf(t, kind, before)}
	if len(t.PrimaryKey) == 0 {
		e.Extension = Keyless
	} else if t.KeyIndex != "" {
		e.Extension = indexKey
	}
	return e, nil
}

// Extension names a way to undo an entry that Java's format cannot express. A record with such an entry is stored under
// the serializer name "qiao-v2". A reader that does not know that name or the extension leaves the record in place, and
// asks the coordinator to retry.
type Extension string

// Debit marks an UPDATE of counter columns, which several global transactions may
// change at the same time, as in "SET stock = stock - 1". It is undone by adding the
// difference between its images to the current values, instead of restoring the
// before image. Both images list their rows in the same order. A column of the
// before image that is NULL in either image is a timestamp, and not a counter.
const Debit Extension = "debit"

// Keyless marks an INSERT into a table without a key. The rollback finds the rows by comparing all of their values.
const Keyless Extension = "keyless"

// indexKey marks an entry whose rows are identified by a unique index, because the
// table has no primary key. It keeps older versions from undoing the entry, because
// they would use a primary key that is added to the table later.
const indexKey Extension = "index-key"

// extensions lists the extensions that this version can undo.
var extensions = []Extension{"", Debit, Keyless, indexKey, OldKey, NewKey, CascadedKey}

func (x Extension) check() error {
	if slices.Contains(extensions, x) {
		return nil
	}
	return fmt.Errorf("%w, or a newer Qiao (extension %q): run a service with the version that wrote it", ErrForeign, x)
}

// Context returns the metadata for the record's column "context", without the
// Compressor and Parts, which are known only when the record is stored.
func (r Record) Context() Context {
	if slices.ContainsFunc(r.Entries, func(e Entry) bool { return e.Extension != "" }) {
		return Context{Serializer: extendedSerializer}
	}
	return Context{GoOnly: slices.ContainsFunc(r.Entries, func(e Entry) bool { return e.GoOnly })}
}
