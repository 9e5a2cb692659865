package rollback

import (
	"cmp"
	"errors"
	"fmt"
	"slices"

	"github.com/qiao-tx/qiao/datasource/image"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
	"github.com/qiao-tx/qiao/datasource/undo"
)

// A writer outside of global transactions ignores global locks, and may change a
// branch's rows before the rollback. The rollback has one step for each statement's
// change, with the rows before and after it (its images). It expects the rows to
// equal the after image. If they equal neither image, they are "dirty" and the
// rollback stops. This file handles two special cases: rows that another writer has
// set back to the before image, and changes to columns that the statement did not
// touch.

// outsideWriters holds the options for handling changes by writers outside of global transactions, and records the
// changes of such writers that the rollback has found.
type outsideWriters struct {
	// changedOnly tolerates outside changes to columns that an UPDATE neither assigned nor changed. See
	// Options.CompareChangedOnly.
	changedOnly bool
	// stopIfUndone treats rows as dirty if an outside writer has set them to the values of the before image. See
	// checkUndone.
	stopIfUndone bool
	// dryRun makes a rollback that would succeed fail with errDryRun, so that it does not commit.
	dryRun bool

	// firstUndoneRow is the first row that an outside writer has set to the values of the before image.
	firstUndoneRow *image.Difference
	// changedOnlyMayHelp is set if the rollback stopped at dirty rows that changedOnly might have tolerated.
	changedOnlyMayHelp bool
}

var (
	errDryRun = errors.New("the rollback was only tried")
	errUndone = errors.New("the rows are as they were before the statement, but perhaps by chance: " +
		"to keep the other writer's change, use qiao tx sql; if the rows are right, use qiao tx resolve")
)

const changedOnlyAdvice = "only columns that the statements left alone differ: with datasource.Config.CompareChangedOnly, " +
	"a retry rolls this branch back and keeps them"

// checkUndone examines a step whose rows already equal its before image. This can be a coincidence that hides an
// outside writer's change. For example, the branch reduced the stock from 10 to 9, and then a job added 1. The correct
// result is 11, so leaving the stock at 10 loses the job's change.
//
// checkUndone records such rows in tx.outside.firstUndoneRow. It returns an error for them only if stopIfUndone is set.
func (tx *transaction) checkUndone(s *step, current image.Image) error {
	if s.initial == nil { // initial holds the rows from before the rollback wrote anything.
		return nil
	}
	initialDifference, err := tx.compare(s, s.Before, *s.initial)
	if err != nil {
		return err
	}
	if initialDifference != nil {
		// The rows differed from the before image when the rollback began, so one of its own cascades or triggers has
		// restored them.
		return nil
	}

	changed := mapFields(s.After, func(f image.Field) image.Field {
		if !f.Key && !s.changesColumn(f.Name) {
			f.Name = "" // mapFields drops the field
		}
		return f
	})
	difference, err := tx.compare(s, changed, current)
	if err != nil {
		return err
	}
	if difference == nil {
		return nil // The step has changed only the time of the update.
	}
	laterSteps := tx.steps[slices.Index(tx.steps, s)+1:]
	if slices.ContainsFunc(laterSteps, s.mayBeRevertedBy) {
		return nil
	}

	tx.outside.firstUndoneRow = cmp.Or(tx.outside.firstUndoneRow, difference)
	if tx.outside.stopIfUndone {
		return fmt.Errorf("%w\n%w", s.dirtyError(difference, current), errUndone)
	}
	return nil
}

// changesColumn reports whether the step has changed a column in any of its rows.
func (s *step) changesColumn(column string) bool {
	if s.Kind != sqlparse.Update {
		return true
	}
	_, found := s.Before.Rows[0].Field(column)
	return found
}

// mayBeRevertedBy reports whether a later step of the same branch may have reverted the change of s. That would explain
// why the rows equal the before image of s. The undo of the later step has then checked them already.
func (s *step) mayBeRevertedBy(later *step) bool {
	if later.changedNothing() {
		return false
	}
	if s.Kind == sqlparse.Delete && later.Kind == sqlparse.Update && len(later.table.Cascades(later.Assigned())) > 0 {
		return true // A record may list a row whose key a cascade has changed under its former key only.
	}
	if later.table.FullName() != s.table.FullName() {
		return false
	}
	// changed lists the columns that s changed, except for the time of the last update.
	changed := undo.Entry{Before: image.Untimed(s.table, s.Before)}.Assigned()
	shared, _, err := image.Split(s.table, rowsOf(s.Entry), rowsOf(later.Entry))
	if err != nil || len(shared.Rows) == 0 {
		return false // The steps are not known to have a row in common.
	}
	return s.Kind != sqlparse.Update || slices.ContainsFunc(changed, later.changesColumn)
}

// allowsChangedOnly reports whether outsideWriters.changedOnly applies to the step. It does not apply after a migration
// that has set s.mismatchErr, because the whole row must then match to prove that the table and its columns are the
// same.
func (s *step) allowsChangedOnly() bool {
	return s.Kind == sqlparse.Update && s.Set != nil && s.Extension != undo.Debit && s.mismatchErr == nil
}

// adoptOtherColumns implements changedOnly. For the columns that the UPDATE neither assigned nor changed, it copies the
// current values into the after image. The outside changes then look as if they had been made before the UPDATE, and do
// not count as dirty.
//
// Rows with outside changes also keep their current last-update timestamp. Otherwise a job that copies rows by that
// timestamp would miss the outside change.
func (tx *transaction) adoptOtherColumns(s *step, current image.Image) {
	before := s.byKey(s.Before)
	found := s.byKey(current)
	for _, after := range s.After.Rows {
		id, _ := s.identify(after)
		adopted := slices.Clone(after)
		copyValues(adopted, found[id], func(column string) bool { return !s.changesColumn(column) && !slices.Contains(s.Set, column) })
		difference, _ := tx.compare(s, image.Image{Rows: []image.Row{after}}, image.Image{Rows: []image.Row{adopted}})
		if difference == nil {
			continue // The row has no outside changes.
		}
		copy(after, adopted)
		copyValues(before[id], found[id], func(column string) bool {
			c, _ := s.table.Column(column)
			return c.OnUpdate
		})
	}
}

// copyValues copies the values of the chosen columns from one row to another. It skips key columns.
func copyValues(to, from image.Row, chosen func(column string) bool) {
	for i, f := range to {
		if now, ok := from.Field(f.Name); ok && !f.Key && chosen(f.Name) {
			to[i].Value = now.Value
		}
	}
}
