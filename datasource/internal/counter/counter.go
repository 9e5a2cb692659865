// Package counter decides which changes are debits of counters, and computes how to undo them. It does no I/O.
//
// A counter is a column declared in Config.Counters. A debit is a change such as "UPDATE stock SET n = n - 1". For a
// counter that is declared "up", an increment counts as a debit instead. Debits from several global transactions may
// share a row's lock, because each is undone by adding its amount back; DESIGN.md explains why that is safe.
//
// [Fallback] checks a statement's text before it runs, [Mark] checks its images afterwards, and [Rebase] prepares the
// undo.
package counter

import (
	"net/url"
	"slices"
	"strconv"
	"strings"

	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
	"github.com/qiao-tx/qiao/internal/rowdiff"
)

// Fallback returns the reason why a statement on a table with counters needs an exclusive lock, or "" if the statement
// is a debit. valueText must return the value of a placeholder or literal as text.
func Fallback(t *schema.Table, st *sqlparse.Statement, valueText func(sqlparse.Value) string) string {
	switch {
	case t.Unshared != "":
		return t.Unshared
	case !slices.ContainsFunc(st.Deltas, func(d sqlparse.Delta) bool { return IsCounter(t, d.Column) }):
		return "it is not of the form UPDATE table SET counter = counter - amount, or + amount for one declared up"
	case st.Limit.SQL != "" && st.OrderBy.SQL != "":
		return "its ORDER BY and LIMIT may choose rows by pending debits"
	}

	// Each assignment must set a timestamp or debit a counter. deltas is consumed in the order of the assignments.
	deltas := st.Deltas
	for _, column := range st.Set {
		if IsTimestamp(t, column) {
			continue
		}
		hasDelta := len(deltas) > 0 && strings.EqualFold(deltas[0].Column, column)
		if !IsCounter(t, column) || !hasDelta {
			return "it also assigns " + column
		}
		amount, err := signedAmount(deltas[0], valueText)
		switch up := isDeclaredUp(t, column); {
		case up && (err != nil || amount < 0):
			return "it does not add a positive amount to " + column + ", which is declared up"
		case !up && (err != nil || amount >= 0):
			return "it does not take a positive amount from " + column
		}
		deltas = deltas[1:]
	}

	// The WHERE clause must stay true if another transaction rolls its debit back. A
	// rollback raises a counter, so a lower bound such as n >= 3 is safe, and any
	// other test is not. For an "up" counter it is the reverse. Mirror swaps the
	// bounds of those counters (t.Rising), so that Upper and Other hold all the
	// unsafe tests.
	for _, c := range st.Conditions {
		for _, name := range slices.Concat(c.Mirror(t.Rising).Upper, c.Other) {
			if isDeclaredUp(t, name) {
				return "its WHERE tests " + name + " for more than an upper bound"
			}
			if IsCounter(t, name) || IsTimestamp(t, name) {
				return "its WHERE tests " + name + " for more than a lower bound"
			}
		}
	}
	return ""
}

// OnlyMoves reports whether a statement only adds to or subtracts from counters, and sets timestamps. The rollback of
// another transaction's debit keeps such a change.
func OnlyMoves(t *schema.Table, st *sqlparse.Statement) bool {
	moves := func(column string) bool {
		return IsCounter(t, column) && slices.ContainsFunc(st.Deltas, func(d sqlparse.Delta) bool { return strings.EqualFold(d.Column, column) })
	}
	assignsOther := func(column string) bool { return !moves(column) && !IsTimestamp(t, column) }
	return t.Unshared == "" && slices.ContainsFunc(st.Set, moves) && !slices.ContainsFunc(st.Set, assignsOther)
}

// signedAmount returns the amount that d adds to its column, which is negative if d lowers the column.
func signedAmount(d sqlparse.Delta, valueText func(sqlparse.Value) string) (float64, error) {
	amount, err := strconv.ParseFloat(valueText(d.Amount), 64)
	if d.Minus {
		amount = -amount
	}
	return amount, err
}

// Threshold reports whether an UPDATE applies only to rows whose counters have reached a limit, as with WHERE n <= 0.
// If such an UPDATE does not match a row, it would not match after a rollback of the pending debits either. So it need
// not wait for them.
func Threshold(t *schema.Table, st *sqlparse.Statement, valueText func(sqlparse.Value) string) bool {
	hasCounter := func(names []string) bool {
		return slices.ContainsFunc(names, func(name string) bool { return IsCounter(t, name) })
	}
	limits := 0     // conditions that test whether a counter has reached a limit
	otherTests := 0 // conditions that test a counter in any other way
	for _, c := range st.Conditions {
		c = c.Mirror(t.Rising)
		switch {
		case hasCounter(c.Lower) || hasCounter(c.Other):
			otherTests++
		case hasCounter(c.Upper):
			limits++
		}
	}

	// For a falling counter, n = 0 is a limit too. The loop above has counted it among the other tests.
	for _, e := range st.Equalities {
		falls := IsCounter(t, e.Column) && !isDeclaredUp(t, e.Column)
		if falls && len(e.Values) == 1 && valueText(e.Values[0]) == "0" {
			limits++
			otherTests--
		}
	}
	return t.Unshared == "" && limits > 0 && otherTests == 0
}

// Group returns the name of the lock group for a table's debits. Only transactions in the same group may share a row.
// The name lists the table's "up" counters, so that all members move each counter in the same direction. All SDKs must
// compute the same name; see ext.Register.
func Group(t *schema.Table) string {
	names := make([]string, len(t.Rising))
	for i, name := range t.Rising {
		names[i] = url.QueryEscape(name)
	}
	slices.Sort(names)
	return strings.Join(names, "&")
}

// isDeclaredUp reports whether column is a counter that is declared "up".
func isDeclaredUp(t *schema.Table, column string) bool {
	return slices.ContainsFunc(t.Rising, func(name string) bool { return strings.EqualFold(name, column) })
}

// IsCounter reports whether a column of the table is declared as a counter.
func IsCounter(t *schema.Table, column string) bool {
	return slices.ContainsFunc(t.Counters, func(name string) bool { return strings.EqualFold(name, column) })
}

// IsTimestamp reports whether a column only records when the row was last changed, like updated_at. A debit may assign
// such columns too.
func IsTimestamp(t *schema.Table, column string) bool {
	c, found := t.Column(column)
	if !found || IsCounter(t, column) || t.IsUnique(column) {
		return false
	}
	if c.OnUpdate || c.Stamped || rowdiff.IsUpdateTime(column) {
		return true
	}
	// If the column has a time type, its name may lack the suffix, as in "updated".
	return strings.Contains(c.DatabaseType, "time") && rowdiff.IsUpdateTime(column+"_at")
}
