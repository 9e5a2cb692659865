package rollback

import (
	"context"
	"fmt"
	"slices"

	"github.com/qiao-tx/qiao/datasource/image"
	"github.com/qiao-tx/qiao/datasource/internal/rowread"
	"github.com/qiao-tx/qiao/datasource/meta"
	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
)

const waitsForReferencesAdvice = "the rollback waits until they are deleted or refer to others"

// guardReferences returns an error if undoing the step would make a foreign key
// action change rows that do not belong to the branch. A step is the undo of one
// statement's change to one table, and current holds its rows as they are now. For
// example, deleting an inserted order would cascade to an order line that another
// transaction has added since. The rollback is retried until no such rows remain.
//
// It first undoes the branch's own child rows that were written before their parent; see order.go.
func (tx *transaction) guardReferences(ctx context.Context, s *step, current image.Image) error {
	if tx.trial { // Phase one is only testing the undo, and other transactions cannot see the change yet.
		return nil
	}
	if s.Kind == sqlparse.Insert {
		visibleKeys := slices.DeleteFunc(s.table.Cascades(nil), hasHiddenChildren) // nil selects the keys that act on a delete
		usedKeys, err := tx.Referenced(ctx, s.table, current, visibleKeys)
		if err != nil {
			return err
		}
		for _, key := range usedKeys {
			if err := tx.undoEarlyChildren(ctx, s, current, key); err != nil {
				return err
			}
		}
		n, child, err := tx.countForeignChildren(ctx, s, current, usedKeys)
		if n > 0 {
			return fmt.Errorf("undo an INSERT into table %s: %d rows of table %s refer to its rows by now, and would go with them: %s",
				s.table.Name, n, child, waitsForReferencesAdvice)
		}
		return err
	}
	if s.Kind != sqlparse.Update {
		return nil
	}
	for _, key := range s.table.References {
		n, child, err := tx.countDetachedChildren(ctx, s, current, key)
		if err != nil {
			return err
		}
		if n > 0 {
			return detachedChildrenError(s, n, child)
		}
	}
	return nil
}

func detachedChildrenError(s *step, n int, child string) error {
	return fmt.Errorf("undo an UPDATE of table %s: %d rows of table %s refer to its new values by now, "+
		"and would lose these references: %s", s.table.Name, n, child, waitsForReferencesAdvice)
}

// countDetachedChildren counts the child rows that would lose their current parent row through the ON UPDATE action of key if
// an UPDATE were undone. It also returns the name of the child table.
func (tx *transaction) countDetachedChildren(ctx context.Context, s *step, current image.Image, key schema.Reference) (n int, table string, err error) {
	if key.OnUpdate == schema.NoAction {
		return 0, "", nil
	}

	// Find the rows in which the undo would change a referenced column.
	var referenced image.Image
	for _, row := range s.Before.Rows {
		referenced.Rows = append(referenced.Rows, slices.DeleteFunc(slices.Clone(row), func(f image.Field) bool {
			return !s.table.IsKey(f.Name) && !slices.Contains(key.To, f.Name)
		}))
	}
	_, changed, err := image.Altered(s.table, referenced, current)
	if err != nil {
		return 0, "", err
	}
	if len(changed.Rows) == 0 {
		return 0, "", nil
	}
	return tx.countDetachedFrom(ctx, s, changed, key)
}

// countDetachedFrom does the work of countDetachedChildren, given the rows in which the undo changes a referenced column.
func (tx *transaction) countDetachedFrom(ctx context.Context, s *step, changed image.Image, key schema.Reference) (n int, table string, err error) {
	if !tx.java { // Java records no cascades, so its child rows may have followed their parent without an entry.
		if err := tx.undoEarlyChildren(ctx, s, changed, key); err != nil {
			return 0, "", err
		}
	}
	if key.OnUpdate == schema.Cascade {
		// The action normally just moves the children back with their parent. The exception is children that a deleted
		// parent has left behind (orphans).
		if !key.CascadesToOrphans() || s.Shape.NoOrphans {
			return 0, "", nil
		}
		n, err = tx.countAdoptedChildren(ctx, s, changed, key)
		return n, key.Table, err
	}
	return tx.countForeignChildren(ctx, s, changed, []schema.Reference{key})
}

