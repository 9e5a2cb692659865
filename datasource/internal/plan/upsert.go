package plan

import (
	"fmt"
	"slices"
	"strings"

	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
)

// planUpsert plans an INSERT that updates, replaces or skips conflicting rows. A
// rollback needs the old values of those rows, so AT searches for them first. A
// search (Conflict) looks up one row of the INSERT in one unique index.
func (p Plan) planUpsert() (_ Plan, err error) {
	t := p.Targets[0]
	caps := p.Dialect.Capabilities()
	st := t.Statement
	p.Conflicts, err = p.conflictSearches(t)
	if err != nil {
		if st.Wrapped != nil { // PostgreSQL can do without searches, by running the statement inside a WITH clause.
			return p.planWritableCTE()
		}
		return p, err
	}

	// Ask how the session treats 0 in an AUTO_INCREMENT column only if that changes the searches.
	if caps.AutoIncrement && !p.zeroKnown {
		withZeroAsKey := p
		withZeroAsKey.zeroIsKey = true
		if more, err := withZeroAsKey.conflictSearches(t); err == nil && len(more) > len(p.Conflicts) {
			p.Strategy = AskZero
			return p, nil
		}
	}

	searchedRowCount := len(p.searchedRows())
	switch {
	case st.Head != "": // The statement has a RETURNING clause to which AT can add columns.
		p.Strategy = UpsertReturning
		if st.Wrapped != nil {
			if cte, err := p.planWritableCTE(); err == nil {
				p.Fallback = &cte
			}
		}
	case p.selected && searchedRowCount < len(st.Rows) && (searchedRowCount > 0 || !caps.AutoIncrement):
		// The rows without a search cannot be found by their generated keys either, because other transactions may take
		// keys in between.
		return p, sqlparse.Refuse("an INSERT … SELECT that changes, replaces or skips rows, "+
			"some of whose own rows have no value in any unique index", sqlparse.RemedyValues)
	case searchedRowCount == 0: // No row has a value by which it could conflict.
		return p.planInsertByKeys()
	default:
		p.Strategy = Upsert
	}
	return p, nil
}

// searchedRows returns the positions of the INSERT's rows that have at least one search, because they have values in a
// unique index.
func (p Plan) searchedRows() map[int]bool {
	rows := map[int]bool{}
	for _, c := range p.Conflicts {
		rows[c.Row] = true
	}
	return rows
}

// Guardable reports whether the executor can add a guard to an upsert. A guard is an assignment that fails the
// statement if it conflicts with a row that AT has not locked. The upsert must list its rows in VALUES, have only exact
// searches, and not ignore errors in its assignments.
func (p Plan) Guardable() bool {
	st := p.Statement
	seen := map[string]int{}
	for _, c := range p.Conflicts {
		// Normalize the values, because the usual collations ignore letter case and trailing spaces.
		search := strings.ToLower(strings.ReplaceAll(fmt.Sprintf("%v %#v", c.Columns, c.Values), " ", ""))
		if row, ok := seen[search]; ok && row != c.Row {
			// Two of the INSERT's own rows conflict. The guard would fail, and the failed run would waste generated
			// keys.
			return false
		}
		seen[search] = c.Row
	}
	assignmentsMayFail := st.Conflict == sqlparse.Skip || !st.Ignores // A statement that only skips has no assignments.
	if st.Selected != nil || p.Targets[0].View != nil || !assignmentsMayFail {
		return false
	}
	return !slices.ContainsFunc(p.Conflicts, func(c Conflict) bool { return c.Inexact != nil })
}

// ReplaceableID returns the AUTO_INCREMENT primary key column of an upsert that lets the server generate all its keys.
// ok is true if giving a row the key of the existing row that it updates would not change the statement's effect.
func (p Plan) ReplaceableID() (column string, ok bool) {
	table := p.Targets[0].Table
	st := p.Statement
	if p.Strategy != Upsert || st.Conflict != sqlparse.Change {
		return "", false
	}
	if len(table.PrimaryKey) != 1 || len(table.Triggers) > 0 {
		return "", false
	}
	if slices.ContainsFunc(p.Conflicts, func(c Conflict) bool { return c.Primary }) {
		return "", false // A row gives its own primary key.
	}
	for i, name := range st.Set {
		kind := st.SetTo[i].Kind
		computed := kind != sqlparse.ValueSame && kind != sqlparse.ValueInserted
		if computed && len(st.Rows) > 1 && table.IsUnique(name) && !table.IsKey(name) {
			return "", false // An earlier row's update may change which existing row a later row conflicts with.
		}
	}
	c, _ := table.Column(table.PrimaryKey[0])
	return c.Name, c.AutoIncrement
}

// NewKeys returns the primary keys that an upsert's rows get if none of them conflicts. The results have the same
// meaning as the fields Keys and Generated.
func (p Plan) NewKeys() (keys [][]any, generated int, err error) { return p.insertedKeys(p.Targets[0]) }

// MayMissConflicts reports whether new rows can conflict by a value that the database computes, such as CURRENT_DATE.
func (p Plan) MayMissConflicts() bool {
	t := p.Targets[0]
	isComputed := func(u schema.UniqueColumn) bool {
		if whyPartUnknown(t.Table, u) != "" {
			return true
		}
		c, _ := t.Table.Column(u.Name)
		hasComputedDefault := u.Defaults && c.Default == nil
		takesDefault := func(row []sqlparse.Value) bool {
			return valueOf(t.InsertColumns(), row, u.Name).Kind == sqlparse.ValueDefault
		}
		return hasComputedDefault && slices.ContainsFunc(t.Statement.Rows, takesDefault)
	}
	return slices.ContainsFunc(t.Table.Unique, func(key schema.UniqueKey) bool { return slices.ContainsFunc(key.Columns, isComputed) })
}

// UnsearchedKeys returns the primary keys of an upsert's rows that have no search, because the database generates part
// of their key. ORMs produce these statements when they save a list that mixes new and existing objects. generated is
// the position of the generated column, which is nil in each key.
//
// The generated keys are consecutive only if no other row of the statement uses up a key or raises the auto-increment
// counter. So each of the other rows must give its key explicitly and conflict with an existing row. conflicting holds
// the positions of the rows that do. Otherwise the statement is refused.
func (p Plan) UnsearchedKeys(conflicting map[int]bool) (keys [][]any, generated int, err error) {
	t := p.Targets[0]
	searched := p.searchedRows()
	if len(searched) == len(t.Statement.Rows) {
		return nil, -1, nil
	}
	refusal := sqlparse.Refuse("an INSERT that changes, replaces or skips rows, some of whose own rows have no value in any unique index",
		"insert those with a statement of their own")
	generated = slices.IndexFunc(t.Table.PrimaryKey, func(name string) bool {
		c, _ := t.Table.Column(name)
		return c.AutoIncrement
	})
	if generated < 0 || !p.Dialect.Capabilities().AutoIncrement {
		return nil, 0, refusal
	}
	for i, row := range t.Statement.Rows {
		key, err := p.rowKey(t, row)
		if err != nil {
			return nil, 0, err
		}
		// A row must either have an explicit key, a search and a conflict, or none of the three.
		hasExplicitKey := key[generated] != nil
		if hasExplicitKey != searched[i] || searched[i] != conflicting[i] {
			return nil, 0, refusal
		}
		if !searched[i] {
			keys = append(keys, key)
		}
	}
	return keys, generated, nil
}
