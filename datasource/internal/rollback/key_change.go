package rollback

import (
	"context"
	"fmt"
	"slices"

	"github.com/qiao-tx/qiao/datasource/image"
	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
	"github.com/qiao-tx/qiao/datasource/undo"
)

// An UPDATE that has changed primary keys has two steps: one with its old rows, and one with its new rows (see undo.OldKey).
// Both are undone together, by an UPDATE that moves each row back to its old key. Foreign keys with ON UPDATE CASCADE then move
// the referring rows back too, so that the steps of those rows find them restored.

// move holds what a step needs to write rows that are not at their old keys yet.
type move struct {
	// keyColumns lists the key columns that have changed in any row.
	keyColumns []string
	// current maps the old key of each row that has not been moved back to the row with its new key.
	current map[string]image.Row
}

// undoKeyChange undoes the step s, which has the new rows of an UPDATE, together with the step that has the old rows.
func (tx *transaction) undoKeyChange(ctx context.Context, s *step) error {
	old := tx.steps[max(slices.Index(tx.steps, s)-1, 0)]
	if old.Extension != undo.OldKey || len(old.Before.Rows) != len(s.After.Rows) {
		return fmt.Errorf("%w: the new keys of table %s have no old keys", undo.ErrUndecodable, s.table.Name)
	}
	current, undone, err := tx.checkMoved(ctx, old, s)
	if err != nil || undone {
		return err
	}
	update, err := asUpdate(old, s)
	if err != nil {
		return err
	}
	if err := tx.checkEffects(update); err != nil {
		return err
	}
	if err := tx.guardMovedParents(ctx, s, update, current); err != nil {
		return err
	}
	return tx.restore(ctx, update, update.Before.Rows)
}

// checkMoved locks the rows at the new keys and at the old keys. It returns ErrDirty unless they are as the statement has left
// them, or as it has found them. undone is true in the second case.
func (tx *transaction) checkMoved(ctx context.Context, old, s *step) (current image.Image, undone bool, err error) {
	current, err = tx.lockRows(ctx, s)
	if err != nil {
		return current, false, err
	}
	if err := tx.checkMissing(ctx, s, current); err != nil {
		return current, false, err
	}
	undone, err = tx.alreadyUndone(ctx, s, current)
	if err != nil {
		return current, false, err
	}
	atOldKeys, err := tx.lockRows(ctx, old)
	if err != nil {
		return current, false, err
	}
	expected := old.Before
	if !undone {
		// The old keys must be free, except for those that the statement has given to other rows of its own.
		expected = image.Image{}
		_, atOldKeys, err = image.Split(s.table, atOldKeys, current)
		if err != nil {
			return current, false, err
		}
	}
	difference, err := tx.compare(old, expected, atOldKeys)
	if difference != nil {
		return current, false, old.dirtyError(difference, atOldKeys)
	}
	return current, undone, err
}

// asUpdate combines the two steps of a key change into a step that looks like an ordinary UPDATE of the rows at their old keys.
func asUpdate(old, s *step) (_ *step, err error) {
	m := &move{current: map[string]image.Row{}}
	update := &step{Entry: old.Entry, migration: old.migration, table: s.table, move: m, current: &image.Image{}}
	update.Kind = sqlparse.Update
	update.After = image.Image{Table: s.After.Table}
	for i, row := range s.After.Rows {
		oldRow := old.Before.Rows[i]
		m.current[image.KeyID(s.table, oldRow)] = row
		row = slices.Clone(row)
		for j, f := range row {
			oldField, _ := oldRow.Field(f.Name)
			if !f.Key || image.Equal(f.Value, oldField.Value) {
				continue
			}
			row[j] = oldField
			if !slices.Contains(m.keyColumns, f.Name) {
				m.keyColumns = append(m.keyColumns, f.Name)
			}
		}
		update.After.Rows = append(update.After.Rows, row)
	}
	update.Before, err = image.Narrow(s.table, old.Before, update.After)
	return update, err
}

// guardMovedParents is like guardReferences, for the undo of a key change. s is the step with the new rows.
func (tx *transaction) guardMovedParents(ctx context.Context, s, update *step, current image.Image) error {
	if tx.trial {
		return nil
	}
	for _, key := range s.table.Cascades(slices.Concat(update.move.keyColumns, update.Assigned())) {
		if key.OnUpdate == schema.Cascade && !key.Deferrable { // No row can have referred to the new key before the statement.
			continue
		}
		n, child, err := tx.countDetachedFrom(ctx, s, current, key)
		if err != nil {
			return err
		}
		if n > 0 {
			return detachedChildrenError(s, n, child)
		}
	}
	return nil
}

// inverse returns the statement that undoes the step for some of its rows.
func (s *step) inverse(d schema.Dialect, rows []image.Row) (undo.Statement, error) {
	if s.move == nil {
		return undo.Inverse(d, s.table, s.Kind, rows)
	}
	current := slices.Clone(rows)
	for i, row := range rows {
		if moved, found := s.move.current[image.KeyID(s.table, row)]; found {
			current[i] = moved
		}
	}
	return undo.InverseKeyChange(d, s.table, s.move.keyColumns, rows, current)
}

// noteWritten records that the statement of inverse has succeeded for rows.
func (s *step) noteWritten(rows []image.Row) {
	if s.move != nil {
		for _, row := range rows {
			delete(s.move.current, image.KeyID(s.table, row))
		}
	}
}