// countAdoptedChildren counts the child rows that the undo of an UPDATE must not cascade to. They arise when the branch deletes
// a parent row whose children remain, and then updates another row to the deleted row's referenced values. That row
// thereby adopts the children. ON UPDATE CASCADE would wrongly move them along when the row gets its former values
// back.
func (tx *transaction) countAdoptedChildren(ctx context.Context, s *step, changed image.Image, key schema.Reference) (int, error) {
	pending := tx.steps[:slices.Index(tx.steps, s)+1]
	deleted := rowsOfSteps(pending, s.table, func(earlier *step) bool { return earlier.Kind == sqlparse.Delete && !earlier.ChangesKey() })
	if found, err := tx.Referenced(ctx, s.table, deleted, []schema.Reference{key}); len(found) == 0 {
		return 0, err
	}
	child, err := tx.currentTable(ctx, key.Schema, key.Table, meta.NeedTable)
	if err != nil {
		return 0, err
	}
	if len(child.PrimaryKey) == 0 { // without a key, the child rows cannot be distinguished
		return 1, nil
	}

	// The adopted rows refer both to a deleted parent row and to an updated parent row.
	orphans, err := tx.Referring(ctx, s.table, deleted, key, child, rowread.KeyColumns(child))
	if err != nil {
		return 0, err
	}
	currentChildren, err := tx.Referring(ctx, s.table, changed, key, child, rowread.KeyColumns(child))
	if err != nil {
		return 0, err
	}
	adopted, _, err := image.Split(child, orphans, currentChildren)
	if err != nil {
		return 0, err
	}

	// Exclude the child rows whose references the branch itself has updated.
	cascaded := rowsOfSteps(pending, child, func(earlier *step) bool {
		return earlier.Kind == sqlparse.Update && !earlier.changedNothing() && slices.ContainsFunc(key.Columns, earlier.changesColumn)
	})
	_, adopted, err = image.Split(child, adopted, cascaded)
	return len(adopted.Rows), err
}

// rowsOfSteps returns the rows of all steps on the given table for which match returns true.
func rowsOfSteps(steps []*step, table *schema.Table, match func(*step) bool) (all image.Image) {
	for _, s := range steps {
		if s.table.FullName() == table.FullName() && match(s) {
			all.Rows = append(all.Rows, rowsOf(s.Entry).Rows...)
		}
	}
	return all
}

// countForeignChildren looks for child rows that reference the given rows through one of the keys, and that do not belong to the
// branch. It returns the first table that has any, and their number.
//
// A child row normally belongs to the branch if any step has changed it. If s is an INSERT, whose rows are about to be
// deleted, a child row belongs to the branch only if it is about to be deleted too.
func (tx *transaction) countForeignChildren(ctx context.Context, s *step, rows image.Image, keys []schema.Reference) (n int, table string, err error) {
	keys, err = tx.Referenced(ctx, s.table, rows, keys)
	if err != nil {
		return 0, "", err
	}
	for _, key := range keys {
		child, err := tx.currentTable(ctx, key.Schema, key.Table, meta.NeedTable)
		if err != nil {
			return 0, "", err
		}
		if len(child.PrimaryKey) == 0 { // Without a key, the child rows cannot be distinguished from the branch's own.
			return 1, child.Name, nil
		}
		foreign, err := tx.Referring(ctx, s.table, rows, key, child, rowread.KeyColumns(child))
		if err != nil {
			return 0, "", err
		}

		// Remove the rows that belong to the branch.
		for _, own := range tx.steps {
			if own.table.FullName() != child.FullName() {
				continue
			}
			aboutToBeDeleted := own.Kind == sqlparse.Insert && own.progress == started && !own.ChangesKey()
			if s.Kind == sqlparse.Insert && !aboutToBeDeleted {
				continue
			}
			_, foreign, err = image.Split(child, foreign, rowsOf(own.Entry))
			if err != nil {
				return 0, "", err
			}
		}
		if len(foreign.Rows) > 0 {
			return len(foreign.Rows), child.Name, nil
		}
	}
	return 0, "", nil
}

// hasHiddenChildren reports whether the session may be unable to read the child rows of a foreign key.
func hasHiddenChildren(key schema.Reference) bool { return key.Policies || key.Unreadable }

// guardHiddenChildren calls write, which undoes n rows of a step. It covers the foreign keys that guardReferences cannot check,
// because the session may not read their child rows.
//
// When an INSERT is undone, guardHiddenChildren compares the transaction's statistics before and after the write. It returns an
// error if the deletion has changed hidden child rows. The local transaction is then rolled back, which restores these
// rows.
func (tx *transaction) guardHiddenChildren(ctx context.Context, s *step, n int, write func() error) (err error) {
	if s.Kind != sqlparse.Insert || tx.restoration.ChangedRows == nil {
		return write()
	}
	keys := slices.DeleteFunc(s.table.Cascades(nil), func(key schema.Reference) bool { return !hasHiddenChildren(key) })
	expected := make([]int64, len(keys))
	for i, key := range keys {
		expected[i], err = tx.restoration.ChangedRows(ctx, tx.Session, key.Schema, key.Table)
		if err != nil {
			return err
		}
		if name := schema.FullName(key.Schema, key.Table); name == s.table.FullName() || name == s.table.Root {
			expected[i] += int64(n) // The table references itself, so its statistics also count the n deleted rows.
		}
	}
	if err := write(); err != nil {
		return err
	}
	for i, key := range keys {
		changed, err := tx.restoration.ChangedRows(ctx, tx.Session, key.Schema, key.Table)
		if err != nil {
			return err
		}
		if changed > expected[i] {
			return fmt.Errorf("rows of table %s refer to its inserted rows by now, and would go with them: %s", key.Table, waitsForReferencesAdvice)
		}
	}
	return nil
}
