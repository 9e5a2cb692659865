package plan

import (
	"fmt"
	"slices"

	"github.com/qiao-tx/qiao/datasource/internal/dialect"
	"github.com/qiao-tx/qiao/datasource/meta"
	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
)

// noPrimaryKeyError returns the refusal for a table without a primary key. detail is an additional reason, or empty.
func noPrimaryKeyError(table *schema.Table, detail string) error {
	return fmt.Errorf("table %s: %w%s: add one, or a unique index on NOT NULL columns, "+
		"or change the table outside global transactions", table.Name, meta.ErrNoPrimaryKey, detail)
}

// checkKeyless refuses most changes of a table without a primary key. It allows only an INSERT that a rollback can undo
// by deleting any rows with the same values.
func checkKeyless(t Target) error {
	table := t.Table
	st := t.Statement
	stored := t.StoredColumns()
	mayChangeRows := st.Conflict != 0 && st.Conflict != sqlparse.Skip
	switch {
	case t.View != nil:
		return fmt.Errorf("the view %s: %w: name the table %s itself", t.View.Name, meta.ErrNoPrimaryKey, table.Name)
	case st.Kind != sqlparse.Insert:
		return noPrimaryKeyError(table, "")
	case mayChangeRows && len(table.Unique) > 0:
		return noPrimaryKeyError(table, ", and the INSERT may change existing rows")
	case len(table.Cascades(nil)) > 0: // nil selects the foreign keys that act on a delete
		return noPrimaryKeyError(table, ", and foreign keys would change other rows when a rollback deletes the new ones")
	case len(stored) == 0 || slices.ContainsFunc(stored, func(c schema.Column) bool { return c.Opaque }):
		return noPrimaryKeyError(table, ", and AT cannot read all of its values")
	case slices.ContainsFunc(table.Triggers, func(r schema.Trigger) bool { return r.Delete && !r.Trusted }):
		return noPrimaryKeyError(table, ", and a trigger may keep a rollback from deleting the new rows")
	}
	return nil
}

// StoredColumns returns the table's columns, except generated columns.
func (t Target) StoredColumns() []schema.Column {
	return slices.DeleteFunc(slices.Clone(t.Table.Columns), func(c schema.Column) bool { return c.Generated })
}

// planKeylessInsert chooses the strategy of an INSERT into a table without a primary key.
func (p Plan) planKeylessInsert() (Plan, error) {
	t := p.Targets[0]
	caps := p.Dialect.Capabilities()
	hasReturning := t.Statement.Head != "" // Head is the text up to the point where AT can add RETURNING columns.
	switch {
	case caps.ReturnsImages: // PostgreSQL
		p.Strategy = Returning
	case hasReturning && !(caps.TriggersAssignLate && mayAssignOnInsert(t.Table)):
		p.Strategy = KeylessReturning
	case t.Statement.Conflict != 0 && (len(t.Table.Unique) > 0 || t.Statement.Selected != nil):
		return p, noPrimaryKeyError(t.Table, ", and the server does not say which rows the INSERT skips")
	case mayAssignOnInsert(t.Table):
		return p, noPrimaryKeyError(t.Table, ", and a trigger may change the values by which its new rows are found")
	default:
		return p.planKeylessPredicted()
	}
	return p, nil
}

// mayAssignOnInsert reports whether a trigger may change the values of a new row. A
// trigger that only writes the current time is not listed in Triggers. It appears as
// a Stamped column, or among the table's Hazards (reasons why a change cannot be
// undone) for DELETE.
func mayAssignOnInsert(t *schema.Table) bool {
	return slices.ContainsFunc(t.Columns, func(c schema.Column) bool { return c.Stamped }) ||
		slices.ContainsFunc(t.Hazards, func(h schema.Hazard) bool { return h.Delete }) ||
		slices.ContainsFunc(t.Triggers, func(r schema.Trigger) bool { return r.Insert && (r.Hidden || len(r.Assigns) > 0) })
}

// planKeylessPredicted plans KeylessPredicted, which computes the new rows from the
// statement's values instead of reading them back. It fills Keys with the values of
// all StoredColumns of each new row, and refuses the statement if a value is
// unknown.
func (p Plan) planKeylessPredicted() (Plan, error) {
	t := p.Targets[0]
	columns := t.StoredColumns()
	insertColumns := t.InsertColumns()
	p.Strategy = KeylessPredicted
	p.Keys = nil
	p.Generated = -1
	for i, row := range t.Statement.Rows {
		values := make([]any, len(columns))
		for j, c := range columns {
			v := valueOf(insertColumns, row, c.Name)
			_, hasComputedDefault := t.Table.Defaults[c.Name]
			value := dialect.Plain(p.Given(v))
			generated := c.AutoIncrement && (value == nil || p.zeroGeneratesKey(c, value))
			if generated && i == 0 {
				p.Generated = j
			}
			isComputed := v.Kind == sqlparse.ValueExpr || (v.Kind == sqlparse.ValueDefault && hasComputedDefault)
			disagreesWithFirstRow := generated != (p.Generated == j) // a column must be generated for all rows or for none
			b, isBytes := value.([]byte)
			switch {
			case isComputed || disagreesWithFirstRow:
				return p, noPrimaryKeyError(t.Table, ", and the value of column "+c.Name+" is not known unless it is an argument")
			case v.Kind == sqlparse.ValueDefault:
				values[j] = c.Default
			case v.Kind == sqlparse.ValueLiteral:
				values[j] = dialect.Literal{Value: value}
			case isBytes && b == nil:
				values[j] = nil // A nil []byte means NULL.
			default:
				values[j] = value
			}
		}
		p.Keys = append(p.Keys, values)
	}
	return p, nil
}
