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

// outsideWriters says how a rollback treats writers outside of global transactions, and what it has found of them.
type outsideWriters struct {
	// changedOnly accepts their changes of columns that an UPDATE left alone.
	changedOnly bool
	// stopIfUndone makes rows dirty that they have given the values of the before image.
	stopIfUndone bool
	// dryRun ends a rollback that would succeed with errDryRun.
	dryRun bool

	// undone is the first row that they have given the values of the before image.
	undone *image.Difference
	// otherColumns means that changedOnly might have kept the rollback from stopping.
	otherColumns bool
}

var (
	errDryRun = errors.New("the rollback was only tried")
	errUndone = errors.New("the rows are as they were before the statement, but perhaps by chance: " +
		"to keep the other writer's change, use qiao tx sql; if the rows are right, use qiao tx resolve")
)

const changedOnlyAdvice = "only columns that the statements left alone differ: with datasource.Config.CompareChangedOnly, " +
	"a retry rolls this branch back and keeps them"

// checkUndone looks at a step whose rows equal its before image. If a sale took 1 and a job added 1, to leave them
// alone loses the job's change.
func (tx *transaction) checkUndone(s *step, current image.Image) error {
	if s.initial == nil {
		return nil
	}
	// Rows that were different at first have been restored by a cascade or a trigger of this rollback.
	if difference, err := tx.compare(s, s.Before, *s.initial); err != nil || difference != nil {
		return err
	}
	changed := mapFields(s.After, func(f image.Field) image.Field {
		if !f.Key && !s.changes(f.Name) {
			f.Name = ""
		}
		return f
	})
	difference, err := tx.compare(s, changed, current) // nil if only the time of the update has changed
	if err != nil || difference == nil || slices.ContainsFunc(tx.steps[slices.Index(tx.steps, s)+1:], s.mayBeRevertedBy) {
		return err
	}
	if tx.outside.undone = cmp.Or(tx.outside.undone, difference); tx.outside.stopIfUndone {
		return fmt.Errorf("%w\n%w", s.dirtyError(difference, current), errUndone)
	}
	return nil
}

// changes reports whether the step has changed a column in any of its rows.
func (s *step) changes(column string) bool {
	if s.Kind != sqlparse.Update {
		return true
	}
	_, found := s.Before.Rows[0].Field(column)
	return found
}

// mayBeRevertedBy reports whether a later step can explain that the branch itself left the rows of s as it found them.
// The undo of that step has then checked them.
func (s *step) mayBeRevertedBy(later *step) bool {
	if later.changedNothing() {
		return false
	}
	if s.Kind == sqlparse.Delete && later.Kind == sqlparse.Update && len(later.table.Cascades(later.Assigned())) > 0 {
		return true // rows that a cascade gives another key are recorded under their former key only
	}
	if later.table.FullName() != s.table.FullName() {
		return false
	}
	changed := undo.Entry{Before: image.Untimed(s.table, s.Before)}.Assigned()
	shared, _, err := image.Split(s.table, rowsOf(s.Entry), rowsOf(later.Entry))
	return err == nil && len(shared.Rows) > 0 && (s.Kind != sqlparse.Update || slices.ContainsFunc(changed, later.changes))
}

// comparesInPart reports whether changedOnly applies. After a doubtful migration, the whole row has to prove that the
// table and its columns are the same.
func (s *step) comparesInPart() bool {
	return s.Kind == sqlparse.Update && s.Set != nil && s.Extension != undo.Debit && s.doubt == nil
}

// adoptOtherColumns rewrites the images as if others had changed the columns that the UPDATE left alone before it. Their
// rows keep the time of the last update too: a job that copies rows by that time would otherwise miss their change.
func (tx *transaction) adoptOtherColumns(s *step, current image.Image) {
	before, found := s.byKey(s.Before), s.byKey(current)
	for _, after := range s.After.Rows {
		id, _ := s.identify(after)
		adopted := slices.Clone(after)
		copyValues(adopted, found[id], func(column string) bool { return !s.changes(column) && !slices.Contains(s.Set, column) })
		if difference, _ := tx.compare(s, image.Image{Rows: []image.Row{after}}, image.Image{Rows: []image.Row{adopted}}); difference == nil {
			continue
		}
		copy(after, adopted)
		copyValues(before[id], found[id], func(column string) bool {
			c, _ := s.table.Column(column)
			return c.OnUpdate
		})
	}
}

func copyValues(to, from image.Row, chosen func(column string) bool) {
	for i, f := range to {
		if now, ok := from.Field(f.Name); ok && !f.Key && chosen(f.Name) {
			to[i].Value = now.Value
		}
	}
}
