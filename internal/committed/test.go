package committed

import (
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/qiao-tx/qiao/datasource/image"
	"github.com/qiao-tx/qiao/datasource/schema"
)

// This file finds the changes that matter to a statement. It applies the cheap tests first:
//
//  1. It drops updates of columns that the statement does not use.
//  2. It drops versions that fail a comparison of integers.
//  3. The database tests the versions against the conditions on their own table.
//  4. The database joins the remaining versions to the statement's other tables.

const (
	// rowsPerTest limits the rows of one query, and bytesPerTest their size.
	rowsPerTest  = 500
	bytesPerTest = 1 << 20
	// maxJoinedImages is the number of other tables whose changed rows a join may need. Each doubles its size.
	maxJoinedImages = 3
)

// Database runs a query of a test, which returns one column of row numbers. joins is true if the query reads rows of tables.
// ok is false if it cannot run the query, and all of its rows then matter.
type Database func(q Query, joins bool) (numbers []int64, ok bool)

// Matches is the result of a test.
type Matches struct {
	// byOccurrence holds the versions that matter to each occurrence.
	byOccurrence map[*occurrence][]version
	// Joined is set if a version was dropped because of the rows of another table.
	Joined bool
}

// Changes returns the changes that matter.
func (m Matches) Changes() (all []BranchChange) {
	for _, versions := range m.byOccurrence {
		for _, v := range versions {
			all = append(all, v.BranchChange)
		}
	}
	return all
}

// Test returns the changes that matter to the statement. It needs the transaction's own changes, because the database may not
// show their versions to a join.
func (p *Plan) Test(changes Changes, own Own, db Database) Matches {
	t := tester{Plan: p, db: db, own: own, candidates: map[*occurrence][]version{}}
	for _, o := range p.occurrences {
		if o.role != joinedOnly && len(changes[o.Table]) > 0 {
			t.candidates[o] = t.filter(o, p.versionsOf(o, changes[o.Table], own))
		}
	}
	m := Matches{byOccurrence: map[*occurrence][]version{}}
	for _, o := range p.occurrences {
		versions := t.candidates[o]
		if len(versions) == 0 || o.role == witness {
			continue
		}
		joined := t.join(o, t.byStoredRows(o, versions, changes[o.Table]))
		m.Joined = m.Joined || len(joined) < len(versions)
		if len(joined) > 0 {
			m.byOccurrence[o] = joined
		}
	}
	return m
}

// versionsOf returns the versions of the changes that affect o. A write need not ask about a row that its transaction has
// changed, because the row's global lock covers it.
func (p *Plan) versionsOf(o *occurrence, changes []BranchChange, own Own) (versions []version) {
	covered := map[uint64]bool{}
	if o.role != read && o.role != skipping {
		for _, c := range own(o.Table) {
			covered[c.Row] = c.Row != 0
		}
	}
	willLock := p.willLock(o)
	used := map[string]bool{}
	for _, c := range o.Table.Columns {
		used[strings.ToLower(c.Name)] = willLock || o.uses(c.Name)
	}
	isUsed := func(name string) bool { // Java may spell a name differently. An unknown column may have been renamed.
		is, known := used[strings.ToLower(name)]
		return is || !known
	}
	for _, c := range changes {
		isWatched := covered[c.Row] && p.watchesOwnRows && o.role == locked
		if !isWatched && (covered[c.Row] || !c.affects(o.Table, isUsed)) {
			continue
		}
		if o.role == skipping && p.skipped[c.Row] {
			continue
		}
		if c.Before != nil && o.role != skipping {
			versions = append(versions, version{c, true})
		}
		if c.After != nil && (o.role != locked || willLock || isWatched) {
			versions = append(versions, version{c, false})
		}
	}
	return versions
}

type tester struct {
	*Plan
	db  Database
	own Own
	// candidates holds the versions that pass the conditions on their own table.
	candidates map[*occurrence][]version
}

