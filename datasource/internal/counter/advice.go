package counter

import (
	"slices"
	"strings"
	"unicode"

	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
)

// Advice returns the declarations that must be added to Config.Counters for a
// statement to count as a debit, such as "stock.n, stock.sold up". It returns "" if
// the statement is already a debit, or if no addition would make it one.
//
// A counter is a column that is declared in Config.Counters. A debit subtracts from
// a counter, as in SET n = n - 1, or adds to a counter that is declared "up". Debits
// of different global transactions share the row's global lock instead of waiting
// for each other. valueText returns the value of a placeholder or literal as text.
//
// Even with the declaration, the table's constraints or triggers may still prevent sharing; see schema.Table.Unshared.
func Advice(t *schema.Table, st *sqlparse.Statement, valueText func(sqlparse.Value) string) string {
	declared := *t
	declared.Counters = slices.Clone(t.Counters)
	declared.Rising = slices.Clone(t.Rising)
	for _, d := range st.Deltas {
		if IsCounter(&declared, d.Column) {
			continue
		}
		change, err := signedAmount(d, valueText)
		if err != nil || change == 0 { // the direction of the change is unknown
			return ""
		}
		if !canDeclare(t.Schema, t.Name, d.Column) {
			return ""
		}
		declared.Counters = append(declared.Counters, d.Column)
		if change > 0 {
			declared.Rising = append(declared.Rising, strings.ToLower(d.Column))
		}
	}
	// Fallback returns a reason if the statement would still not be a debit with
	// these declarations.
	if Fallback(&declared, st, valueText) != "" {
		return ""
	}
	// Advise only the added declarations.
	declared.Counters = declared.Counters[len(t.Counters):]
	return Declaration(&declared)
}

// Declaration formats the counters of a table in the syntax of Config.Counters.
func Declaration(t *schema.Table) string {
	items := make([]string, len(t.Counters))
	for i, name := range t.Counters {
		items[i] = t.FullName() + "." + name
		if isDeclaredUp(t, name) {
			items[i] += " up"
		}
	}
	return strings.Join(items, ", ")
}

// canDeclare reports whether the names can be written in Config.Counters, whose syntax has no quoting.
func canDeclare(names ...string) bool {
	isReserved := func(c rune) bool { return unicode.IsSpace(c) || strings.ContainsRune(".,;\"`", c) }
	return !strings.ContainsFunc(strings.Join(names, ""), isReserved)
}
