package committed

import (
	"slices"

	"github.com/qiao-tx/qiao/datasource/image"
	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
	"github.com/qiao-tx/qiao/datasource/undo"
)

// Change is one change of one row, as an undo record shows it. It is immutable.
type Change struct {
	// Row is the fingerprint of the row's key, or 0 in a table without a key.
	Row uint64
	// Before is nil for an insert, and After for a delete. For an update, Before has only the key and the changed columns. So
	// has After if Java wrote the record.
	Before, After image.Row
	// Debit is set for a change of counters. Other transactions may have changed them since.
	Debit bool
	// Elsewhere is set if the row may be in another partition than the one that the statement names.
	Elsewhere bool
}

// ChangesOf returns the changes in an entry for the table t. ok is false if the entry does not fit the table, as after a
// migration.
func ChangesOf(t *schema.Table, e undo.Entry) (changes []Change, ok bool) {
	current := undo.ShapeOf(t, sqlparse.Insert, image.Image{}).Columns
	if slices.ContainsFunc(e.Shape.Columns, func(c [2]string) bool { return !slices.Contains(current, c) }) {
		return nil, false
	}
	after := e.After
	if e.Kind == sqlparse.Update {
		var err error
		after, err = image.Matching(t, e.After, e.Before)
		if err != nil {
			return nil, false
		}
	}
	changes = make([]Change, max(len(e.Before.Rows), len(after.Rows)))
	for i := range changes {
		c := &changes[i]
		c.Debit = e.Extension == undo.Debit
		if i < len(e.Before.Rows) {
			c.Before = e.Before.Rows[i]
		}
		if i < len(after.Rows) {
			c.After = after.Rows[i]
		}
		if len(t.PrimaryKey) > 0 {
			key, err := c.AnyVersion().Key(t)
			if err != nil {
				return nil, false
			}
			c.Row = image.KeyFingerprint(t, key)
		}
	}
	return changes, true
}

// AnyVersion returns an image of the row that has its key.
func (c *Change) AnyVersion() image.Row {
	if c.After != nil {
		return c.After
	}
	return c.Before
}

// updates reports whether the change is an update of a column for which isUsed is true.
func (c *Change) updates(t *schema.Table, isUsed func(string) bool) bool {
	return slices.ContainsFunc(c.Before, func(f image.Field) bool {
		now, found := c.After.Field(f.Name)
		return !t.IsKey(f.Name) && isUsed(f.Name) && (!found || image.Fingerprint(f.Value) != image.Fingerprint(now.Value))
	})
}

// affects reports whether the change inserts or deletes a row, or updates a column for which isUsed is true.
func (c *Change) affects(t *schema.Table, isUsed func(string) bool) bool {
	if c.Before == nil || c.After == nil {
		return true
	}
	isStampedAndUsed := func(column schema.Column) bool { return column.Stamped && isUsed(column.Name) } // Images omit these.
	return c.updates(t, isUsed) || !c.Debit && slices.ContainsFunc(t.Columns, isStampedAndUsed)
}

// BranchChange is a change with the branch that has made it.
type BranchChange struct {
	*Change
	Branch *Branch
}

// Changes holds the changes of each table, oldest first.
type Changes map[*schema.Table][]BranchChange

// Own returns the changes that the statement's local transaction has made to a table, oldest first.
type Own func(*schema.Table) []BranchChange

// version is the state of a row before or after a change.
type version struct {
	BranchChange
	before bool
}

// value returns a column's value. known is false if the images do not tell.
func (v version) value(column string) (value any, known bool) {
	f, inBefore := v.Before.Field(column)
	if v.Debit && inBefore && !f.Key {
		return nil, false
	}
	if v.before && inBefore {
		return f.Value, true
	}
	f, known = v.After.Field(column)
	return f.Value, known
}

// overlay returns base with the fields of top.
func overlay(base, top image.Row) image.Row {
	row := slices.Clone(top)
	for _, f := range base {
		if _, replaced := top.Field(f.Name); !replaced {
			row = append(row, f)
		}
	}
	return row
}

// Incomplete returns the updated rows whose images lack a column that the statement uses, as Java's do, and these columns.
func (p *Plan) Incomplete(t *schema.Table, changes []BranchChange) (rows []image.Row, columns []schema.Column) {
	for _, c := range image.SharedColumns(t) {
		isUsed := func(o *occurrence) bool { return o.Table == t && o.role != joinedOnly && o.uses(c.Name) }
		if t.IsKey(c.Name) || !c.Generated && slices.ContainsFunc(p.occurrences, isUsed) {
			columns = append(columns, c)
		}
	}
	for _, c := range changes {
		isMissing := func(column schema.Column) bool { _, found := c.After.Field(column.Name); return !found }
		if c.Before != nil && c.After != nil && len(c.After) < len(t.Columns) && slices.ContainsFunc(columns, isMissing) {
			rows = append(rows, c.After)
		}
	}
	return rows, columns
}

// Complete returns the changes with the columns that their images lack. It starts from the current rows, and applies the
// images from the newest to the oldest.
func Complete(t *schema.Table, changes []BranchChange, current []image.Row) []BranchChange {
	state := map[uint64]image.Row{}
	for _, row := range current {
		state[image.RowFingerprint(t, row)] = row
	}
	completed := slices.Clone(changes)
	for i, c := range slices.Backward(changes) {
		whole := *c.Change
		if whole.After != nil {
			whole.After = overlay(state[c.Row], whole.After)
		}
		state[c.Row] = overlay(whole.After, whole.Before)
		completed[i].Change = &whole
	}
	return completed
}
