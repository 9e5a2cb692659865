package txtest

import (
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"

	"github.com/qiao-tx/qiao/internal/clip"
)

// This file compares snapshots, the contents of all tables before and after a run of
// the flow (the operation under test). The clean run is the run without an injected
// fault, and is the reference for the other runs.

// These limit the number of differences in a failure message, and the length of each value.
const (
	maxDifferences = 10
	maxValueLength = 80
)

// difference describes one value that differs between two snapshots. If column is empty, it describes a whole row that
// is missing or unexpected.
type difference struct {
	table, row, column string
	want, got          value
	missing            bool
}

type differences []difference

// String formats the differences for a failure message. Each difference begins with a line break.
func (all differences) String() string {
	var b strings.Builder
	for _, d := range all[:min(len(all), maxDifferences)] {
		fmt.Fprintf(&b, "\n  %s, row %s: ", d.table, d.row)
		switch {
		case d.column != "":
			fmt.Fprintf(&b, "%s is %s, want %s", d.column, clip.Ellipsis(d.got.text, maxValueLength), clip.Ellipsis(d.want.text, maxValueLength))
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

// modificationName matches column names such as updated_at and gmt_modified.
var modificationName = regexp.MustCompile(`(?i)update|modif`)

// isModificationTime reports whether d is only a timestamp that records when its row was last written. cleanChanges
// holds the changes of the clean run.
//
// The new value must be the current time. If the column's name matches
// modificationName, that is enough. Otherwise the value counts as real data in two
// cases: if it replaces NULL or 0, as in deleted_at, or if times are the flow's only
// changes in that table.
func (d difference) isModificationTime(cleanChanges differences) bool {
	if !d.got.isCurrentTime {
		return false
	}
	if modificationName.MatchString(d.column) {
		return true
	}
	if d.want.text == null || d.want.text == "0" {
		return false
	}
	changesOtherData := func(w difference) bool { return w.table == d.table && !w.got.isCurrentTime }
	return slices.ContainsFunc(cleanChanges, changesOtherData)
}

// columns is a set of column names, each qualified by its table's name in the snapshot.
type columns map[string]bool

func (c columns) String() string { return strings.Join(slices.Sorted(maps.Keys(c)), ", ") }

// compare returns the differences between two snapshots. For the generated columns, such as ids and timestamps, it
// compares only whether the value is NULL.
func compare(want, got snapshot, generated columns) (all differences) {
	tables := maps.Clone(want)
	maps.Copy(tables, got)
	for _, name := range slices.Sorted(maps.Keys(tables)) {
		c := comparison{name: name, table: tables[name], generated: generated}
		all = append(all, c.diff(want[name].rows, got[name].rows)...)
	}
	return all
}

// comparison compares two versions of one table.
type comparison struct {
	name string
	table
	generated columns
}

// diff returns the differences between two versions of the table's rows. It pairs the changed rows by primary key, so
// that it can report single columns.
func (c comparison) diff(want, got []row) (all differences) {
	// missing holds the expected rows without an exact match, by primary key. Several rows share a key if the key is
	// generated, or if the table has none.
	missing := map[string][]row{}
	for _, r := range c.subtract(want, got) {
		key := c.encode(r, c.key...)
		missing[key] = append(missing[key], r)
	}

	// identity lists the columns that identify a changed row in a message.
	identity := c.key
	if len(identity) == 0 {
		identity = c.columns
	}
	for _, r := range c.subtract(got, want) {
		key := c.encode(r, c.key...)
		candidates := missing[key]
		if len(candidates) == 0 {
			all = append(all, difference{table: c.name, row: describeRow(r, c.columns)})
			continue
		}
		i := c.mostSimilar(r, candidates)
		for _, column := range c.differingColumns(r, candidates[i]) {
			all = append(all, difference{table: c.name, row: describeRow(r, identity), column: column, want: candidates[i][column], got: r[column]})
		}
		missing[key] = slices.Delete(candidates, i, i+1)
	}

	// The expected rows that were not paired are missing.
	for _, key := range slices.Sorted(maps.Keys(missing)) {
		for _, r := range missing[key] {
			all = append(all, difference{table: c.name, row: describeRow(r, c.columns), missing: true})
		}
	}
	return all
}

// subtract returns the rows that have no match in others. It treats both lists as multisets, because a table without a
// primary key may have duplicate rows.
func (c comparison) subtract(rows, others []row) (rest []row) {
	count := map[string]int{}
	for _, r := range others {
		count[c.encode(r, c.columns...)]++
	}
	for _, r := range rows {
		text := c.encode(r, c.columns...)
		count[text]--
		if count[text] < 0 {
			rest = append(rest, r)
		}
	}
	return rest
}

// mostSimilar returns the index of the candidate that differs from r in the fewest columns. It examines only the first
// few candidates, so that a large table does not take quadratic time.
func (c comparison) mostSimilar(r row, candidates []row) (index int) {
	const window = 20
	fewest := len(c.columns)
	for i, other := range candidates[:min(len(candidates), window)] {
		if n := len(c.differingColumns(r, other)); n < fewest {
			index = i
			fewest = n
		}
	}
	return index
}

// differingColumns returns the columns in which two rows differ.
func (c comparison) differingColumns(a, b row) []string {
	return slices.DeleteFunc(slices.Clone(c.columns), func(column string) bool { return c.encode(a, column) == c.encode(b, column) })
}

// encode encodes the given columns of r as a comparison key. Values of generated columns are left out unless they are
// NULL.
func (c comparison) encode(r row, columns ...string) string {
	var b strings.Builder
	for _, column := range columns {
		if v := r[column].text; v == null || !c.generated[c.name+"."+column] {
			b.WriteString(v)
		}
		b.WriteByte(0)
	}
	return b.String()
}

// describeRow formats the given columns of r for a message, as in "(id=1, n=5)".
func describeRow(r row, columns []string) string {
	var pairs []string
	for _, column := range columns {
		pairs = append(pairs, column+"="+clip.Ellipsis(r[column].text, maxValueLength))
	}
	return "(" + strings.Join(pairs, ", ") + ")"
}

// differingColumns returns the database columns whose values differ between a and b, regardless of row order. It
// ignores the values of Flow.State.
func differingColumns(a, b snapshot) columns {
	found := columns{}
	for name, t := range a {
		if name == stateTable {
			continue
		}
		for _, column := range t.columns {
			oneColumn := comparison{table: table{columns: []string{column}}}
			if len(oneColumn.subtract(t.rows, b[name].rows)) > 0 {
				found[name+"."+column] = true
			}
		}
	}
	return found
}

// notRestored returns the changes of a run that Flow.Reset has failed to undo. The snapshots were taken before the run,
// after the run, and after the following reset.
//
// Without this check, a balance that is never reset would differ between clean runs, and be mistaken for a generated
// value. Differences that the run did not cause are ignored, because a reset may generate values too.
func notRestored(initial, final, reset snapshot) differences {
	runChanges := compare(initial, final, nil /* generated */)
	return slices.DeleteFunc(compare(initial, reset, nil /* generated */), func(d difference) bool {
		if d.column == "" { // Rows may come back with new generated keys, so only their number must match.
			return len(initial[d.table].rows) == len(reset[d.table].rows)
		}
		return d.got.isCurrentTime || !slices.Contains(runChanges, d)
	})
}
