package undo

import (
	"cmp"
	"fmt"
	"hash/crc32"
	"slices"
	"strings"

	"github.com/qiao-tx/qiao/datasource/image"
	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
)

// Shape is a summary of a table's definition at the time of a statement. It is stored in the entry, so that a rollback
// can detect changes that a migration has made since. Readers that do not know it ignore it. It is zero in records from
// Java and from older versions.
type Shape struct {
	// OID is the table's schema.Table.OID.
	OID uint32 `json:"oid"`
	// Columns holds the name and the type of every column, in the table's order.
	Columns [][2]string `json:"columns"`
	// Cascades names the foreign keys whose actions the statement triggers.
	Cascades []string `json:"cascades"`
	// Hidden is set if the statement or its undo fires a trigger that the user cannot see, and that uses other tables.
	Hidden bool `json:"hidden"`
	// NoOrphans is set if the branch deleted rows of the table before this UPDATE,
	// and no rows referred to the deleted rows when the UPDATE ran. A deferred
	// foreign key would tolerate such rows (orphans) until COMMIT, and the UPDATE
	// could cascade to them.
	NoOrphans bool `json:"noOrphans"`
}

// ShapeOf returns the shape of t for a statement with the given kind and recorded before image.
func ShapeOf(t *schema.Table, kind sqlparse.Kind, before image.Image) Shape {
	const longestType = 40 // Longer types are abbreviated with a checksum, because an ENUM lists all of its values.
	s := Shape{OID: t.OID, Columns: make([][2]string, len(t.Columns))}
	for i, c := range t.Columns {
		declared := cmp.Or(c.Cast, c.DatabaseType)
		if len(declared) > longestType {
			declared = fmt.Sprintf("%.16s…%x", declared, crc32.ChecksumIEEE([]byte(declared))) // the first 16 characters and the checksum
		}
		s.Columns[i] = [2]string{c.Name, declared}
	}
	for _, r := range t.Triggers {
		if triggerFires(r, kind) && r.Name == schema.Unseen && !r.Trusted {
			s.Hidden = true
		}
	}
	// This temporary entry has no Shape, so NewCascades returns all foreign keys
	// that the statement triggers.
	for _, key := range (Entry{Kind: kind, Before: before}).NewCascades(t) {
		s.Cascades = append(s.Cascades, cascadeName(key))
	}
	return s
}

// NewCascades returns the foreign keys to t whose actions the entry's statement would trigger, but which are not in the
// entry's Shape. Such keys were added after the statement ran.
func (e Entry) NewCascades(t *schema.Table) []schema.Reference {
	if e.Kind == sqlparse.Insert || len(t.References) == 0 {
		return nil
	}
	var assigned []string // Cascades takes nil to mean a DELETE.
	if e.Kind == sqlparse.Update {
		assigned = e.Assigned()
	} else if e.Extension == OldKey {
		assigned = e.Set
	}
	return slices.DeleteFunc(t.Cascades(assigned), func(key schema.Reference) bool {
		return slices.Contains(e.Shape.Cascades, cascadeName(key))
	})
}

func cascadeName(key schema.Reference) string {
	return schema.FullName(key.Schema, key.Table) + "(" + strings.Join(key.Columns, ",") + ")"
}

// Assigned lists the columns of the before image that are not part of the key. It is never nil.
func (e Entry) Assigned() []string {
	names := []string{}
	if len(e.Before.Rows) == 0 {
		return names
	}
	for _, f := range e.Before.Rows[0] {
		if !f.Key {
			names = append(names, f.Name)
		}
	}
	return names
}

func (w *writer) shape(s Shape) {
	w.raw(`{"columns":[`)
	for i, c := range s.Columns {
		w.comma(i).raw("[").text(c[0]).raw(",").text(c[1]).raw("]")
	}
	w.raw("]")
	if s.OID != 0 {
		w.raw(`,"oid":`).number(int64(s.OID))
	}
	if s.Cascades != nil {
		w.raw(`,"cascades":`).value(s.Cascades)
	}
	if s.Hidden {
		w.raw(`,"hidden":true`)
	}
	if s.NoOrphans {
		w.raw(`,"noOrphans":true`)
	}
	w.raw("}")
}
