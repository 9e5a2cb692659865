// Package counter decides which changes are debits of counters, and computes their undo. It does no I/O. DESIGN.md
// explains why such changes may share a row.
package counter

import (
	"slices"
	"strconv"
	"strings"

	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
	"github.com/qiao-tx/qiao/internal/rowdiff"
)

// Fallback returns why a statement on a table with counters needs an exclusive lock, or "" if it is a debit. given
// returns the value of a placeholder or literal as text.
func Fallback(t *schema.Table, st *sqlparse.Statement, given func(sqlparse.Value) string) string {
	switch {
	case t.Unshared != "":
		return t.Unshared
	case !slices.ContainsFunc(st.Deltas, func(d sqlparse.Delta) bool { return isCounter(t, d.Column) }):
		return "it is not of the form UPDATE table SET counter = counter - amount"
	case st.Limit.SQL != "" && st.OrderBy.SQL != "":
		return "its ORDER BY and LIMIT may choose rows by pending debits"
	}
	deltas := st.Deltas
	for _, column := range st.Set {
		if isTimestamp(t, column) {
			continue
		}
		if !isCounter(t, column) || len(deltas) == 0 || !strings.EqualFold(deltas[0].Column, column) {
			return "it also assigns " + column
		}
		amount, err := strconv.ParseFloat(given(deltas[0].Amount), 64)
		if err != nil || amount == 0 || (amount > 0) != deltas[0].Minus {
			return "it does not take a positive amount from " + column
		}
		deltas = deltas[1:]
	}
	for _, c := range st.Conditions {
		for _, name := range slices.Concat(c.Upper, c.Other) {
			if isCounter(t, name) || isTimestamp(t, name) {
				return "its WHERE tests " + name + " for more than a lower bound"
			}
		}
	}
	return ""
}

func isCounter(t *schema.Table, column string) bool {
	return slices.ContainsFunc(t.Counters, func(name string) bool { return strings.EqualFold(name, column) })
}

// isTimestamp reports whether a column only says when the row was last changed.
func isTimestamp(t *schema.Table, column string) bool {
	c, found := t.Column(column)
	return found && !isCounter(t, column) && !t.IsUnique(column) && (c.OnUpdate || c.Stamped || rowdiff.IsUpdateTime(column) ||
		strings.Contains(c.DatabaseType, "time") && rowdiff.IsUpdateTime(column+"_at"))
}
