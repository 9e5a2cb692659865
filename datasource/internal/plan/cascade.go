package plan

import (
	"fmt"

	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
)

// Cascaded returns the DELETE or UPDATE that a foreign key action effectively runs on the referring rows. updated lists
// the parent's updated columns, and is nil if the parent row is deleted.
func Cascaded(key schema.Reference, updated []string) *sqlparse.Statement {
	if updated == nil && key.OnDelete == schema.Cascade {
		return &sqlparse.Statement{Kind: sqlparse.Delete}
	}
	return &sqlparse.Statement{Kind: sqlparse.Update, Set: key.Columns}
}

// CascadeRefusal holds the error with which AT refuses a statement if a foreign key cascades to rows of Table.
type CascadeRefusal struct {
	Table string
	Err   error
}

// CascadeRefusals returns all refusals that a change of table could meet through foreign keys. It follows every level
// of foreign keys, as the executor would if each key had referring rows. updated is nil for a delete. lookup returns
// the child table of a key, and its errors count as refusals.
func CascadeRefusals(table *schema.Table, updated []string, lookup func(schema.Reference) (*schema.Table, error)) (all []CascadeRefusal) {
	seen := map[string]bool{} // the changes that have been checked, because foreign keys may form cycles
	var walk func(*schema.Table, []string)
	walk = func(parent *schema.Table, updated []string) {
		for _, key := range parent.Cascades(updated) {
			name := schema.FullName(key.Schema, key.Table)
			change := Cascaded(key, updated)
			// id identifies the child table, its assigned columns, and whether the
			// parent is deleted.
			id := fmt.Sprintf("%q %q %t", name, change.Set, updated == nil)
			if seen[id] {
				continue
			}
			seen[id] = true
			child, err := lookup(key)
			switch {
			case err != nil: // The lookup's error is the refusal.
			case key.Policies && updated != nil: // The child table has row-level security.
				err = HiddenCascade(key)
			default:
				err = Target{Table: child, Statement: change}.CheckUndoable()
			}
			if err != nil {
				all = append(all, CascadeRefusal{Table: name, Err: err})
				continue
			}
			walk(child, change.Set)
		}
	}
	walk(table, updated)
	return all
}

// HiddenCascade returns the refusal for a change that a foreign key may cascade to rows hidden by row-level security.
func HiddenCascade(key schema.Reference) error {
	return sqlparse.Refuse("a foreign key may change rows of table "+key.Table+" that row-level security hides",
		"use a role with BYPASSRLS for this data source, or a foreign key without actions")
}
