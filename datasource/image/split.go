package image

import (
	"math"

	"github.com/qiao-tx/qiao/datasource/schema"
)

// Split divides the rows of img by key: shared gets the rows that other also has, and own gets the rest. Rows with a
// duplicate key are returned only once.
func Split(t *schema.Table, img, other Image) (shared, own Image, err error) {
	inOther := map[string]bool{}
	for _, row := range other.Rows {
		key, err := row.Key(t)
		if err != nil {
			return shared, own, err
		}
		inOther[mapKey(t, key)] = true
	}

	shared.Table = img.Table
	own.Table = img.Table
	seen := map[string]bool{}
	for _, row := range img.Rows {
		key, err := row.Key(t)
		if err != nil {
			return shared, own, err
		}
		id := mapKey(t, key)
		switch {
		case seen[id]: // Skip a duplicate.
		case inOther[id]:
			shared.Rows = append(shared.Rows, row)
		default:
			own.Rows = append(own.Rows, row)
		}
		seen[id] = true
	}
	return shared, own, nil
}

// Altered returns the before and after images of a change, reduced to the rows that
// differ between them. An image holds the rows as they were before or after a
// statement.
func Altered(t *schema.Table, before, after Image) (alteredBefore, alteredAfter Image, err error) {
	before, err = Matching(t, before, after)
	if err != nil {
		return alteredBefore, alteredAfter, err
	}
	alteredBefore.Table = before.Table
	alteredAfter.Table = after.Table
	for i, row := range before.Rows {
		if differingField(t, row, after.Rows[i], unaltered) >= 0 {
			alteredBefore.Rows = append(alteredBefore.Rows, row)
			alteredAfter.Rows = append(alteredAfter.Rows, after.Rows[i])
		}
	}
	return alteredBefore, alteredAfter, nil
}

// unaltered reports whether two values of column c are equal, and also have the same form.
func unaltered(c schema.Column, a, b any) bool { return equalInColumn(c, a, b) && !differsInForm(a, b) }

// differsInForm reports whether two equal numbers of the same type differ in form, like 1.50 and 1.5, or 0 and -0.
func differsInForm(a, b any) bool {
	switch x := a.(type) {
	case Decimal:
		y, ok := b.(Decimal)
		return ok && x != y
	case float64:
		y, ok := b.(float64)
		return ok && math.Signbit(x) != math.Signbit(y)
	case float32:
		y, ok := b.(float32)
		return ok && differsInForm(float64(x), float64(y))
	}
	return false
}

// KeyID returns a text that is equal for two rows of a table exactly if their primary keys are. The row must have its key.
func KeyID(t *schema.Table, row Row) string {
	key, _ := row.Key(t)
	return mapKey(t, key)
}
