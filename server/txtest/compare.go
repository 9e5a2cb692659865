package txtest

import (
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"

	"github.com/qiao-tx/qiao/internal/clip"
)

// Limits of a message.
const (
	maxDifferences = 10
	maxValue       = 80
)

// difference is a value that is not the expected one. Without a column, it is a row that is missing or unexpected.
type difference struct {
	table, row, column string
	want, got          value
	missing            bool
}

type differences []difference

// String begins each difference with a line break.
func (all differences) String() string {
	var b strings.Builder
	for _, d := range all[:min(len(all), maxDifferences)] {
		fmt.Fprintf(&b, "\n  %s, row %s: ", d.table, d.row)
		switch {
		case d.column != "":
			fmt.Fprintf(&b, "%s is %s, want %s", d.column, clip.Ellipsis(d.got.text, maxValue), clip.Ellipsis(d.want.text, maxValue))
		case d.missing:
			b.WriteString("missing")
		default:
			b.WriteString("unexpected")
		}
	}
	if more := len(all) - maxDifferences; more > 0 {
		fmt.Fprintf(&b, "\n  and %d more", more)
	}
	return b.String()
}

var modificationName = regexp.MustCompile(`(?i)update|modif`)

// isModificationTime reports whether d only records when its row was last written. work is what the clean run changes.
// A time that replaces NULL, as in deleted_at, or that is the flow's only change of its table, is data, unless its name
// says otherwise.
func (d difference) isModificationTime(work differences) bool {
	return d.got.now && (modificationName.MatchString(d.column) || d.want.text != null && d.want.text != "0" &&
		slices.ContainsFunc(work, func(w difference) bool { return w.table == d.table && !w.got.now }))
}

// columns is a set of columns, each preceded by the name of its table.
type columns map[string]bool

func (c columns) String() string { return strings.Join(slices.Sorted(maps.Keys(c)), ", ") }

// compare returns how got differs from want. Of a generated column it compares only whether it is NULL.
func compare(want, got snapshot, generated columns) (all differences) {
	tables := maps.Clone(want)
	maps.Copy(tables, got)
	for _, name := range slices.Sorted(maps.Keys(tables)) {
		all = append(all, comparison{name, tables[name], generated}.diff(want[name].rows, got[name].rows)...)
	}
	return all
}

// comparison compares two versions of one table.
type comparison struct {
	name string
	table
	generated columns
}

func (c comparison) diff(want, got []row) (all differences) {
	missing := map[string][]row{} // by key; several share one if it is generated, or the table has none
	for _, r := range c.subtract(want, got) {
		key := c.text(r, c.key...)
		missing[key] = append(missing[key], r)
	}
	identity := c.key
	if len(identity) == 0 {
		identity = c.columns
	}
	for _, r := range c.subtract(got, want) {
		key := c.text(r, c.key...)
		candidates := missing[key]
		if len(candidates) == 0 {
			all = append(all, difference{table: c.name, row: describe(r, c.columns)})
			continue
		}
		i := c.mostSimilar(r, candidates)
		for _, column := range c.differing(r, candidates[i]) {
			all = append(all, difference{table: c.name, row: describe(r, identity), column: column, want: candidates[i][column], got: r[column]})
		}
		missing[key] = slices.Delete(candidates, i, i+1)
	}
	for _, key := range slices.Sorted(maps.Keys(missing)) {
		for _, r := range missing[key] {
			all = append(all, difference{table: c.name, row: describe(r, c.columns), missing: true})
		}
	}
	return all
}

// subtract treats rows as multisets, because a table without a key may have equal ones.
func (c comparison) subtract(rows, others []row) (rest []row) {
	count := map[string]int{}
	for _, r := range others {
		count[c.text(r, c.columns...)]++
	}
	for _, r := range rows {
		text := c.text(r, c.columns...)
		if count[text]--; count[text] < 0 {
			rest = append(rest, r)
		}
	}
	return rest
}

// mostSimilar looks only at the first candidates, so that a large table does not take quadratic time.
func (c comparison) mostSimilar(r row, candidates []row) (index int) {
	const window = 20
	fewest := len(c.columns)
	for i, other := range candidates[:min(len(candidates), window)] {
		if n := len(c.differing(r, other)); n < fewest {
			index, fewest = i, n
		}
	}
	return index
}

func (c comparison) differing(a, b row) []string {
	return slices.DeleteFunc(slices.Clone(c.columns), func(column string) bool { return c.text(a, column) == c.text(b, column) })
}

// text is equal for rows that count as equal in the given columns.
func (c comparison) text(r row, columns ...string) string {
	var b strings.Builder
	for _, column := range columns {
		if v := r[column].text; v == null || !c.generated[c.name+"."+column] {
			b.WriteString(v)
		}
		b.WriteByte(0)
	}
	return b.String()
}

func describe(r row, columns []string) string {
	var pairs []string
	for _, column := range columns {
		pairs = append(pairs, column+"="+clip.Ellipsis(r[column].text, maxValue))
	}
	return "(" + strings.Join(pairs, ", ") + ")"
}

// differingColumns returns the columns of databases that do not hold the same values in a and b.
func differingColumns(a, b snapshot) columns {
	found := columns{}
	for name, t := range a {
		for _, column := range t.columns {
			only := comparison{table: table{columns: []string{column}}}
			if name != stateTable && len(only.subtract(t.rows, b[name].rows)) > 0 {
				found[name+"."+column] = true
			}
		}
	}
	return found
}

// notRestored returns what a reset has kept of the change from initial to final. A balance that is never reset would
// pass for a generated value otherwise. Other differences are expected, since a reset may generate values, too.
func notRestored(initial, final, reset snapshot) differences {
	work := compare(initial, final, nil)
	return slices.DeleteFunc(compare(initial, reset, nil), func(d difference) bool {
		if d.column == "" {
			return len(initial[d.table].rows) == len(reset[d.table].rows)
		}
		return d.got.now || !slices.Contains(work, d)
	})
}
