package rollback

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/qiao-tx/qiao/datasource/image"
	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
)

// A step of a rollback undoes one statement's change to one table, using the saved
// rows before and after it (its images). Its Shape is the table's definition as
// phase one saw it. A table's Hazards are properties that prevent a complete
// rollback, such as a rule. The name schema.Unseen stands for any triggers that the
// database hides from the user. This file checks that the undo has no effects beyond
// the images, and that it has really restored the rows.

// checkEffects returns an error if a trigger or rule would make the undo of a step
// change rows outside of its images. It also returns an error if the original
// statement may have changed such rows unnoticed. Java accepts any trigger, so
// records written by Java are undone without this check, as Java would undo them.
func (tx *transaction) checkEffects(s *step) error {
	if tx.java {
		return nil
	}
	// If an entry has no shape, phase one did not probe the schema. The statement may then have fired a trigger
	// unnoticed.
	probed := s.Shape.Columns != nil
	for _, r := range s.table.Triggers {
		mayHaveFiredUnnoticed := !probed && s.Kind != sqlparse.Update && (r.Insert || r.Delete)
		fires := firesOnUndo(r, s.Kind) || mayHaveFiredUnnoticed
		isHarmless := r.Local || r.ReadOnly || r.Trusted
		if fires && !isHarmless && r.Name != schema.Unseen {
			return schemaMismatchError(s, "has the trigger "+r.Name+", which may change other rows",
				"drop the trigger for the time being, or add it to Config.TrustedTriggers")
		}
	}
	for _, h := range s.table.Hazards {
		if !hazardAppliesTo(h, s.Kind) {
			continue
		}
		if h.Rule {
			return schemaMismatchError(s, "has changed: "+h.Reason, "disable the rule for the time being")
		}
		if h.Trigger == schema.Unseen && probed {
			return schemaMismatchError(s, "has changed: "+h.Reason, "look for lost rows; "+h.Remedy)
		}
	}
	if probed && !s.Shape.Hidden && s.currentShape().Hidden {
		return overlookedObjectError(s, "a hidden trigger")
	}
	return nil
}

// hazardAppliesTo reports whether a hazard of a table applies to statements of the given kind.
func hazardAppliesTo(h schema.Hazard, kind sqlparse.Kind) bool {
	switch kind {
	case sqlparse.Insert:
		return h.Insert
	case sqlparse.Update:
		return h.Update
	case sqlparse.Delete:
		return h.Delete
	}
	return false
}

// checkCascades returns an error if the table has a foreign key that phase one did not record, but that may have
// existed and cascaded when the statement ran.
func (tx *transaction) checkCascades(ctx context.Context, s *step) error {
	if s.Shape.Columns == nil || tx.restoration.MayOverlook == nil {
		return nil
	}
	for _, key := range s.NewCascades(s.table) {
		overlooked, err := tx.restoration.MayOverlook(ctx, tx.Session, s.table, key)
		if err != nil {
			return err
		}
		if overlooked {
			return overlookedObjectError(s, "a foreign key from "+schema.FullName(key.Schema, key.Table))
		}
	}
	return nil
}

// overlookedObjectError returns the error for a trigger or foreign key that phase one did not know about.
func overlookedObjectError(s *step, object string) error {
	return schemaMismatchError(s, "has "+object+" of which the statement did not know, and which may have changed other rows",
		"repair those rows, and drop it for the time being")
}

// firesOnUndo reports whether undoing a statement of the kind fires a trigger.
func firesOnUndo(r schema.Trigger, kind sqlparse.Kind) bool {
	switch kind {
	case sqlparse.Insert:
		return r.Delete
	case sqlparse.Update:
		return r.Update
	case sqlparse.Delete:
		return r.Insert
	}
	return false
}

// mayStoreOtherValues reports whether the database may store different values than the undo of a step writes, because of a
// trigger or a changed column type.
func (s *step) mayStoreOtherValues() bool {
	storesValues := s.Kind != sqlparse.Insert
	if storesValues && len(s.retyped) > 0 {
		return true
	}
	if s.Kind == sqlparse.Delete && len(s.table.Hazards) > 0 { // such as a trigger that sets the time of creation
		return true
	}
	return slices.ContainsFunc(s.table.Triggers, func(r schema.Trigger) bool {
		return firesOnUndo(r, s.Kind) || (storesValues && r.Name == schema.Unseen)
	})
}

// verify reads the restored rows back, and checks that they are as they were before
// the step. It skips the blocked rows, which a constraint has kept from being
// written so far. It does nothing for Java's records, or if the values cannot
// deviate.
func (tx *transaction) verify(ctx context.Context, s *step, rows, blocked []image.Row) error {
	if tx.java || !s.mayStoreOtherValues() {
		return nil
	}
	_, written, err := image.Split(s.table, image.Image{Rows: rows}, image.Image{Rows: blocked})
	if err != nil {
		return err
	}
	expected, err := s.fullBeforeImage(written)
	if err != nil {
		return err
	}
	difference, err := tx.compareRestored(ctx, s, expected, written)
	switch {
	case err != nil:
		return err
	case difference == nil:
		return nil
	case tx.trial: // Phase one is only testing the undo, and builds its own message.
		return errors.New(difference.String())
	case s.isRetyped(difference.Column) || len(s.table.Triggers)+len(s.table.Hazards) == 0:
		return schemaMismatchError(s, fmt.Sprintf("has a new type that does not hold a former value (%s)", difference), formerTypeRemedy)
	}
	return schemaMismatchError(s, fmt.Sprintf("has a trigger that changes the restored rows (%s)", difference),
		"drop the trigger for the time being; seeing it may take the TRIGGER privilege")
}

// fullBeforeImage returns the given rows of a step as they were before the statement. For an UPDATE, it adds the unchanged
// columns from the after image. For an INSERT, the result is empty.
func (s *step) fullBeforeImage(rows image.Image) (image.Image, error) {
	if s.Kind == sqlparse.Insert {
		return image.Image{}, nil
	}
	if s.Kind == sqlparse.Delete {
		return rows, nil
	}
	after, err := image.Matching(s.table, s.After, rows)
	var whole image.Image
	for i, row := range after.Rows {
		row = slices.Clone(row)
		for j := range row {
			if f, changed := rows.Rows[i].Field(row[j].Name); changed {
				row[j] = f
			}
		}
		whole.Rows = append(whole.Rows, row)
	}
	return whole, err
}
