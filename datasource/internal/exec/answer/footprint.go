package answer

import (
	"cmp"
	"slices"
	"strings"

	"github.com/qiao-tx/qiao/datasource/image"
	"github.com/qiao-tx/qiao/datasource/internal/undolog"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
)

// footprint is what other transactions have done to a table, as their undo records show, also those of Java.
type footprint struct {
	// moved has the locks of the rows that were inserted or deleted or got other unique values, and of those values.
	// updated has those of the other changed rows.
	moved, updated image.Locks
	// known is false if the records could not be read. The locks are empty then.
	known bool
}

// footprintOf takes the result of reading undo records.
func (d *dependency) footprintOf(records []*undolog.Stored, complete bool, err error) footprint {
	table := d.target.Table
	none := d.step.Session.Source.EmptyLocks
	f := footprint{moved: none, updated: none, known: true}
	isUnique := func(field image.Field) bool { return !table.IsKey(field.Name) && table.IsUnique(field.Name) }
	hasUnique := func(row image.Row) bool { return slices.ContainsFunc(row, isUnique) }
	for _, r := range records {
		for _, e := range r.Entries {
			switch {
			case !strings.EqualFold(cmp.Or(e.Before.Table, e.After.Table), table.FullName()):
			case e.Kind == sqlparse.Update && !slices.ContainsFunc(e.Before.Rows, hasUnique): // which has the changed columns
				err = cmp.Or(err, f.updated.Add(table, e.Before))
			default:
				err = cmp.Or(err, f.moved.Add(table, e.Before), f.moved.Add(table, e.After), f.moved.AddUnique(table, e.Before, e.After))
			}
		}
	}
	if err != nil || !complete {
		return footprint{}
	}
	f.updated = f.updated.Without(&f.moved)
	return f
}

// overlap reports whether two sets have a lock in common.
func overlap(a, b *image.Locks) bool {
	rest := a.Without(b)
	all, _ := a.Size()
	left, _ := rest.Size()
	return left < all
}
