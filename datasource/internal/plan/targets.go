package plan

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
)

// Name is the name of a table or view as it is written in a statement.
type Name struct{ Schema, Table string }

// Relation holds the result of looking up a Name in the database's catalogue.
type Relation struct {
	Name  Name
	Table *schema.Table
	// Temporary is true for a temporary table. Its rows need no protection, because neither other transactions nor
	// phase two can see them.
	Temporary bool
	// Err is the reason why the name does not refer to a table that AT can use.
	Err error
	// View is set, in addition to Err, if the name refers to an updatable view of one table.
	View *sqlparse.View
}

// Relations holds the relations of one statement. It is a slice rather than a map, because a statement names only a
// few.
type Relations []Relation

// find returns the relation with the given name, or the zero Relation if there is none.
func (all Relations) find(schemaName, table string) Relation {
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
	// Statement is the part of the statement that concerns this table. It uses the table's own column names, even if
	// the statement goes through a view.
	Statement *sqlparse.Statement
	// View describes the view that the statement goes through, with only the primary key columns, under their names in
	// the view. It is nil if the statement names the table directly.
	View *schema.Table
	// ChangesKeys is set by the executor once the before image has shown that the statement changes primary keys.
	ChangesKeys bool
}

// Named returns the view or table that the statement's clauses refer to.
func (t Target) Named() *schema.Table { return cmp.Or(t.View, t.Table) }

// keyless reports whether the target has no primary key, or is used through a view that does not expose it.
func (t Target) keyless() bool { return len(t.Named().PrimaryKey) == 0 }

