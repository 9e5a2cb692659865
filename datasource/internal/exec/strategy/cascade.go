package strategy

import (
	"context"
	"fmt"
	"slices"

	"github.com/qiao-tx/qiao/datasource/image"
	"github.com/qiao-tx/qiao/datasource/internal/plan"
	"github.com/qiao-tx/qiao/datasource/internal/rowread"
	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
)

// cascade holds the rows that foreign key actions, such as ON DELETE CASCADE, may change along with the rows of a
// statement. The database does not report these changes, but a rollback must undo them too.
//
// findCascade finds and locks the rows before the statement runs, and saves them as
// a before image. Afterwards, record reads each row again to see how it changed. The
// change is not predicted, because several foreign keys may lead to the same row.
type cascade struct {
	// step is the statement, with its plan and its connection.
	step *Step
	// sets holds the before image of each affected table. Tables that are fewer foreign keys away from the statement's
	// table come first.
	sets []rowSet
	// listed holds the keys of the rows in sets and of the statement's own rows, so that no row is recorded twice.
	listed rowFilter
	// edges are the foreign keys that update rows, with those nearest to the statement's table first.
	edges []foreignKeyEdge
	// onlyUpdates is true if the statement deletes no rows. A row that is missing afterwards must then have a new
	// primary key.
	onlyUpdates bool
	// deletesOwnRows is true if one of the statement's rows is deleted by a cascade from another of its rows. The
	// server's count of affected rows may omit that row.
	deletesOwnRows bool
	// selfUpdates is true if a foreign key updates rows of the statement's own table.
	selfUpdates bool
	// secured lists the tables with row-level security that foreign keys may change.
	secured []securedTable
}

// rowSet holds rows of one table that are about to be updated or deleted.
type rowSet struct {
	table *schema.Table
	rows  image.Image
	// updated lists the columns that may change. It is nil if the rows are deleted.
	updated []string
}

// id returns a string that identifies the table and the kind of change, for use as a map key.
func (r rowSet) id() string {
	return fmt.Sprintf("%q %t %q", r.table.FullName(), r.updated == nil, r.updated)
}

// foreignKeyEdge represents a foreign key that updates the child rows when the parent rows are updated or deleted.
type foreignKeyEdge struct {
	parent, child rowSet
	key           schema.Reference
}

// changesPrimaryKey reports whether the foreign key changes the primary key of the child rows.
func (e foreignKeyEdge) changesPrimaryKey() bool {
	return slices.ContainsFunc(e.key.Columns, e.child.table.IsKey)
}

// referenceReader returns a reader for checking which foreign keys refer to given
// rows. Step.Reader is meant for queries that save rows for the undo record. This
// reader sends its queries directly on the session instead.
func (s *Step) referenceReader() rowread.Reader {
	return rowread.Reader{Dialect: s.dialect, Session: s.Session}
}

// findCascade finds and locks all rows that foreign keys may change along with the given rows of t. It follows the
// foreign keys breadth-first. If nothing refers to the rows, it costs at most one query.
func findCascade(ctx context.Context, s *Step, t plan.Target, rows image.Image) (*cascade, error) {
	own := rowSet{t.Table, rows, t.Updated()}
	c := &cascade{step: s, onlyUpdates: own.updated != nil}
	if len(t.Cascades()) == 0 {
		return c, checkNotValidConstraints(ctx, s, own)
	}
	// If the transaction has deleted parent rows earlier, note whether other rows
	// still refer to them.
	if c.onlyUpdates {
		if err := s.noteOrphans(ctx, t.Table, t.Cascades()); err != nil {
			return nil, err
		}
	}

	var seen rowFilter
	seen.addNew(own.id(), own)
	c.listed.addNew(t.Table.FullName(), own) // Keep the statement's own rows out of c.sets, because the strategy records them.
	for queue := []rowSet{own}; len(queue) > 0; queue = queue[1:] {
		parent := queue[0]
		if err := checkNotValidConstraints(ctx, s, parent); err != nil {
			return nil, err
		}
		// Get the foreign keys that act on this change, and keep only those by which
		// some row refers to the parent rows.
		keys, err := c.watchSecured(ctx, parent)
		if err != nil {
			return nil, err
		}
		keys, err = s.referenceReader().Referenced(ctx, parent.table, parent.rows, keys)
		if err != nil {
			return nil, err
		}
		for _, key := range keys {
			child, err := readChildren(ctx, s, parent, key)
			if err != nil {
				return nil, err
			}
			fresh := seen.addNew(child.id(), child)
			ownTable := child.table.FullName() == t.Table.FullName()
			if child.updated != nil {
				c.edges = append(c.edges, foreignKeyEdge{parent, child, key})
				c.selfUpdates = c.selfUpdates || ownTable
			} else if ownTable && len(fresh) < len(child.rows.Rows) {
				// The cascade deletes a row of the statement's table that has been seen before.
				c.deletesOwnRows = true
			}
			child.rows.Rows = fresh
			if len(fresh) > 0 {
				queue = append(queue, child)
				c.add(child)
			}
		}
	}
	return c, nil
}

