package answer

import (
	"cmp"
	"slices"
	"strings"

	"github.com/qiao-tx/qiao/datasource/image"
	"github.com/qiao-tx/qiao/datasource/internal/undolog"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
)

// footprint summarizes the changes that other global transactions have made to one
// table. It is built from their undo records, which may also come from Java clients.
//
// It separates two kinds of change, because some results depend only on whether a
// row exists. For example, a duplicate key error stays correct if another
// transaction rolls back a mere update of that row.
type footprint struct {
	// existenceChanged holds the locks of rows that were inserted, deleted or given new unique values, and the locks of
	// these unique values. updated holds the locks of all other changed rows.
	existenceChanged, updated image.Locks
	// known is false if the undo records could not all be read. Both sets of locks are empty in that case.
	known bool
}

// footprintOf builds the footprint of undo records on the table of d, which
// describes the rows that a statement's result depends on. Its parameters are the
// results of a call that reads undo records, such as Session.UndoRecords.
func (d *dependency) footprintOf(records []*undolog.Stored, complete bool, err error) footprint {
	table := d.target.Table
	none := d.step.Session.Source.EmptyLocks
	f := footprint{existenceChanged: none, updated: none, known: true}
	isUnique := func(field image.Field) bool { return !table.IsKey(field.Name) && table.IsUnique(field.Name) }
	hasUnique := func(row image.Row) bool { return slices.ContainsFunc(row, isUnique) }
	for _, r := range records {
		for _, e := range r.Entries {
			switch {
			case !strings.EqualFold(cmp.Or(e.Before.Table, e.After.Table), table.FullName()): // an entry for another table
			case e.Kind == sqlparse.Update && !slices.ContainsFunc(e.Before.Rows, hasUnique):
				// An update's before image has the changed columns, so this update has changed no unique value.
				err = cmp.Or(err, f.updated.Add(table, e.Before))
			default:
				beforeErr := f.existenceChanged.Add(table, e.Before)
				afterErr := f.existenceChanged.Add(table, e.After)
				uniqueErr := f.existenceChanged.AddUnique(table, e.Before, e.After)
				err = cmp.Or(err, beforeErr, afterErr, uniqueErr)
			}
		}
	}
	if err != nil || !complete {
		return footprint{}
	}
	f.updated = f.updated.Without(&f.existenceChanged)
	return f
}

// overlap reports whether two sets have a lock in common.
func overlap(a, b *image.Locks) bool {
	rest := a.Without(b)
	total, _ := a.Size()
	remaining, _ := rest.Size()
	return remaining < total
}
