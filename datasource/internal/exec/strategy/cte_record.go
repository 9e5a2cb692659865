package strategy

import (
	"cmp"
	"context"
	"slices"

	"github.com/qiao-tx/qiao/datasource/image"
	"github.com/qiao-tx/qiao/datasource/internal/plan"
	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
)

// A PostgreSQL statement can write several times, as in WITH moved AS (DELETE …
// RETURNING *) INSERT …. A cteWriter is one such INSERT, UPDATE, DELETE or MERGE.
// After the statement has run, each writer holds its images: the changed rows before
// and after, by kind of change. A writer's cascade holds the rows that foreign key
// actions may have changed with them. This file turns all of that into undo entries,
// in an order that a rollback can apply without violating constraints.

const remedyOwnDelete = "run the DELETE as a statement of its own"

// recordCTE records the changes that the writers made, and the changes that foreign keys made as a result.
func recordCTE(ctx context.Context, s *Step, writers []*cteWriter) error {
	if slices.ContainsFunc(writers, func(w *cteWriter) bool { return w.cascade != nil && len(w.locked.Rows) > 0 }) {
		return recordCascadingCTE(ctx, s, writers)
	}
	for _, w := range writers {
		for _, c := range w.changes {
			if err := s.recorder.Record(w.Table, c.before, c.after); err != nil {
				return err
			}
		}
	}
	return nil
}

// recordCascadingCTE records a statement that contains a DELETE with cascades. A rollback undoes entries in reverse
// order, so the entries are ordered to give it these steps:
//   - delete the new rows that reuse the primary keys of deleted rows,
//   - restore the deleted rows,
//   - undo the updates, so that references point at the restored rows again,
//   - delete the remaining new rows.
func recordCascadingCTE(ctx context.Context, s *Step, writers []*cteWriter) error {
	all, err := mergeCTECascades(s, writers)
	if err != nil {
		return err
	}
	for _, w := range writers {
		refreshErr := w.refreshAfterImages(ctx, s)
		replacementErr := w.checkReplacement(ctx, s, writers)
		if err := cmp.Or(refreshErr, replacementErr); err != nil {
			return err
		}
	}

	// Record the inserted rows that have unused primary keys. Only the rows that reuse a key remain in w.changes.
	for _, w := range writers {
		if len(w.Table.PrimaryKey) == 0 {
			continue
		}
		inserts := &w.changes[sqlparse.Insert]
		var withNewKeys image.Image
		inserts.after, withNewKeys, err = image.Split(w.Table, inserts.after, changedRows(writers, w.Table))
		if err != nil {
			return err
		}
		if err := s.recorder.Record(w.Table, image.Image{}, withNewKeys); err != nil {
			return err
		}
	}

	updateErr := recordChangesOfKind(s, writers, sqlparse.Update)
	cascadeErr := all.recordRows(ctx)
	deleteErr := recordChangesOfKind(s, writers, sqlparse.Delete)
	insertErr := recordChangesOfKind(s, writers, sqlparse.Insert)
	if err := cmp.Or(updateErr, cascadeErr, deleteErr, insertErr); err != nil {
		return err
	}

	for _, w := range writers {
		if w.cascade == nil {
			continue
		}
		if err := w.cascade.recordNewKeys(ctx); err != nil {
			return err
		}
	}
	return nil
}

// recordChangesOfKind records the inserts, updates or deletes of all writers, and returns the first error.
func recordChangesOfKind(s *Step, writers []*cteWriter, kind sqlparse.Kind) (firstErr error) {
	for _, w := range writers {
		err := s.recorder.Record(w.Table, w.changes[kind].before, w.changes[kind].after)
		firstErr = cmp.Or(firstErr, err)
	}
	return firstErr
}

// mergeCTECascades combines the cascades of all writers. It omits rows that a writer changed directly, because the
// writer records them. It includes rows that were locked but that no writer changed after all, because a foreign key
// may still have changed them.
func mergeCTECascades(s *Step, writers []*cteWriter) (all *cascade, err error) {
	all = &cascade{step: s}
	for _, w := range writers {
		if w.cascade == nil {
			continue
		}
		all.edges = append(all.edges, w.cascade.edges...)
		all.secured = append(all.secured, w.cascade.secured...)
		for _, set := range append([]rowSet{{table: w.Table, rows: w.locked}}, w.cascade.sets...) {
			set.rows, err = withoutRows(set.table, set.rows, changedRows(writers, set.table))
			if err != nil {
				return nil, err
			}
			all.add(set)
		}
	}
	return all, nil
}