// add merges the rows of set into c.sets, skipping rows that are already listed.
func (c *cascade) add(set rowSet) {
	name := set.table.FullName()
	set.rows.Rows = c.listed.addNew(name, set)
	if i := slices.IndexFunc(c.sets, func(r rowSet) bool { return r.table.FullName() == name }); i >= 0 {
		c.sets[i].rows.Rows = append(c.sets[i].rows.Rows, set.rows.Rows...)
	} else {
		c.sets = append(c.sets, set)
	}
}

// rowFilter removes duplicate rows from several named lists.
type rowFilter map[listedRow]bool

// listedRow identifies a row by the name of its list, and by a text that encodes its primary key.
type listedRow struct{ list, primaryKey string }

// addNew adds the rows of set to the named list, and returns the rows that the list did not contain yet.
func (f *rowFilter) addNew(list string, set rowSet) (fresh []image.Row) {
	if *f == nil {
		*f = rowFilter{}
	}
	for _, row := range set.rows.Rows {
		id := listedRow{list: list}
		for _, name := range set.table.PrimaryKey {
			field, _ := row.Field(name)
			// Encode each value's Go type and its Go syntax, such as int64 5.
			id.primaryKey += fmt.Sprintf("%T %#[1]v,", field.Value)
		}
		if !(*f)[id] {
			(*f)[id] = true
			fresh = append(fresh, row)
		}
	}
	return fresh
}

// readChildren reads and locks the rows that one foreign key changes when the parent rows change. It refuses the
// statement if a rollback could not undo that change of the child table.
func readChildren(ctx context.Context, s *Step, parent rowSet, key schema.Reference) (child rowSet, err error) {
	change := plan.Cascaded(key, parent.updated)
	table, err := s.lookupUndoableChild(ctx, key, change)
	s.RefusedByCache = err != nil // A stale cached schema may be the cause, so the executor may reload it and retry.
	if err != nil {
		action := "ON UPDATE"
		if parent.updated == nil {
			action = "ON DELETE"
		}
		return child, fmt.Errorf("rows of table %s refer to rows of table %s, with which the foreign key changes them (%s): %w",
			schema.FullName(key.Schema, key.Table), parent.table.Name, action, err)
	}

	if err := s.readSettings(ctx, table); err != nil {
		return child, err
	}
	s.Verify(table, change.Set) // Schedule the check that the child table's cached schema is current.
	rows, err := s.Reader.ForChange(table, change.Set).Referring(ctx, parent.table, parent.rows, key, table, image.Columns(table))
	return rowSet{table, rows, change.Set}, err
}

// lookupUndoableChild calls lookupChild, and returns a refusal if a rollback could not undo change in the child table.
func (s *Step) lookupUndoableChild(ctx context.Context, key schema.Reference, change *sqlparse.Statement) (*schema.Table, error) {
	table, err := s.lookupChild(ctx, key)
	if err != nil {
		return nil, err
	}
	target := plan.Target{Table: table, Statement: change}
	statementChangesKeys := slices.ContainsFunc(s.Targets, func(t plan.Target) bool { return t.ChangesKeys })
	target.ChangesKeys = statementChangesKeys && slices.ContainsFunc(change.Set, table.IsKey)
	if err := target.CheckLeftovers(); err != nil && !s.LocksOnly {
		return table, err
	}
	return table, target.CheckUndoable()
}

// lookupChild returns the child table of a foreign key, which is the table that holds the referring rows.
func (s *Step) lookupChild(ctx context.Context, key schema.Reference) (*schema.Table, error) {
	if s.dialect.CheckSchema(key.Schema, key.Table) != nil {
		return nil, sqlparse.Refuse("row locks cover only the database of the data source",
			"change or delete the rows of "+schema.FullName(key.Schema, key.Table)+" first")
	}
	return s.Lookup(ctx, s.Session.Path(), plan.Name{Schema: key.Schema, Table: key.Table})
}

// checkNotValidConstraints refuses to delete or correct a row that violates a constraint that was added with NOT VALID.
// Existing rows were never checked against that constraint. A rollback could not write the old row back, because the
// constraint does apply to new writes.
func checkNotValidConstraints(ctx context.Context, s *Step, set rowSet) error {
	for _, constraint := range set.table.Unproven { // the constraints that are NOT VALID
		isUpdated := func(column string) bool { return slices.Contains(set.updated, column) }
		affected := set.updated == nil || slices.ContainsFunc(constraint.Columns, isUpdated)
		if !affected {
			continue
		}
		keys, err := rowread.Keys(set.table, set.rows)
		if err != nil {
			return err
		}
		if len(keys) == 0 {
			return nil
		}
		where, args := s.dialect.WhereKeys("", set.table, keys)
		found, err := s.Session.Query(ctx, "SELECT 1 FROM "+set.table.Quoted(s.dialect.ID())+" AS "+s.dialect.Quote("qiao:row")+
			" WHERE ("+where+") AND "+constraint.Violated+" LIMIT 1", args...)
		if err != nil {
			return fmt.Errorf("look for rows of table %s that violate the constraint %s: %w", set.table.Name, constraint.Name, err)
		}
		if len(found) > 0 {
			return sqlparse.Refuse(fmt.Sprintf("table %s: a row violates the constraint %s, which was added with NOT VALID, "+
				"so no rollback could write it again", set.table.Name, constraint.Name), "correct or delete such rows outside global transactions")
		}
	}
	return nil
}
