package plan

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
)

// Name is a table as a statement spells it.
type Name struct{ Schema, Table string }

// Relation is what the catalogue says about a Name.
type Relation struct {
	Name  Name
	Table *schema.Table
	// Temporary tables belong to the session: neither other transactions nor phase two see their rows.
	Temporary bool
	// Err says why the name is not that of a usable table. If it is an updatable view of one table, View describes it.
	Err  error
	View *sqlparse.View
}

// Relations is a list, since a statement names few.
type Relations []Relation

// named returns the zero Relation for a name that is not among them.
func (all Relations) named(schemaName, table string) Relation {
	for _, r := range all {
		if r.Name == (Name{schemaName, table}) {
			return r
		}
	}
	return Relation{}
}

// Target is a table whose rows a statement changes or locks.
type Target struct {
	Table *schema.Table
	// Statement is the part that concerns the table, with the table's own names of columns.
	Statement *sqlparse.Statement
	// View describes the key as the view shows it through which the statement goes. It is nil without a view.
	View *schema.Table
}

// Named returns the view or table that the statement's clauses refer to.
func (t Target) Named() *schema.Table { return cmp.Or(t.View, t.Table) }

func (t Target) keyless() bool { return len(t.Named().PrimaryKey) == 0 }

// Updated lists the columns that may change in existing rows. It is nil if rows are deleted.
func (t Target) Updated() []string {
	if t.Statement.Kind == sqlparse.Delete || t.Statement.Conflict == sqlparse.Replace {
		return nil
	}
	return slices.DeleteFunc(append([]string{}, t.Statement.Set...), t.Table.IsKey)
}

// Cascades returns the foreign keys that may change other rows along with the target's.
func (t Target) Cascades() []schema.Reference {
	if len(t.Table.References) == 0 {
		return nil
	}
	return t.Table.Cascades(t.Updated())
}

// Names lists the relations that the plan of a statement depends on.
func Names(st *sqlparse.Statement) []Name {
	return appendNames(make([]Name, 0, 1), st) // inlined, so that one name stays on the caller's stack
}

func appendNames(names []Name, st *sqlparse.Statement) []Name {
	for _, part := range appendParts(make([]*sqlparse.Statement, 0, 1), st) {
		names = append(names, Name{part.Schema, part.Table})
	}
	return names
}

func isJoin(st *sqlparse.Statement) bool { return st.Joined != nil && len(st.Joined.Tables) > 0 }

// appendParts splits a statement by the tables whose rows it may change or lock.
func appendParts(all []*sqlparse.Statement, st *sqlparse.Statement) []*sqlparse.Statement {
	switch {
	case !Protected(st):
		return all
	case isJoin(st):
		return append(all, st.Joined.Tables...)
	case st.Wrapped == nil || st.Head != "":
		return append(all, st)
	}
	for _, q := range st.Wrapped.Queries {
		all = append(all, q.Changes...)
	}
	return all
}

// temporary reports whether the statement concerns temporary tables only.
func (in Input) temporary() (bool, error) {
	found := 0
	for _, r := range in.Relations {
		if r.Temporary {
			found++
		}
	}
	if found > 0 && found < len(in.Relations) {
		return false, sqlparse.Refuse("a statement that changes or locks rows of temporary and other tables",
			"use a statement for each, and read the temporary table in a subquery of WHERE")
	}
	return found > 0, nil
}

func (in Input) targets() (targets []Target, err error) {
	all := appendParts(make([]*sqlparse.Statement, 0, 1), in.Statement)
	if isJoin(in.Statement) && in.Statement.Kind == sqlparse.Update {
		if all, err = in.assignedTables(); err != nil {
			return nil, err
		}
	}
	for _, st := range all {
		t, err := in.target(st)
		if err != nil {
			return nil, err
		}
		targets = append(targets, t)
	}
	return targets, nil
}

// assignedTables gives each unqualified assignment of a joined UPDATE to the table that has the column, and leaves out
// the tables that are only read. The database sees to it that no column is ambiguous.
func (in Input) assignedTables() ([]*sqlparse.Statement, error) {
	st := in.Statement
	tables := slices.Clone(st.Joined.Tables)
	for i, column := range st.Set {
		var unknown error
		owner := slices.IndexFunc(tables, func(t *sqlparse.Statement) (has bool) {
			if r := in.Relations.named(t.Schema, t.Table); r.Err != nil {
				unknown = r.Err
			} else {
				_, has = r.Table.Column(column)
			}
			return has
		})
		if owner < 0 {
			return nil, cmp.Or(unknown, fmt.Errorf("%w: none of the joined tables has a column %s", ErrColumns, column))
		}
		t := *tables[owner]
		t.Set, t.SetTo = append(slices.Clip(t.Set), column), append(slices.Clip(t.SetTo), st.SetTo[i])
		tables[owner] = &t
	}
	return slices.DeleteFunc(tables, func(t *sqlparse.Statement) bool { return len(t.Set) == 0 }), nil
}

func (in Input) target(st *sqlparse.Statement) (Target, error) {
	if err := in.Dialect.CheckSchema(st.Schema, st.Table); err != nil {
		return Target{}, err
	}
	r := in.Relations.named(st.Schema, st.Table)
	if r.View == nil || st != in.Statement || st.Joined != nil || st.Wrapped != nil || st.Head != "" && st.Conflict != 0 {
		return Target{Table: r.Table, Statement: st}, r.Err
	}
	return in.throughView(st, r)
}

// throughView targets the table beneath a view. The view must show the key, by which its rows are found in the table.
func (in Input) throughView(st *sqlparse.Statement, r Relation) (Target, error) {
	beneath, shown := map[string]string{}, map[string]string{}
	var all []string
	for _, c := range r.View.Columns {
		beneath[strings.ToLower(c.Name)], shown[strings.ToLower(c.Of)], all = c.Of, c.Name, append(all, c.Of)
	}
	complete := true
	rename := func(names []string, to map[string]string) (renamed []string) {
		for i, name := range names {
			renamed = append(renamed, to[strings.ToLower(name)])
			complete = complete && renamed[i] != ""
		}
		return renamed
	}
	on := *st
	on.Schema, on.Table, on.Alias = r.View.Schema, r.View.Table, st.Qualifier()
	on.Equalities = slices.Clone(st.Equalities)
	for i, e := range on.Equalities {
		on.Equalities[i].Column = beneath[strings.ToLower(e.Column)]
	}
	on.KeyLists = slices.Clone(st.KeyLists)
	for i, l := range on.KeyLists {
		on.KeyLists[i].Columns = nil
		for _, name := range l.Columns {
			on.KeyLists[i].Columns = append(on.KeyLists[i].Columns, beneath[strings.ToLower(name)])
		}
	}
	if on.Columns, on.Set = rename(st.Columns, beneath), rename(st.Set, beneath); st.Kind == sqlparse.Insert && st.Columns == nil {
		on.Columns = all
	}
	t, err := in.target(&on)
	if err != nil {
		return t, fmt.Errorf("the view %s: %w", st.Table, err)
	}
	t.View = &schema.Table{Schema: st.Schema, Name: st.Table, PrimaryKey: rename(t.Table.PrimaryKey, shown)}
	for i, name := range t.Table.PrimaryKey {
		c, _ := t.Table.Column(name)
		c.Name = t.View.PrimaryKey[i]
		t.View.Columns = append(t.View.Columns, c)
	}
	if !complete && (t.Table.KeyIndex != "" || t.keyless()) {
		t.View.PrimaryKey = nil // locking reads, and work that is never undone, go on without
	} else if !complete {
		return t, r.Err
	}
	return t, nil
}