// changedRows returns the rows of a table that the writers have updated or deleted.
func changedRows(writers []*cteWriter, table *schema.Table) (rows image.Image) {
	for _, w := range writers {
		if plan.ShareRows(w.Table, table) {
			rows.Rows = slices.Concat(rows.Rows, w.changes[sqlparse.Update].before.Rows, w.changes[sqlparse.Delete].before.Rows)
		}
	}
	return rows
}

// refreshAfterImages reads the writer's after images again, because foreign key actions run after RETURNING and may
// have changed the rows again.
//
// The statement itself may have made these rows refer to a deleted row. In that case findCascade has not seen them, and
// their own children are unknown. So refreshAfterImages refuses the statement if the cascade deleted one of these rows,
// or could continue from it.
func (w *cteWriter) refreshAfterImages(ctx context.Context, s *Step) error {
	// s.Unseen.Tables lists all tables that the statement is known to change,
	// directly or through foreign keys.
	reachable, err := w.refersTo(ctx, s, s.Unseen.Tables, true /* withAction */)
	if err != nil {
		return err
	}
	if !reachable {
		return nil
	}

	refusal := sqlparse.Refuse("table "+w.Table.Name+": the statement writes rows that its own DELETE may then reach by a foreign key", remedyOwnDelete)
	for kind := range w.changes {
		after := &w.changes[kind].after
		if len(after.Rows) > 0 && len(w.Table.PrimaryKey) == 0 {
			return refusal
		}
		current, err := readAfter(ctx, s, w.Table, *after)
		if err != nil {
			return err
		}
		d, err := compareImages(w.Table, *after, current)
		if err != nil {
			return err
		}
		cascadesFurther := func(c schema.Column) bool {
			column := []string{c.Name}
			return len(w.Table.Cascades(column)) > 0 && columnsDiffer(d.updatedBefore, d.updatedAfter, column)
		}
		if len(d.deleted.Rows) > 0 || slices.ContainsFunc(w.Table.Columns, cascadesFurther) {
			return refusal
		}
		*after, err = image.Matching(w.Table, current, *after)
		if err != nil {
			return err
		}
	}
	return nil
}

// checkReplacement refuses the statement if w wrote rows that may refer to replacement rows. A replacement row is a new
// row that may reuse a unique value of a row that the same statement deleted. A rollback could not restore the old row
// first, because the value is taken. Nor could it delete the new row first, because other rows refer to it.
func (w *cteWriter) checkReplacement(ctx context.Context, s *Step, writers []*cteWriter) error {
	var replaced []*schema.Table
	for _, other := range writers {
		if other == w || len(other.changes[sqlparse.Insert].after.Rows) == 0 {
			continue
		}
		deletesFromSameTable := func(deleter *cteWriter) bool {
			return deleter.Updated() == nil && plan.ShareRows(deleter.Table, other.Table)
		}
		if slices.ContainsFunc(writers, deletesFromSameTable) {
			replaced = append(replaced, other.Table)
		}
	}
	refers, err := w.refersTo(ctx, s, replaced, false /* withAction */)
	if refers {
		return sqlparse.Refuse("table "+w.Table.Name+": the statement writes rows that may refer to others which it replaces", remedyOwnDelete)
	}
	return err
}

// refersTo reports whether the writer has inserted or updated rows, and its table has a foreign key to one of parents.
// If withAction is true, only foreign keys with an ON DELETE or ON UPDATE action count.
func (w *cteWriter) refersTo(ctx context.Context, s *Step, parents []*schema.Table, withAction bool) (bool, error) {
	if len(w.changes[sqlparse.Insert].after.Rows)+len(w.changes[sqlparse.Update].after.Rows) == 0 {
		return false, nil
	}
	for _, parent := range parents {
		for _, key := range parent.References {
			hasAction := key.OnDelete != schema.NoAction || key.OnUpdate != schema.NoAction
			if withAction && !hasAction {
				continue
			}
			if schema.FullName(key.Schema, key.Table) == w.Table.FullName() {
				return true, nil
			}
			if !w.Table.Partitioned && w.Table.Root == "" {
				continue
			}

			// The foreign key may be declared on another level of the partition hierarchy.
			child, err := s.lookupChild(ctx, key)
			if err != nil {
				return false, err
			}
			if plan.ShareRows(child, w.Table) {
				return true, nil
			}
		}
	}
	return false, nil
}
