package plan

import (
	"fmt"

	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
)

// Cascaded returns what a foreign key does to the referring rows when these columns of their parent are updated, or,
// if updated is nil, when it is deleted.
func Cascaded(key schema.Reference, updated []string) *sqlparse.Statement {
	if updated == nil && key.OnDelete == schema.Cascade {
		return &sqlparse.Statement{Kind: sqlparse.Delete}
	}
	return &sqlparse.Statement{Kind: sqlparse.Update, Set: key.Columns}
}

// CascadeRefusal is why AT refuses a change once foreign keys carry it to rows of a table.
type CascadeRefusal struct {
	Table string
	Err   error
}

// CascadeRefusals follows a change through all levels of foreign keys, as the executor would if each led to rows. An
// error of lookup counts as a refusal.
func CascadeRefusals(table *schema.Table, updated []string, lookup func(schema.Reference) (*schema.Table, error)) (all []CascadeRefusal) {
	seen := map[string]bool{}
	var walk func(*schema.Table, []string)
	walk = func(parent *schema.Table, updated []string) {
		for _, key := range parent.Cascades(updated) {
			name, change := schema.FullName(key.Schema, key.Table), Cascaded(key, updated)
			id := fmt.Sprintf("%q %q %t", name, change.Set, updated == nil)
			if seen[id] {
				continue
			}
			seen[id] = true
			child, err := lookup(key)
			if err == nil && key.Policies && updated != nil {
				err = HiddenCascade(key)
			} else if err == nil {
				err = Target{Table: child, Statement: change}.CheckUndoable()
			}
			if err != nil {
				all = append(all, CascadeRefusal{name, err})
			} else {
				walk(child, change.Set)
			}
		}
	}
	walk(table, updated)
	return all
}

// HiddenCascade is the refusal of a change that a foreign key may carry to rows which the session cannot see.
func HiddenCascade(key schema.Reference) error {
	return sqlparse.Refuse("a foreign key may change rows of table "+key.Table+" that row-level security hides",
		"use a role with BYPASSRLS for this data source, or a foreign key without actions")
}
