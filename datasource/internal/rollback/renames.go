package rollback

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/qiao-tx/qiao/datasource/image"
	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
	"github.com/qiao-tx/qiao/datasource/undo"
)

// mapColumns handles columns that a migration has renamed or dropped between a
// statement and its rollback. The step s is an entry of the undo record: the
// statement's rows before and after it, and the table's Shape (its columns) at that
// time.
//
// For each recorded column that was renamed or dropped, the result has the current
// name, or "" if the step can be undone without the column. It returns an error if a
// value might have to be written to a column that cannot be identified.
func (tx *transaction) mapColumns(ctx context.Context, s *step) (map[string]string, error) {
	names, err := tx.certainRenames(ctx, s)
	if err != nil {
		return nil, err
	}
	first := image.Image{Rows: rowsOf(s.Entry).Rows[:1]}
	// undropped is the first row without the columns that were certainly dropped.
	// Kept removes the missing columns only if the table has no new column that
	// could be one of them under a new name.
	undropped := renameColumns(first, names)
	image.Kept(s.table, undropped, &undropped)
	for _, f := range first.Rows[0] {
		taken := slices.Contains(slices.Collect(maps.Values(names)), f.Name) // another recorded column has this name now
		moved := names[f.Name] != ""
		present := hasColumn(s.table, f.Name) && !taken
		if moved && present && s.undoWritesColumn(f.Name) {
			// Either column may be the one in use, and the new column may hold a copy of the values.
			return nil, schemaMismatchError(s, "has a new column "+f.Name+" beside the former one, now called "+names[f.Name], "take that migration back")
		}
		if moved || present {
			continue
		}

		// The column is missing. Leave it out if it was certainly dropped, or if the undo does not need it.
		if _, mayBeRenamed := undropped.Rows[0].Field(f.Name); !mayBeRenamed {
			names[f.Name] = ""
			continue
		}
		isNeeded := f.Key || s.undoWritesColumn(f.Name)
		if !isNeeded && len(renameColumns(first, names).Rows[0]) > 1 { // at least one column must remain
			names[f.Name] = ""
			continue
		}

		// Guess the column's new name. mismatchErr is returned if there is no guess,
		// or later if the rows do not confirm it. It is retryable, because the
		// migration may still be running and its later steps may resolve the
		// problem.
		s.mismatchErr = fmt.Errorf("table %s has lost the column %s since the undo record was written; "+
			"if it was renamed, give it back its name until the transaction is rolled back", s.table.Name, f.Name)
		names[f.Name] = s.guessRenamedColumn(f.Name)
		if names[f.Name] == "" {
			return nil, s.mismatchErr
		}
	}
	return names, nil
}

// certainRenames returns the renames that PostgreSQL's column numbers (slots) prove, as a map from recorded to current
// names. A column keeps its slot when it is renamed, and slots are never reused.
//
// It stops at the first dropped column. That column may have been dropped before or after the statement, so the
// positions of the following columns are ambiguous.
func (tx *transaction) certainRenames(ctx context.Context, s *step) (map[string]string, error) {
	names := map[string]string{}
	sameName := func(was [2]string, c schema.Column) bool { return was[0] == c.Name }
	if tx.restoration.ColumnSlots == nil || s.Shape.OID != s.table.OID || slices.EqualFunc(s.Shape.Columns, s.table.Columns, sameName) {
		return names, nil
	}
	slots, err := tx.restoration.ColumnSlots(ctx, tx.Session, s.table.OID)
	for i, was := range s.Shape.Columns {
		if i == len(slots) || slots[i] == "" {
			break
		}
		if slots[i] != was[0] {
			names[was[0]] = slots[i]
		}
	}
	return names, err
}

// undoWritesColumn reports whether undoing the step assigns a recorded column.
func (s *step) undoWritesColumn(column string) bool {
	if s.Kind != sqlparse.Update {
		return s.Kind == sqlparse.Delete
	}
	changed, err := image.Narrow(&schema.Table{PrimaryKey: keyOf(s.Entry)}, s.Before, s.After)
	return err != nil || slices.Contains(undo.Entry{Before: changed}.Assigned(), column)
}

// guessRenamedColumn guesses the new name of a missing column. It returns the new column that has the same position and type, or
// "" if there is none.
//
// The comparison with the after image must later confirm the guess. So the after image must have a value that a newly
// added column would not have. If all its values are NULL, zero or the default, guessRenamedColumn returns "" too.
func (s *step) guessRenamedColumn(lost string) string {
	position := func(name string) int {
		return slices.IndexFunc(s.Shape.Columns, func(c [2]string) bool { return strings.EqualFold(c[0], name) })
	}
	i := position(lost)
	now := s.currentShape().Columns // pairs of name and type
	if i < 0 || i >= len(now) {
		return ""
	}
	isNewColumn := position(now[i][0]) < 0
	hasSameType := now[i][1] == s.Shape.Columns[i][1]
	if !isNewColumn || !hasSameType {
		return ""
	}

	c := s.table.Columns[i]
	for _, row := range s.After.Rows {
		f, _ := row.Field(lost)
		value, isSet := untyped(f.Value).(string)
		isDefault := value == untyped(c.Default) || value == untyped(image.Decimal(fmt.Sprint(c.Default)))
		isZero := strings.Trim(value, "0-: \x00") == "" // such as 0, "" or 0000-00-00 00:00:00
		if isSet && !isDefault && !isZero && !c.Generated {
			return c.Name
		}
	}
	return ""
}

func (s *step) currentShape() undo.Shape { return undo.ShapeOf(s.table, s.Kind, s.Before) }

func hasColumn(t *schema.Table, name string) bool {
	_, found := t.Column(name)
	return found
}

// renameColumns returns an image whose columns are renamed or removed according to names, the result of mapColumns.
func renameColumns(img image.Image, names map[string]string) image.Image {
	if len(names) == 0 {
		return img
	}
	return mapFields(img, func(f image.Field) image.Field {
		if name, found := names[f.Name]; found {
			f.Name = name
		}
		return f
	})
}

// mapFields returns a copy of an image with change applied to each field. A field is removed if change sets its name to
// "".
func mapFields(img image.Image, change func(image.Field) image.Field) image.Image {
	rows := make([]image.Row, len(img.Rows))
	for i, row := range img.Rows {
		for _, f := range row {
			f = change(f)
			if f.Name != "" {
				rows[i] = append(rows[i], f)
			}
		}
	}
	return image.Image{Table: img.Table, Rows: rows}
}
