package undo

import (
	"fmt"
	"slices"

	"github.com/qiao-tx/qiao/datasource/image"
	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
)

// Entry is what one statement changed.
type Entry struct {
	// Kind is Insert, Update or Delete.
	Kind sqlparse.Kind
	// Table is the table's name as the statement wrote it.
	Table string
	// Before has no rows for an insert, After none for a delete.
	Before, After image.Image
	// Set lists the columns that an UPDATE assigned, whether or not they changed. It is empty for the action of a foreign
	// key. Nil stands for all columns, as in the records of Java and of older versions.
	Set []string
	// Settings are those of the session that the table's policies and triggers read.
	Settings map[string]string
	// Session has PostgreSQL's role, search_path and client_encoding, where a rollback might have others. They are not
	// among Settings, because older readers would keep them for the following entries.
	Session map[string]string
	// Shape describes the table as the statement found it.
	Shape Shape
	// Extension is "" for an entry that every reader can undo.
	Extension Extension
	// GoOnly means that Java might not restore the rows exactly. It is stored in the record's Context.
	GoOnly bool
}

// NewEntry builds an entry from the whole rows before and after a statement. It keeps only what a rollback needs.
func NewEntry(d schema.Dialect, t *schema.Table, kind sqlparse.Kind, before, after image.Image) (_ Entry, err error) {
	if kind == sqlparse.Update {
		if before, err = image.Narrow(t, before, after); err != nil {
			return Entry{}, err
		}
	}
	before = image.Written(t, before)
	after = image.Compared(t, before, image.Written(t, after))
	// The name is quoted because Java puts it into its undo SQL as it stands.
	e := Entry{Kind: kind, Table: t.Quoted(d), Before: before, After: after, Shape: ShapeOf(t, kind, before)}
	if len(t.PrimaryKey) == 0 {
		e.Extension = Keyless
	} else if t.KeyIndex != "" {
		e.Extension = indexKey
	}
	return e, nil
}

// Extension names a way to undo an entry that Java's format cannot express. A record with such an entry is stored under
// a serializer name of its own. Readers that know neither keep the record and have the coordinator retry.
type Extension string

// Debit marks an UPDATE that is undone by adding the difference of its images to the current values. Both have their
// rows in the same order. A column of the before image that is NULL in either is a timestamp, and no counter.
const Debit Extension = "debit"

// Keyless marks an INSERT into a table without a key. Its rows are found by all of their values.
const Keyless Extension = "keyless"

// indexKey marks rows whose key is a unique index. Older readers would use a primary key that the table gets later.
const indexKey Extension = "index-key"

// extensions are those that this version can undo.
var extensions = []Extension{"", Debit, Keyless, indexKey}

func (x Extension) check() error {
	if slices.Contains(extensions, x) {
		return nil
	}
	return fmt.Errorf("%w, or a newer Qiao (extension %q): run a service with the version that wrote it", ErrForeign, x)
}

// Context returns the context of the record as it is before compression and splitting.
func (r Record) Context() Context {
	if slices.ContainsFunc(r.Entries, func(e Entry) bool { return e.Extension != "" }) {
		return Context{Serializer: extendedSerializer}
	}
	return Context{GoOnly: slices.ContainsFunc(r.Entries, func(e Entry) bool { return e.GoOnly })}
}
