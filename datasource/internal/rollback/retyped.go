package rollback

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/qiao-tx/qiao/datasource/image"
	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
	"github.com/qiao-tx/qiao/datasource/undo"
)

// formerTypeRemedy is the advice in errors that a changed column type has caused.
const formerTypeRemedy = "give the column its former type"

// adaptToCurrentTypes handles columns whose type a migration has changed between a
// statement and its rollback. The step s is an entry of the undo record: the
// statement's rows before and after it, and the table's Shape (its columns and their
// types) at that time. names maps renamed columns to their current names, and utc is
// the entry with its timestamps decoded in UTC.
//
// It records the changed columns in s.retyped, and converts the recorded values for
// the current types. The database completes the conversion when the values are
// written, and verify checks that no data was lost.
func (tx *transaction) adaptToCurrentTypes(ctx context.Context, s *step, names map[string]string, utc undo.Entry) error {
	now := s.currentShape().Columns // pairs of name and type
	s.retyped = map[string]string{}
	for _, was := range s.Shape.Columns {
		oldName, oldType := was[0], was[1]
		name := cmp.Or(names[oldName], oldName)
		i := slices.IndexFunc(now, func(c [2]string) bool { return strings.EqualFold(c[0], name) })
		if i < 0 {
			continue
		}
		newType := now[i][1]
		if newType == oldType {
			continue
		}
		s.retyped[strings.ToLower(name)] = oldType
		if s.Kind == sqlparse.Insert && s.table.IsKey(name) { // a row that is not found may have another key now
			s.mismatchErr = schemaMismatchError(s, "has another type for its key "+name+", and the inserted rows are not found unchanged", formerTypeRemedy)
		}
		if tx.restoration.Zoned != nil && tx.restoration.Zoned(oldType) != tx.restoration.Zoned(newType) {
			if err := tx.checkZone(ctx, s, name, utc.Before); err != nil {
				return err
			}
		}
	}

	beforeErr := tx.convertValues(s, s.Before, utc.Before)
	afterErr := tx.convertValues(s, s.After, utc.After)
	return cmp.Or(beforeErr, afterErr)
}

// convertValues converts the values of img in place. utc is the same image with its timestamps decoded in UTC.
func (tx *transaction) convertValues(s *step, img, utc image.Image) (err error) {
	if tx.restoration.Retype == nil && len(s.retyped) == 0 {
		return nil
	}
	for i, row := range img.Rows {
		for j, f := range row {
			c, _ := s.table.Column(f.Name)
			if v, ok := f.Value.(float32); ok && c.JDBCType == schema.JDBCDouble {
				// Widen the value as ALTER TABLE does. Its shortest decimal text would parse as a different double.
				row[j].Value = float64(v)
			} else if tx.restoration.Retype != nil {
				row[j].Value, err = tx.restoration.Retype(c, f.Value, utc.Rows[i][j].Value)
			}
			if err == nil {
				continue
			}
			if s.isRetyped(f.Name) {
				return schemaMismatchError(s, fmt.Sprintf("has a new type that does not take a recorded value (%v)", err), formerTypeRemedy)
			}
			return fmt.Errorf("%w: table %s: %w", undo.ErrForeign, s.table.Name, err)
		}
	}
	return nil
}

// checkZone handles a column whose type has gained or lost its time zone. The zone in which the migration converted the
// values is unknown. So checkZone returns an error if a time would have to be written to the column, unless all zones
// involved are UTC.
func (tx *transaction) checkZone(ctx context.Context, s *step, column string, utc image.Image) error {
	nonUTCZones, err := tx.Session.Query(ctx, tx.restoration.LocalZone)
	for i, row := range s.Before.Rows {
		f, _ := row.Field(column)
		inUTC, _ := utc.Rows[i].Field(column)
		if f.Value == nil {
			continue
		}
		involvesOtherZone := len(nonUTCZones) > 0 || !image.Equal(f.Value, inUTC.Value)
		if involvesOtherZone {
			return schemaMismatchError(s, "has gained or lost a time zone in its column "+column, formerTypeRemedy)
		}
	}
	return err
}

func (m *migration) isRetyped(column string) bool {
	if len(m.retyped) == 0 {
		return false
	}
	_, found := m.retyped[strings.ToLower(column)]
	return found
}

// normalizeRetyped returns an image in which the values of retyped columns are normalized by untyped. A value in the former
// type then equals the same value in the new type.
func (m *migration) normalizeRetyped(img image.Image) image.Image {
	if len(m.retyped) == 0 {
		return img
	}
	return mapFields(img, func(f image.Field) image.Field {
		if m.isRetyped(f.Name) {
			f.Value = untyped(f.Value)
		}
		return f
	})
}

// annotateError adds the retyped columns to an error message, because the change of type may have caused the error.
func (m *migration) annotateError(err error) error {
	if err == nil || len(m.retyped) == 0 || errors.Is(err, errSchemaMismatch) {
		return err
	}
	var columns []string
	for _, name := range slices.Sorted(maps.Keys(m.retyped)) {
		columns = append(columns, name+" was "+m.retyped[name])
	}
	return fmt.Errorf("a migration has changed types (%s); if that is the cause, %s: %w", strings.Join(columns, ", "), formerTypeRemedy, err)
}

// untyped returns a value as a string without the padding and formatting of its type, or nil for NULL. For example, the
// decimal 1.50 becomes "1.5", and true becomes "1".
func untyped(v any) any {
	text := fmt.Sprint(v)
	switch v := v.(type) {
	case nil:
		return nil
	case bool:
		text = "0"
		if v {
			text = "1"
		}
	case float32:
		text = strconv.FormatFloat(float64(v), 'f', -1, 32)
	case float64:
		text = strconv.FormatFloat(v, 'f', -1, 64)
	case []byte:
		text = strings.TrimRight(string(v), "\x00")
	case image.Moment:
		text = string(v.Local)
	case image.Object:
		text = v.Text
	case image.Array:
		text = v.Text
	}

	// Remove trailing zeros from a fraction.
	if _, err := strconv.ParseFloat(text, 64); err == nil && strings.Contains(text, ".") {
		return strings.TrimSuffix(strings.TrimRight(text, "0"), ".")
	}

	// Encode a JSON document again, which sorts its keys and removes its spaces.
	var document any
	decoder := json.NewDecoder(strings.NewReader(text))
	decoder.UseNumber()
	if json.Valid([]byte(text)) && decoder.Decode(&document) == nil {
		sorted, _ := json.Marshal(document) // a decoded document always encodes
		return string(sorted)
	}

	// Remove the padding of a string, and the time of day from a date at midnight.
	return strings.TrimSuffix(strings.TrimRight(text, " "), " 00:00:00")
}
