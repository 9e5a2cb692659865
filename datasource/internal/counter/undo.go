package counter

import (
	"fmt"
	"math/big"
	"slices"
	"strings"

	"github.com/qiao-tx/qiao/datasource/image"
	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/datasource/undo"
)

// A counter is a column that several global transactions may change at once, such as
// a stock level. A debit subtracts from a counter, or adds to one that is declared
// "up". Other transactions may change the row before a debit is rolled back. So the
// rollback adds the amount back, instead of restoring the before image (the row as
// it was before the statement).
//
// A debit may also set timestamp columns such as updated_at. Its undo entry tells
// the two kinds of columns apart by NULL: a counter has a value in both images, and
// a timestamp is NULL in at least one.

// Mark turns the undo entry of an UPDATE into an undo.Debit, if its images show only debited counters and new
// timestamps. It reports whether it did. A timestamp column is marked by a NULL in one of the two images; see
// undo.Debit.
func Mark(t *schema.Table, e *undo.Entry) bool {
	after, err := image.Matching(t, e.After, e.Before)
	if err != nil {
		return false
	}
	// The entry already needs another special kind of undo, and it can have only one.
	if e.Extension != "" {
		return false
	}

	rows := make([]image.Row, len(after.Rows))
	for i, before := range e.Before.Rows {
		rows[i] = slices.Clone(after.Rows[i])
		for j, newField := range rows[i] {
			// The before image holds only the key and the columns that the UPDATE changed.
			oldField, changed := before.Field(newField.Name)
			if !changed || oldField.Key {
				continue
			}
			if IsTimestamp(t, oldField.Name) {
				// Make sure that one image has a NULL. If the before image has none,
				// blank the value in the after image.
				if oldField.Value != nil {
					rows[i][j].Value = nil
				}
				continue
			}
			if !isDebited(t, oldField.Name, oldField.Value, newField.Value) {
				return false
			}
		}
	}
	e.After.Rows = rows
	e.Extension = undo.Debit
	return true
}

// isDebited reports whether column is a counter that has moved in its declared direction, or has kept its value. It
// reports false unless both values are exact numbers.
func isDebited(t *schema.Table, column string, before, after any) bool {
	amount, exact := difference(before, after)
	if !IsCounter(t, column) || !exact {
		return false
	}
	if isDeclaredUp(t, column) {
		return amount.Sign() <= 0
	}
	return amount.Sign() >= 0
}

// Columns returns the counter columns of a debit, and the timestamp columns that the database does not set by itself.
func Columns(t *schema.Table, debit undo.Entry) (counters, timestamps []string) {
	for _, before := range image.Untimed(t, debit.Before).Rows[0] {
		after, _ := debit.After.Rows[0].Field(before.Name)
		switch {
		case before.Key: // neither a counter nor a timestamp
		case before.Value != nil && after.Value != nil:
			counters = append(counters, before.Name)
		default: // Mark has left a NULL in one of the images
			timestamps = append(timestamps, before.Name)
		}
	}
	return counters, timestamps
}

// Rebase converts a debit to an ordinary undo entry whose after image is the current rows. For example, if the debit
// changed n from 10 to 7 and n is currently 5, the result describes a change from 8 to 5. Undoing that entry adds the 3
// back.
//
// Timestamps keep their current values unless restoreTimestamps is set. Rebase fails if a row is gone, or if a counter
// is no longer an exact number.
func Rebase(t *schema.Table, debit undo.Entry, current image.Image, restoreTimestamps bool) (undo.Entry, error) {
	current, err := image.Matching(t, current, debit.Before)
	if err != nil {
		return debit, err
	}

	e := debit
	e.Extension = ""
	e.Before.Rows = nil
	e.After = image.Written(t, current)
	for i, row := range debit.Before.Rows {
		row = slices.Clone(row)
		for j, before := range row {
			now, _ := current.Rows[i].Field(before.Name)
			after, _ := debit.After.Rows[i].Field(before.Name)
			switch {
			case before.Key: // stays as it is
			case before.Value != nil && after.Value != nil: // a counter
				row[j].Value = addDebitBack(now.Value, before.Value, after.Value)
				if row[j].Value == nil {
					return debit, fmt.Errorf("table %s: the debit of %s from %v to %v cannot be added to its value %v",
						t.Name, before.Name, before.Value, after.Value, now.Value)
				}
			case !restoreTimestamps:
				row[j].Value = now.Value
			}
		}
		e.Before.Rows = append(e.Before.Rows, row)
	}
	return e, nil
}

// Shift returns value + (to - from), as the same kind of number as value. It returns nil if an operand is not exact, or the
// result does not fit.
func Shift(value, from, to any) any { return addDebitBack(value, to, from) }

// addDebitBack returns now + (before - after), as the same kind of number as now. It returns nil if an operand is not
// exact, or the result does not fit.
func addDebitBack(now, before, after any) any {
	sum, exact := difference(before, after)
	value, isNumber := exactNumber(now)
	if !exact || !isNumber {
		return nil
	}
	sum.Add(sum, value)
	if text, ok := now.(image.Decimal); ok {
		_, fraction, _ := strings.Cut(string(text), ".")
		digits, _ := sum.FloatPrec()
		return image.Decimal(sum.FloatString(max(digits, len(fraction))))
	}
	_, unsigned := now.(uint64)
	switch n := sum.Num(); {
	case sum.IsInt() && unsigned && n.IsUint64():
		return n.Uint64()
	case sum.IsInt() && n.IsInt64():
		return n.Int64()
	}
	return nil
}

// difference returns before - after. exact is false unless both values are exact numbers.
func difference(before, after any) (_ *big.Rat, exact bool) {
	a, aExact := exactNumber(before)
	b, bExact := exactNumber(after)
	if !aExact || !bExact {
		return nil, false
	}
	return a.Sub(a, b), true
}

// exactNumber converts an integer or decimal image value to a big.Rat. It reports false for floats, NULL and NaN, which are
// not exact.
func exactNumber(v any) (_ *big.Rat, exact bool) {
	switch v.(type) {
	case int32, int64, uint64, image.Decimal:
		return new(big.Rat).SetString(fmt.Sprint(v))
	}
	return nil, false
}