// filter returns the versions that pass the conditions on the table of o alone.
func (t *tester) filter(o *occurrence, versions []version) []version {
	if len(versions) == 0 {
		return nil
	}
	var remaining []*condition
	for _, c := range conditionsOf(o) {
		if !c.only(o) {
			continue
		}
		undecided := false
		versions = slices.DeleteFunc(versions, func(v version) bool {
			passes, decided := c.evaluate(v)
			undecided = undecided || !decided
			return decided && !passes
		})
		if undecided {
			remaining = append(remaining, c)
		}
	}
	remaining = slices.DeleteFunc(remaining, func(c *condition) bool { return !t.canEvaluate(c, o, versions) })
	columns := columnsOf(o, remaining)
	policy := t.policyColumns(o, versions)
	if len(versions) == 0 || len(remaining) == 0 && policy == nil {
		return versions
	}
	columns = append(columns, slices.DeleteFunc(slices.Clone(policy), func(c schema.Column) bool { return hasColumn(columns, c.Name) })...)

	return passing(versions, columns, func(rows [][]any, first int) ([]int64, bool) {
		b := &builder{Statement: t.Statement}
		b.text("SELECT ", b.quote(numberColumn), " FROM ")
		if policy != nil { // OFFSET keeps the statement's conditions from seeing a hidden row.
			b.text("(SELECT * FROM ")
			b.typedRows(o.Table, columns, rows, first)
			b.text(" AS ", b.quote(o.Table.Name), " WHERE ", o.Table.Visible, " OFFSET 0)")
		} else {
			b.typedRows(o.Table, columns, rows, first)
		}
		b.text(" AS ", b.quote(t.alias(o)), " WHERE 1 = 1")
		b.conditions(remaining, t.alias)
		b.text(" LIMIT ", strconv.Itoa(len(rows))) // instead of the session's default limit
		return t.db(b.query(), false /* joins */)
	})
}

// policyColumns returns the columns that the row-level security of o needs, or nil if a test cannot apply it. A view or a
// function may read with another role, and constraints ignore policies.
func (t *tester) policyColumns(o *occurrence, versions []version) []schema.Column {
	if o.Table.Visible == "" || o.text == nil || !o.text.asCaller {
		return nil
	}
	columns := []schema.Column{}
	for _, c := range o.Table.Columns {
		if !slices.ContainsFunc(o.columns, equalFold(c.Name)) {
			continue
		}
		if !t.hasValues(c, versions) {
			return nil
		}
		columns = append(columns, c)
	}
	return columns
}

func (t *tester) alias(o *occurrence) string {
	return "qiao:" + strconv.Itoa(slices.Index(t.occurrences, o))
}

// canEvaluate reports whether the versions of o have all the values that a condition needs from them.
func (t *tester) canEvaluate(c *condition, o *occurrence, versions []version) bool {
	return !slices.ContainsFunc(c.columns, func(used column) bool {
		if used.of != o || len(versions) == 0 {
			return false
		}
		column, _ := o.Table.Column(used.name)
		return c.needsIndex || !t.hasValues(column, versions) || isEnumeration(t.Dialect, column) && !c.comparesWithText
	})
}

func (p *Plan) hasValues(c schema.Column, versions []version) bool {
	return !c.Generated && !slices.ContainsFunc(versions, func(v version) bool {
		value, known := v.value(c.Name)
		return !known || !expressible(p.Dialect, c, value) || image.Size(value) > bytesPerTest
	})
}

// columnsOf returns the columns of o that the conditions use.
func columnsOf(o *occurrence, conditions []*condition) (columns []schema.Column) {
	for _, c := range conditions {
		for _, used := range c.columns {
			if used.of == o && !hasColumn(columns, used.name) {
				column, _ := o.Table.Column(used.name)
				columns = append(columns, column)
			}
		}
	}
	return columns
}

func hasColumn(columns []schema.Column, name string) bool {
	return slices.ContainsFunc(columns, func(c schema.Column) bool { return c.Name == name })
}

// distinctRows returns the distinct values of the columns, and the number of each version's row.
func distinctRows(versions []version, columns []schema.Column) (rows [][]any, numbers []int) {
	known := map[string]int{}
	var key []byte
	for _, v := range versions {
		row := make([]any, len(columns))
		key = key[:0]
		for i, c := range columns {
			row[i], _ = v.value(c.Name)
			key = fmt.Appendf(key, "%#v,", row[i])
		}
		number, found := known[string(key)]
		if !found {
			number = len(rows)
			known[string(key)] = number
			rows = append(rows, row)
		}
		numbers = append(numbers, number)
	}
	return rows, numbers
}

// passing returns the versions whose values of the columns pass a test. It calls run for each chunk of distinct rows.
func passing(versions []version, columns []schema.Column, run func(rows [][]any, first int) ([]int64, bool)) (passed []version) {
	rows, numbers := distinctRows(versions, columns)
	passes := map[int64]bool{}
	for first := 0; first < len(rows); {
		end, bytes := first, 0
		for ; end < len(rows) && end-first < rowsPerTest && bytes < bytesPerTest; end++ {
			bytes += sizeOf(rows[end])
		}
		found, ok := run(rows[first:end], first)
		if !ok {
			return versions
		}
		for _, number := range found {
			passes[number] = true
		}
		first = end
	}
	for i, v := range versions {
		if passes[int64(numbers[i])] {
			passed = append(passed, v)
		}
	}
	return passed
}

