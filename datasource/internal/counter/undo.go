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

// Mark turns the undo entry of an UPDATE into an undo.Debit, if its images show only debited counters and new
// timestamps. It reports whether it did. A timestamp column is marked by a NULL in one of the two images; see
// undo.Debit.
func Mark(t *schema.Table, e *undo.Entry) bool {
	after, err := image.Matching(t, e.After, e.Before)
	if err != nil || e.Extension != "" {
		return false
	}
	rows := make([]image.Row, len(after.Rows))
	for i, before := range e.Before.Rows {
		rows[i] = slices.Clone(after.Rows[i])
		for j, now := range rows[i] {
			f, changed := before.Field(now.Name)
			if !changed || f.Key {
				continue
			}
			switch amount, exact := difference(f.Value, now.Value); {
			case IsTimestamp(t, f.Name):
				if f.Value != nil {
					rows[i][j].Value = nil
				}
			case !isCounter(t, f.Name) || !exact || amount.Sign() != 0 && (amount.Sign() < 0) != rises(t, f.Name):
				return false
			}
		}
	}
	e.After.Rows = rows
	e.Extension = undo.Debit
	return true
}

// Columns returns the counter columns of a debit, and the timestamp columns that the database does not set by itself.
func Columns(t *schema.Table, debit undo.Entry) (counters, timestamps []string) {
	for _, f := range image.Untimed(t, debit.Before).Rows[0] {
		switch left, _ := debit.After.Rows[0].Field(f.Name); {
		case f.Key:
		case f.Value != nil && left.Value != nil:
			counters = append(counters, f.Name)
		default:
			timestamps = append(timestamps, f.Name)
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
	e.Extension, e.Before.Rows, e.After = "", nil, image.Written(t, current)
	for i, row := range debit.Before.Rows {
		row = slices.Clone(row)
		for j, f := range row {
			now, _ := current.Rows[i].Field(f.Name)
			switch left, _ := debit.After.Rows[i].Field(f.Name); {
			case f.Key:
			case f.Value != nil && left.Value != nil:
				row[j].Value = refunded(now.Value, f.Value, left.Value)
				if row[j].Value == nil {
					return debit, fmt.Errorf("table %s: the debit of %s from %v to %v cannot be added to its value %v",
						t.Name, f.Name, f.Value, left.Value, now.Value)
				}
			case !restoreTimestamps:
				row[j].Value = now.Value
			}
		}
		e.Before.Rows = append(e.Before.Rows, row)
	}
	return e, nil
}

// refunded returns now + (before - after), as the same kind of number as now. It returns nil if an operand is not
// exact, or the result does not fit.
func refunded(now, before, after any) any {
	sum, exact := difference(before, after)
	value, isNumber := number(now)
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
	a, aExact := number(before)
	b, bExact := number(after)
	if !aExact || !bExact {
		return nil, false
	}
	return a.Sub(a, b), true
}

// number converts an integer or decimal image value to a big.Rat. It reports false for floats, NULL and NaN, which are
// not exact.
func number(v any) (_ *big.Rat, exact bool) {
	switch v.(type) {
	case int32, int64, uint64, image.Decimal:
		return new(big.Rat).SetString(fmt.Sprint(v))
	}
	return nil, false
}
