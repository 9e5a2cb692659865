package strategy

import (
	"context"
	"fmt"
	"slices"

	"github.com/qiao-tx/qiao/datasource/image"
	"github.com/qiao-tx/qiao/datasource/internal/plan"
	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
)

// For a rollback, AT has an upsert's rows as they were before it (the before image)
// and after it (the after image). This file compares the two, and records the result
// in the undo record as separate deletes, updates and inserts. st.Conflict says how
// the statement treats an existing row: it skips, replaces or changes it. Record
// takes the rows before and after a change, and an empty image stands for no rows.

// upsertCounts holds the row counts of an upsert.
type upsertCounts struct {
	// before and after are the sizes of the two images.
	before, after     int
	updated, inserted int
}

// imageDiff classifies the rows of a before image and an after image by how they changed.
type imageDiff struct {
	deleted, inserted, unchanged image.Image
	// updatedBefore and updatedAfter hold the old and the new values of the updated rows, in the same order.
	updatedBefore, updatedAfter image.Image
}

// compareImages matches the rows of two images by primary key, and returns their difference.
func compareImages(table *schema.Table, before, after image.Image) (d imageDiff, err error) {
	var kept image.Image
	kept, d.inserted, err = image.Split(table, after, before)
	if err != nil {
		return d, err
	}
	d.updatedBefore, d.updatedAfter, err = image.Altered(table, before, kept)
	if err != nil {
		return d, err
	}
	d.deleted, err = withoutRows(table, before, after)
	if err != nil {
		return d, err
	}
	d.unchanged, err = withoutRows(table, kept, d.updatedAfter)
	return d, err
}

// recordUpsert records an upsert as separate deletes, updates and inserts. assigned
// holds the existing rows that the statement has certainly written. Those that kept
// their values are recorded too, so that they get global locks.
func recordUpsert(ctx context.Context, s *Step, before, after, assigned image.Image) (rowCounts upsertCounts, err error) {
	table := s.Targets[0].Table
	st := s.Targets[0].Statement
	none := image.Image{}
	if st.Conflict == sqlparse.Change {
		after, err = withMissingConflicts(ctx, s, table, before, after)
		if err != nil {
			return rowCounts, err
		}
	}
	d, err := compareImages(table, before, after)
	if err != nil {
		return rowCounts, err
	}

	rowCounts = upsertCounts{before: len(before.Rows), after: len(after.Rows), inserted: len(d.inserted.Rows)}
	switch st.Conflict {
	case sqlparse.Skip:
		return rowCounts, s.recorder.Record(table, none, d.inserted)
	case sqlparse.Replace:
		if err := classifyReplaced(ctx, s, table, before, &d); err != nil {
			return rowCounts, err
		}
	default:
		// A row that seems to be deleted now has its key in a different spelling, such as 'A' for 'a'. An UPDATE would
		// not restore the old spelling, so the row is recorded as deleted and inserted. In the counts it is one updated
		// row.
		respelled := len(d.deleted.Rows)
		rowCounts.updated = len(d.updatedAfter.Rows) + respelled
		rowCounts.inserted -= respelled
		if respelled > 0 && len(table.References) > 0 && s.caps.ReturnsImages {
			return rowCounts, fmt.Errorf("%w: table %s: an INSERT that updates wrote the key of a row another way, and other rows may refer to it",
				plan.ErrPrimaryKeyChanged, table.Name)
		}
		assignsNewValue := slices.ContainsFunc(st.SetTo, func(v sqlparse.Value) bool { return v.Kind != sqlparse.ValueSame })
		if !assignsNewValue {
			assigned = none // ON DUPLICATE KEY UPDATE id = id is an idiom for skipping conflicting rows.
		}
	}
	d.unchanged, _, err = image.Split(table, d.unchanged, assigned)
	if err != nil {
		return rowCounts, err
	}

	type change struct{ oldRows, newRows image.Image }
	unchanged := change{d.unchanged, d.unchanged}
	deletes := change{d.deleted, none}
	updates := change{d.updatedBefore, d.updatedAfter}
	inserts := change{none, d.inserted}
	changes := [...]change{unchanged, deletes, updates, inserts}
	if cascadesToItself(table) {
		// Record the inserts before the updates. A rollback runs in reverse order, and must not delete a new row while
		// an updated row still refers to it.
		changes = [...]change{unchanged, deletes, inserts, updates}
	}
	for _, c := range changes {
		if err := s.recorder.Record(table, c.oldRows, c.newRows); err != nil {
			return rowCounts, err
		}
	}
	return rowCounts, nil
}

