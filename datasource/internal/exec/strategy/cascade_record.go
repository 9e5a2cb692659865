package strategy

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/qiao-tx/qiao/datasource/image"
	"github.com/qiao-tx/qiao/datasource/internal/sidepool"
	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
)

// A cascade holds the rows that foreign key actions, such as ON DELETE CASCADE, may
// change along with a statement's own rows. They were read and locked before the
// statement ran: c.sets has them by table, and c.edges lists the foreign keys that
// update rows. This file runs after the statement. It reads those rows again, and
// records their changes in the journal, from which the undo record is built. Record
// takes the rows before and after a change, and an empty image after it means a
// delete.

// record adds the changes made by foreign keys to the journal, including any new primary keys. It must
// be called after the statement has run.
func (c *cascade) record(ctx context.Context) error {
	if err := c.recordRows(ctx); err != nil {
		return err
	}
	return c.recordNewKeys(ctx)
}

// checkRollbackCascades refuses the statement if SQLite's foreign keys are on for the application's connection only. A rollback
// relies on them to give rows their old primary keys back.
func (c *cascade) checkRollbackCascades(ctx context.Context) error {
	s := c.step
	if s.caps.RowLocks || s.LocksOnly {
		return nil
	}
	var act bool
	err := s.Session.Source.Side.Do(ctx, func(own *sidepool.Session) (err error) {
		act, err = s.dialect.ForeignKeysAct(ctx, own)
		return err
	})
	if err == nil && !act {
		return sqlparse.Refuse("a foreign key changes primary keys, but foreign keys are off for the connections of a rollback",
			"turn them on in the DSN, not with a PRAGMA statement")
	}
	return err
}

// recordRows reads the rows of the cascade again and records their changes. It records the tables farthest from the
// statement's table first, because a rollback undoes entries in reverse order and must restore parents before children.
//
// A row whose primary key has changed is recorded as deleted. It gets its old key back when the rollback restores its
// parent.
func (c *cascade) recordRows(ctx context.Context) error {
	recorder := &c.step.recorder
	c.step.secured = c.secured
	var deleted []rowSet
	for _, set := range slices.Backward(c.sets) {
		after, err := readAfter(ctx, c.step, set.table, set.rows)
		if err != nil {
			return err
		}
		d, err := compareImages(set.table, set.rows, after)
		if err != nil {
			return err
		}

		var goneErr error
		if c.onlyUpdates { // the missing rows have new primary keys
			goneErr = recorder.Record(set.table, d.deleted, image.Image{})
			if goneErr == nil && len(d.deleted.Rows) > 0 {
				goneErr = c.checkRollbackCascades(ctx)
			}
		} else { // deleted rows are recorded after all updates
			deleted = append(deleted, rowSet{table: set.table, rows: d.deleted})
		}
		restoreErr := c.checkRestorable(set.table, d)
		updateErr := recorder.Record(set.table, d.updatedBefore, d.updatedAfter)
		if err := cmp.Or(goneErr, restoreErr, updateErr); err != nil {
			return err
		}
	}
	for _, set := range deleted {
		if err := recorder.Record(set.table, set.rows, image.Image{}); err != nil {
			return err
		}
	}
	return nil
}

// checkRestorable refuses the statement if a rollback could not reverse the changes d that foreign keys made in table.
// It considers only foreign keys that actually changed a value, because ORMs often set columns to their current values.
func (c *cascade) checkRestorable(table *schema.Table, d imageDiff) error {
	refuse := func(reason string) error {
		return sqlparse.Refuse("foreign keys change rows of table "+table.Name+", and "+reason, "change or delete those rows first")
	}
	var sawCascade, sawOtherAction bool
	for _, e := range c.edges {
		if e.child.table.FullName() != table.FullName() {
			continue
		}
		changedKeys := e.changesPrimaryKey() && len(d.deleted.Rows) > 0
		if !changedKeys && !columnsDiffer(d.updatedBefore, d.updatedAfter, e.key.Columns) {
			continue
		}

		action := e.key.OnUpdate
		if e.parent.updated == nil {
			action = e.key.OnDelete
		}
		if action == schema.SetDefault && e.changesPrimaryKey() {
			return refuse("SET DEFAULT gives them another primary key")
		}
		if action == schema.Cascade {
			sawCascade = true
		} else {
			sawOtherAction = true
		}
	}
	if c.onlyUpdates && sawCascade && sawOtherAction {
		// With mixed actions, a rollback would find rows that match neither the before image nor the after image.
		return refuse("one key cascades while another takes their references away")
	}
	return nil
}

// columnsDiffer reports whether any row has different values in oldRows and newRows, in one of the columns. Both images
// must have the same rows in the same order.
func columnsDiffer(oldRows, newRows image.Image, columns []string) bool {
	for i, row := range oldRows.Rows {
		for _, column := range columns {
			before, _ := row.Field(column)
			after, _ := newRows.Rows[i].Field(column)
			if !image.Equal(before.Value, after.Value) {
				return true
			}
		}
	}
	return false
}

// recordNewKeys records the child rows to which foreign keys have given new primary keys. It finds these rows by following the
// foreign keys again from the statement's updated rows. If the statement has changed their keys, movedRows must hold them.
func (c *cascade) recordNewKeys(ctx context.Context, movedRows ...image.Image) (err error) {
	// Stop at the last foreign key that changes a primary key. The earlier ones may be needed to reach it.
	edges := c.edges
	for len(edges) > 0 && !edges[len(edges)-1].changesPrimaryKey() {
		edges = edges[:len(edges)-1]
	}
	if len(edges) == 0 {
		return nil
	}

	own := edges[0].parent
	var after image.Image
	for _, rows := range movedRows {
		after.Rows = append(after.Rows, rows.Rows...)
	}
	if movedRows == nil {
		after, err = readAfter(ctx, c.step, own.table, own.rows)
		if err != nil {
			return err
		}
	}
	c.listed.addNew(own.table.FullName(), rowSet{table: own.table, rows: after})
	currentRows := map[string]image.Image{own.id(): after} // by rowSet.id
	for _, e := range edges {
		rows, err := c.followEdge(ctx, e, currentRows[e.parent.id()])
		if err != nil {
			return fmt.Errorf("rows of table %s that got another primary key: %w", e.child.table.Name, err)
		}
		childID := e.child.id()
		currentRows[childID] = image.Image{Table: rows.Table, Rows: append(currentRows[childID].Rows, rows.Rows...)}
	}
	return nil
}

// followEdge reads the child rows that now refer to parentRows. If the foreign key changes their primary keys, it locks them,
// and records those whose keys no entry has yet.
func (c *cascade) followEdge(ctx context.Context, e foreignKeyEdge, parentRows image.Image) (image.Image, error) {
	child := e.child.table
	rows, err := c.step.Reader.Referring(ctx, e.parent.table, parentRows, e.key, child, image.Columns(child))
	if err != nil {
		return rows, err
	}
	if !e.changesPrimaryKey() {
		return rows, nil
	}
	if err := c.step.Journal.Locks.Add(child, rows); err != nil {
		return rows, err
	}
	fresh := c.listed.addNew(child.FullName(), rowSet{table: child, rows: rows})
	return rows, c.step.recorder.RecordCascadedKeys(child, image.Image{Rows: fresh})
}