// Updated returns the columns that the statement may change in existing rows, with key columns only if
// ChangesKeys is set. It returns nil if the statement deletes or replaces rows, and a non-nil
// slice otherwise, even if that is empty.
func (t Target) Updated() []string {
	if t.Statement.Kind == sqlparse.Delete || t.Statement.Conflict == sqlparse.Replace {
		return nil
	}
	if t.ChangesKeys {
		return t.Statement.Set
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

// Names returns the tables and views that the caller must look up for Input.Relations before it plans the statement.
func Names(st *sqlparse.Statement) []Name {
	// Names is small enough to be inlined, so a slice with one name stays on the caller's stack.
	return appendNames(make([]Name, 0, 1), st)
}

func appendNames(names []Name, st *sqlparse.Statement) []Name {
	for _, part := range appendParts(make([]*sqlparse.Statement, 0, 1), st) {
		names = append(names, Name{part.Schema, part.Table})
	}
	return names
}

func isJoin(st *sqlparse.Statement) bool { return st.Joined != nil && len(st.Joined.Tables) > 0 }

// appendParts appends one statement for each table whose rows st may change or lock.
func appendParts(all []*sqlparse.Statement, st *sqlparse.Statement) []*sqlparse.Statement {
	switch {
	case !Protected(st):
		return all
	case isJoin(st):
		return append(all, st.Joined.Tables...)
	case st.Wrapped == nil || st.Head != "": // an ordinary statement, as opposed to a MERGE or a WITH clause that writes
		return append(all, st)
	}
	for _, q := range st.Wrapped.Queries {
		all = append(all, q.Changes...)
	}
	return all
}

// usesOnlyTemporaryTables reports whether the statement uses only temporary tables. It refuses a statement that mixes temporary and
// regular tables.
func (in Input) usesOnlyTemporaryTables() (bool, error) {
	temporaryCount := 0
	for _, r := range in.Relations {
		if r.Temporary {
			temporaryCount++
		}
	}
	if temporaryCount > 0 && temporaryCount < len(in.Relations) {
		return false, sqlparse.Refuse("a statement that changes or locks rows of temporary and other tables",
			"use a statement for each, and read the temporary table in a subquery of WHERE")
	}
	return temporaryCount > 0, nil
}

// targets returns a target for each table whose rows the statement changes or locks.
func (in Input) targets() (targets []Target, err error) {
	parts := appendParts(make([]*sqlparse.Statement, 0, 1), in.Statement)
	if isJoin(in.Statement) && in.Statement.Kind == sqlparse.Update {
		parts, err = in.assignedTables()
		if err != nil {
			return nil, err
		}
	}
	for _, st := range parts {
		t, err := in.target(st)
		if err != nil {
			return nil, err
		}
		targets = append(targets, t)
	}
	return targets, nil
}

// assignedTables returns the tables that an UPDATE with joins changes, omitting tables that it only reads. It
// attributes each unqualified assignment to the table that has the column. Ambiguous column names need no check here,
// because the database rejects them.
func (in Input) assignedTables() ([]*sqlparse.Statement, error) {
	st := in.Statement
	tables := slices.Clone(st.Joined.Tables)
	for i, column := range st.Set {
		var lookupErr error
		owner := slices.IndexFunc(tables, func(t *sqlparse.Statement) bool {
			r := in.Relations.find(t.Schema, t.Table)
			if r.Err != nil {
				lookupErr = r.Err
				return false
			}
			_, hasColumn := r.Table.Column(column)
			return hasColumn
		})
		if owner < 0 {
			return nil, cmp.Or(lookupErr, fmt.Errorf("%w: none of the joined tables has a column %s", ErrColumns, column))
		}
		t := *tables[owner]
		t.Set = append(slices.Clip(t.Set), column)
		t.SetTo = append(slices.Clip(t.SetTo), st.SetTo[i])
		tables[owner] = &t
	}
	return slices.DeleteFunc(tables, func(t *sqlparse.Statement) bool { return len(t.Set) == 0 }), nil
}

// target returns the target for st, which is the planned statement or one of its parts.
func (in Input) target(st *sqlparse.Statement) (Target, error) {
	if err := in.Dialect.CheckSchema(st.Schema, st.Table); err != nil {
		return Target{}, err
	}
	r := in.Relations.find(st.Schema, st.Table)

	// AT follows a view only in a simple statement. Otherwise r.Err refuses the view.
	isSimple := st == in.Statement && st.Joined == nil && st.Wrapped == nil
	isUpsertWithReturning := st.Head != "" && st.Conflict != 0
	if r.View == nil || !isSimple || isUpsertWithReturning {
		return Target{Table: r.Table, Statement: st}, r.Err
	}
	return in.throughView(st, r)
}

// throughView returns the target for the underlying table of a view, with the statement's column names translated. The
// view must expose the primary key, because AT finds the view's rows in the table by that key.
func (in Input) throughView(st *sqlparse.Statement, r Relation) (Target, error) {
	viewToTable := map[string]string{} // maps the view's column names, in lower case, to the table's
	tableToView := map[string]string{} // maps the table's column names, in lower case, to the view's
	var tableColumns []string
	for _, c := range r.View.Columns {
		viewToTable[strings.ToLower(c.Name)] = c.Of
		tableToView[strings.ToLower(c.Of)] = c.Name
		tableColumns = append(tableColumns, c.Of)
	}
	allTranslated := true // becomes false if rename finds no translation for a name
	rename := func(names []string, to map[string]string) (renamed []string) {
		for i, name := range names {
			renamed = append(renamed, to[strings.ToLower(name)])
			allTranslated = allTranslated && renamed[i] != ""
		}
		return renamed
	}

	// Translate the statement, so that it refers to the table.
	translated := *st
	translated.Schema, translated.Table = r.View.Schema, r.View.Table
	translated.Alias = st.Qualifier()
	translated.Equalities = slices.Clone(st.Equalities)
	for i, e := range translated.Equalities {
		translated.Equalities[i].Column = viewToTable[strings.ToLower(e.Column)]
	}
	translated.KeyLists = slices.Clone(st.KeyLists)
	for i, l := range translated.KeyLists {
		translated.KeyLists[i].Columns = nil
		for _, name := range l.Columns {
			translated.KeyLists[i].Columns = append(translated.KeyLists[i].Columns, viewToTable[strings.ToLower(name)])
		}
	}
	translated.Columns = rename(st.Columns, viewToTable)
	translated.Set = rename(st.Set, viewToTable)
	if st.Kind == sqlparse.Insert && st.Columns == nil {
		translated.Columns = tableColumns
	}
	t, err := in.target(&translated)
	if err != nil {
		return t, fmt.Errorf("the view %s: %w", st.Table, err)
	}

	// Describe the table's primary key as the view exposes it.
	t.View = &schema.Table{Schema: st.Schema, Name: st.Table, PrimaryKey: rename(t.Table.PrimaryKey, tableToView)}
	for i, name := range t.Table.PrimaryKey {
		c, _ := t.Table.Column(name)
		c.Name = t.View.PrimaryKey[i]
		t.View.Columns = append(t.View.Columns, c)
	}
	if allTranslated {
		return t, nil
	}
	// The view lacks a column that AT needs, such as a part of the key. If the table
	// has a declared primary key, r.Err refuses the view.
	if t.Table.KeyIndex != "" || t.keyless() {
		t.View.PrimaryKey = nil // Treat the target as keyless. Locking reads and LocksOnly work can still run on it.
		return t, nil
	}
	return t, r.Err
}