// withMissingConflicts returns after plus the conflicting rows that it lacks, read
// by primary key. The after image was searched for by unique values, so it misses a
// row if the statement changed those values.
func withMissingConflicts(ctx context.Context, s *Step, table *schema.Table, before, after image.Image) (image.Image, error) {
	missed, err := withoutRows(table, before, after)
	if err != nil {
		return after, err
	}
	found, err := readAfter(ctx, s, table, missed)
	if err != nil {
		return after, err
	}
	if len(found.Rows) != len(missed.Rows) {
		return after, fmt.Errorf("%w: table %s: an INSERT that updates gave a row another key", plan.ErrPrimaryKeyChanged, table.Name)
	}
	after.Rows = slices.Concat(after.Rows, found.Rows)
	return after, nil
}

// classifyReplaced decides how to record the rows that a REPLACE has overwritten under the same primary key, and adjusts d.
// They normally count as deleted and inserted. They remain updates if foreign keys refer to the table and an UPDATE can
// undo the change.
func classifyReplaced(ctx context.Context, s *Step, table *schema.Table, before image.Image, d *imageDiff) error {
	swaps := maySwap(table, d.updatedBefore, d.updatedAfter)
	if s.caps.ReplaceKeepsReferences && (swaps || len(d.deleted.Rows) > 0) {
		keys, err := s.referenceReader().Referenced(ctx, table, before, table.References)
		if err != nil {
			return err
		}
		if len(keys) > 0 {
			return sqlparse.Refuse("a REPLACE that takes a unique value from another row of table "+table.Name+", while rows refer to these",
				"use UPDATE, or INSERT … ON DUPLICATE KEY UPDATE")
		}
	}
	inherits, err := inheritsReferences(ctx, s, table, *d)
	if err != nil {
		return err
	}
	if swaps || inherits || len(table.References) == 0 {
		d.deleted.Rows = append(d.updatedBefore.Rows, d.deleted.Rows...)
		d.inserted.Rows = append(d.updatedAfter.Rows, d.inserted.Rows...)
		d.updatedBefore.Rows = nil
		d.updatedAfter.Rows = nil
	}
	return nil
}

// inheritsReferences reports whether rows that referred to a deleted row now refer to the new values of a replaced row.
// If a rollback restored the replaced row with an UPDATE, the foreign key would change these referring rows too.
func inheritsReferences(ctx context.Context, s *Step, table *schema.Table, d imageDiff) (bool, error) {
	if len(d.deleted.Rows) == 0 {
		return false, nil
	}
	keys := slices.DeleteFunc(slices.Clone(table.References), func(key schema.Reference) bool {
		return key.OnUpdate == schema.NoAction || !columnsDiffer(d.updatedBefore, d.updatedAfter, key.To)
	})
	keys, err := s.referenceReader().Referenced(ctx, table, d.updatedAfter, keys)
	return len(keys) > 0, err
}

// maySwap reports whether more than one row got a new value in a unique column. The rows may then have swapped their
// values, which UPDATEs could not undo without violating the index.
func maySwap(table *schema.Table, oldRows, newRows image.Image) bool {
	rowsWithNewValue := 0
	for i, row := range oldRows.Rows {
		isNewUniqueValue := func(oldField image.Field) bool {
			newField, _ := newRows.Rows[i].Field(oldField.Name)
			return table.IsUnique(oldField.Name) && newField.Value != nil && !image.Equal(oldField.Value, newField.Value)
		}
		if slices.ContainsFunc(row, isNewUniqueValue) {
			rowsWithNewValue++
		}
	}
	return rowsWithNewValue > 1
}

// cascadesToItself reports whether the table has a foreign key to its own primary key with an ON DELETE action.
func cascadesToItself(table *schema.Table) bool {
	isOutsideKey := func(column string) bool { return !table.IsKey(column) }
	return slices.ContainsFunc(table.References, func(key schema.Reference) bool {
		fromSameTable := key.Table == table.Name && (key.Schema == "" || key.Schema == table.Schema)
		return fromSameTable && key.OnDelete != schema.NoAction && !slices.ContainsFunc(key.To, isOutsideKey)
	})
}