func sizeOf(row []any) (bytes int) {
	for _, v := range row {
		bytes += image.Size(v)
	}
	return bytes
}

// join returns the versions of o that have partners in the statement's other tables. A partner is a stored row, or a version
// of a changed row.
func (t *tester) join(o *occurrence, versions []version) []version {
	partners, conditions := t.partnersOf(o, versions)
	if len(partners) == 0 || len(versions) == 0 {
		return versions
	}
	var changed []*occurrence
	for _, partner := range partners {
		if len(t.imagesOf(partner)) > 0 {
			changed = append(changed, partner)
		}
	}
	columns := columnsOf(o, conditions)
	return passing(versions, columns, func(rows [][]any, first int) ([]int64, bool) {
		b := &builder{Statement: t.Statement}
		b.text("SELECT ", b.quote(numberColumn), " FROM ")
		b.typedRows(o.Table, columns, rows, first)
		b.text(" AS ", b.quote(t.alias(o)), " WHERE ")
		for fromImages := range 1 << len(changed) { // Each bit chooses the images of one table instead of its stored rows.
			b.text(separator(fromImages, " OR "), "EXISTS (SELECT 1 FROM ")
			for i, partner := range partners {
				b.text(separator(i, ", "))
				if bit := slices.Index(changed, partner); bit >= 0 && fromImages&(1<<bit) != 0 {
					partnerColumns := columnsOf(partner, conditions)
					partnerRows, _ := distinctRows(t.imagesOf(partner), partnerColumns)
					b.typedRows(partner.Table, partnerColumns, partnerRows, 0)
				} else {
					b.text(partner.Table.Quoted(t.Dialect))
				}
				b.text(" AS ", b.quote(t.alias(partner)))
			}
			b.text(" WHERE 1 = 1")
			b.conditions(conditions, t.alias)
			b.text(")")
		}
		b.text(" LIMIT ", strconv.Itoa(len(rows)))
		return t.db(b.query(), true /* joins */)
	})
}

// imagesOf returns the versions of o that its stored rows may lack.
func (t *tester) imagesOf(o *occurrence) []version {
	versions := slices.Clone(t.candidates[o])
	for _, c := range t.own(o.Table) {
		if c.Before != nil {
			versions = append(versions, version{c, true})
		}
		if c.After != nil {
			versions = append(versions, version{c, false})
		}
	}
	return versions
}

// partnersOf returns the tables that conditions connect to o, and the conditions on them.
func (t *tester) partnersOf(o *occurrence, versions []version) (partners []*occurrence, conditions []*condition) {
	images := map[*occurrence][]version{o: versions}
	canJoin := func(used column) bool {
		if _, known := images[used.of]; !known {
			images[used.of] = t.imagesOf(used.of)
		}
		// Behind a view or a function, a table may be read with another role, which sees other rows.
		return used.of == o || len(images[used.of]) <= rowsPerTest && (!used.of.Table.Policies || used.of.text != nil && used.of.text.asCaller) && used.of.Database == ""
	}
	pending := slices.DeleteFunc(conditionsOf(o), func(c *condition) bool {
		return c.only(o) || slices.ContainsFunc(c.columns, func(used column) bool { return !canJoin(used) || !t.canEvaluate(c, used.of, images[used.of]) })
	})

	return connected(o, pending, func(partners []*occurrence) bool {
		withImages := slices.DeleteFunc(slices.Clone(partners), func(partner *occurrence) bool { return len(images[partner]) == 0 })
		return len(withImages) <= maxJoinedImages
	})
}

// connected returns the tables that the pending conditions connect to o, and these conditions. It skips a condition that
// would give a set of partners that is not acceptable.
func connected(o *occurrence, pending []*condition, acceptable func([]*occurrence) bool) (partners []*occurrence, conditions []*condition) {
	isReached := func(used column) bool { return used.of == o || slices.Contains(partners, used.of) }
	for {
		at := slices.IndexFunc(pending, func(c *condition) bool { return slices.ContainsFunc(c.columns, isReached) })
		if at < 0 {
			return partners, conditions
		}
		c := pending[at]
		pending = slices.Delete(pending, at, at+1)
		more := slices.Clone(partners)
		for _, used := range c.columns {
			if used.of != o && !slices.Contains(more, used.of) {
				more = append(more, used.of)
			}
		}
		if acceptable(more) {
			partners, conditions = more, append(conditions, c)
		}
	}
}
