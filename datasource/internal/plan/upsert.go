package plan

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
)

// upsert plans an INSERT that updates, replaces or skips conflicting rows.
func (p Plan) upsert() (_ Plan, err error) {
	t, caps := p.Targets[0], p.Dialect.Capabilities()
	st := t.Statement
	if p.Conflicts, err = p.conflicts(t); err != nil {
		if st.Wrapped != nil {
			return p.writableCTE()
		}
		return p, err
	}
	if caps.AutoIncrement && !p.zeroKnown {
		stored := p
		stored.zeroIsKey = true
		if more, err := stored.conflicts(t); err == nil && len(more) > len(p.Conflicts) {
			p.Strategy = AskZero
			return p, nil
		}
	}
	switch searched := len(p.searchedRows()); {
	case st.Head != "":
		if p.Strategy = UpsertReturning; st.Wrapped != nil {
			if cte, err := p.writableCTE(); err == nil {
				p.Fallback = &cte
			}
		}
	case p.selected && searched < len(st.Rows) && (searched > 0 || !caps.AutoIncrement):
		// Other transactions may take keys between those that it generates.
		return p, sqlparse.Refuse("an INSERT … SELECT that changes, replaces or skips rows, "+
			"some of whose own rows have no value in any unique index", sqlparse.RemedyValues)
	case searched == 0:
		return p.insertByKeys()
	default:
		p.Strategy = Upsert
	}
	return p, nil
}

// searchedRows returns the set of new rows that have values in some unique index.
func (p Plan) searchedRows() map[int]bool {
	rows := map[int]bool{}
	for _, c := range p.Conflicts {
		rows[c.Row] = true
	}
	return rows
}

// Guardable reports whether an upsert lists its rows, has exact searches for them, and stops at an error in an assignment.
func (p Plan) Guardable() bool {
	st, seen := p.Statement, map[string]int{}
	for _, c := range p.Conflicts {
		// The usual collations ignore letter case and trailing spaces.
		search := strings.ToLower(strings.ReplaceAll(fmt.Sprintf("%v %#v", c.Columns, c.Values), " ", ""))
		if row, ok := seen[search]; ok && row != c.Row {
			return false // its own rows conflict, and a failed attempt would use up generated keys
		}
		seen[search] = c.Row
	}
	return st.Selected == nil && p.Targets[0].View == nil && (st.Conflict == sqlparse.Skip || !st.Ignores) &&
		!slices.ContainsFunc(p.Conflicts, func(c Conflict) bool { return c.Inexact != nil })
}

// ReplaceableID returns the AUTO_INCREMENT primary key of an upsert that generates all its values, if it has the same
// effect when a row has the key of the one that it updates.
func (p Plan) ReplaceableID() (column string, ok bool) {
	table, st := p.Targets[0].Table, p.Statement
	if p.Strategy != Upsert || st.Conflict != sqlparse.Change || len(table.PrimaryKey) != 1 || len(table.Triggers) > 0 ||
		slices.ContainsFunc(p.Conflicts, func(c Conflict) bool { return c.Primary }) {
		return "", false
	}
	for i, name := range st.Set {
		kind := st.SetTo[i].Kind
		computed := kind != sqlparse.ValueSame && kind != sqlparse.ValueInserted
		if computed && len(st.Rows) > 1 && table.IsUnique(name) && !table.IsKey(name) {
			return "", false // an earlier row may change which one a later row meets
		}
	}
	c, _ := table.Column(table.PrimaryKey[0])
	return c.Name, c.AutoIncrement
}

// NewKeys returns the keys of an upsert's rows if it inserts all of them, as for InsertByKeys.
func (p Plan) NewKeys() (keys [][]any, generated int, err error) { return p.insertedKeys(p.Targets[0]) }

// MayMissConflicts reports whether new rows can conflict by a value that the database computes, such as CURRENT_DATE.
func (p Plan) MayMissConflicts() bool {
	t := p.Targets[0]
	computed := func(u schema.UniqueColumn) bool {
		c, _ := t.Table.Column(u.Name)
		return unknownPart(t.Table, u) != "" || u.Defaults && c.Default == nil &&
			slices.ContainsFunc(t.Statement.Rows, func(row []sqlparse.Value) bool {
				return valueOf(t.InsertColumns(), row, u.Name).Kind == sqlparse.ValueDefault
			})
	}
	return slices.ContainsFunc(t.Table.Unique, func(key schema.UniqueKey) bool { return slices.ContainsFunc(key.Columns, computed) })
}

// UnsearchedKeys returns the keys of an upsert's rows that no search finds, as the database generates a part of them.
// ORMs mix such rows with existing ones to save a list. Their keys are consecutive only if no other row uses one up or
// raises the counter, so each of the others must give its key, and be among conflicting.
func (p Plan) UnsearchedKeys(conflicting map[int]bool) (keys [][]any, generated int, err error) {
	t, searched := p.Targets[0], p.searchedRows()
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
		if err != nil || (key[generated] == nil) == searched[i] || searched[i] != conflicting[i] {
			return nil, 0, cmp.Or[error](err, refusal)
		}
		if !searched[i] {
			keys = append(keys, key)
		}
	}
	return keys, generated, nil
}
