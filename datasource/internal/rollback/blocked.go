package rollback

import (
	"context"
	"slices"

	"github.com/qiao-tx/qiao/datasource/image"
	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
	"github.com/qiao-tx/qiao/datasource/undo"
)

// A rollback consists of steps, one for each entry of the undo record. A step writes
// back the rows that one statement changed in one table. A row is "blocked" if
// writing it back violates a constraint, for example because its parent row has not
// been restored yet. tx.blocked collects such rows, and this file writes them later.

// retryBlocked retries the blocked rows, until it makes no more progress. Foreign
// key actions change rows of several tables together, so there may be no order of
// the steps that suits all rows.
func (tx *transaction) retryBlocked(ctx context.Context) error {
	for progress := true; progress; {
		progress = false
		var remaining []blockedRows
		for _, b := range tx.blocked {
			stillBlocked, err := tx.write(ctx, b.step, b.rows)
			if err != nil {
				return err
			}
			if err := tx.verify(ctx, b.step, b.rows, stillBlocked.rows); err != nil {
				return err
			}
			progress = progress || len(stillBlocked.rows) < len(b.rows)
			if len(stillBlocked.rows) > 0 {
				remaining = append(remaining, stillBlocked)
			}
		}
		tx.blocked = remaining
	}
	return nil
}

// breakCycle restores all remaining blocked rows, or returns an error. It handles deleted rows that reference each
// other in a cycle. It first inserts these rows with NULL in place of the references. It then writes the other blocked
// rows, which may reference them. Finally it restores the references with an UPDATE.
func (tx *transaction) breakCycle(ctx context.Context) error {
	var deleted, others []blockedRows
	for _, b := range tx.blocked {
		if b.step.Kind == sqlparse.Delete {
			deleted = append(deleted, b)
		} else {
			others = append(others, b)
		}
	}

	// Insert the deleted rows without their references.
	for _, b := range deleted {
		if err := tx.writeAll(ctx, b.step, tx.withoutBlockedReferences(b)); err != nil {
			return err
		}
	}

	// Write the other blocked rows.
	tx.blocked = others
	if err := tx.retryBlocked(ctx); err != nil {
		return err
	}
	if len(tx.blocked) > 0 {
		return tx.blocked[0].violation
	}

	// Restore the references.
	for _, b := range deleted {
		update := *b.step
		update.Kind = sqlparse.Update
		// The undo of a DELETE normally runs no UPDATE, so check that triggers and
		// rules allow one.
		if err := tx.checkEffects(&step{Entry: undo.Entry{Kind: update.Kind}, table: update.table}); err != nil {
			return err
		}
		if err := tx.writeAll(ctx, &update, b.rows); err != nil {
			return err
		}
		if err := tx.verify(ctx, b.step, b.rows, nil); err != nil {
			return err
		}
	}
	return nil
}

// writeAll works like write, but returns the constraint violation as an error if any row is blocked.
func (tx *transaction) writeAll(ctx context.Context, s *step, rows []image.Row) error {
	blocked, err := tx.write(ctx, s, rows)
	if err != nil {
		return err
	}
	return blocked.violation
}

// withoutBlockedReferences returns a copy of b's rows with NULL in each nullable column that references a table with
// blocked rows.
func (tx *transaction) withoutBlockedReferences(b blockedRows) []image.Row {
	table := b.step.table
	rows := make([]image.Row, len(b.rows))
	for i, row := range b.rows {
		rows[i] = slices.Clone(row)
		for j, f := range row {
			c, _ := table.Column(f.Name)
			if c.Nullable && tx.refersToBlocked(table, f.Name) {
				rows[i][j].Value = nil
			}
		}
	}
	return rows
}

// refersToBlocked reports whether column is part of a foreign key from table to a table that has blocked rows.
func (tx *transaction) refersToBlocked(table *schema.Table, column string) bool {
	for _, b := range tx.blocked {
		for _, key := range b.step.table.References {
			if isChildTable(key, table) && slices.Contains(key.Columns, column) {
				return true
			}
		}
	}
	return false
}

// hasSelfReferencingUpdateAction reports whether a table has a self-referencing foreign key with an ON UPDATE action.
func hasSelfReferencingUpdateAction(table *schema.Table) bool {
	return slices.ContainsFunc(table.References, func(key schema.Reference) bool {
		return key.OnUpdate != schema.NoAction && isChildTable(key, table)
	})
}

// isChildTable reports whether table is the referencing (child) table of a foreign key.
func isChildTable(key schema.Reference, table *schema.Table) bool {
	return key.Table == table.Name && (key.Schema == "" || key.Schema == table.Schema)
}
