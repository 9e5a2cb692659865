package plan

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
)

var (
	// ErrColumns means that a statement names columns which the table does not have.
	ErrColumns = errors.New("the statement does not fit the table's columns")
	// ErrPrimaryKeyChanged means that a statement changes primary keys to values that AT cannot know.
	ErrPrimaryKeyChanged = errors.New("AT cannot follow a row whose primary key changes")
	// ErrKeyUnknown means that the primary key of an inserted row cannot be determined.
	ErrKeyUnknown = errors.New("the primary key of the inserted row cannot be determined")
)

// checkWrite refuses a change of a table that AT could not record and undo. A
// refusal is an error that rejects the statement before it runs.
func (in Input) checkWrite(t Target) error {
	table := t.Table
	st := t.Statement
	if !in.fitsTable(t) {
		return fmt.Errorf("%w: table %s has %s", ErrColumns, table.Name, strings.Join(table.InsertColumns(), ", "))
	}
	if err := t.CheckUndoable(); err != nil {
		return err
	}
	if err := t.CheckLeftovers(); err != nil && !in.LocksOnly {
		return err
	}
	for i, name := range st.Set {
		if table.IsKey(name) {
			if err := in.checkKeyAssignment(t, name, st.SetTo[i]); err != nil {
				return err
			}
		}
		if c, _ := table.Column(name); c.Identity {
			return sqlparse.Refuse(
				fmt.Sprintf("table %s: an UPDATE of the identity column %s, whose value no UPDATE can restore", table.Name, c.Name),
				"leave the column out")
		}
	}
	return nil
}

// fitsTable reports whether the table has all columns that the statement writes, and whether an INSERT without a column list
// has the right number of values.
func (in Input) fitsTable(t Target) bool {
	st := t.Statement
	unknown := func(name string) bool {
		_, ok := t.Table.Column(name)
		return !ok
	}
	if slices.ContainsFunc(st.Set, unknown) || slices.ContainsFunc(st.Columns, unknown) {
		return false
	}
	if st.Kind != sqlparse.Insert || st.Columns != nil || len(st.Rows) == 0 {
		return true
	}
	given := len(st.Rows[0])
	expected := len(t.Table.InsertColumns())
	return given == expected || (given < expected && in.Dialect.Capabilities().ShortRows)
}

// CheckUndoable refuses a change that would have effects beyond the rows that AT
// saves, or that a rollback could not reverse. The table's Hazards list such
// properties, for example a trigger that writes other tables.
func (t Target) CheckUndoable() error {
	if t.keyless() {
		if err := checkKeyless(t); err != nil {
			return err
		}
	}
	return t.checkHazards(t.Table.Hazards)
}

// CheckLeftovers refuses a change with side effects that a rollback would leave behind.
func (t Target) CheckLeftovers() error { return t.checkHazards(t.Table.Leftovers) }

func (t Target) checkHazards(hazards []schema.Hazard) error {
	for _, h := range hazards {
		if t.meetsHazard(h) {
			return sqlparse.Refuse("table "+t.Table.Name+": "+h.Reason, h.Remedy)
		}
	}
	return nil
}

// meetsHazard reports whether the statement makes the kind of change that a hazard of the table applies to.
func (t Target) meetsHazard(h schema.Hazard) bool {
	st := t.Statement
	if h.Default {
		return t.usesDefault(h.Column)
	}
	if h.Insert && st.Kind == sqlparse.Insert || h.KeyChange && t.ChangesKeys {
		return true
	}
	if h.Delete && t.Updated() == nil { // the statement deletes or replaces rows
		return true
	}
	// A REPLACE counts as an update if foreign keys refer to the table, because a rollback then restores the row with
	// an UPDATE.
	replacesReferencedRows := st.Conflict == sqlparse.Replace && len(t.Table.References) > 0
	updates := st.Kind == sqlparse.Update || st.Conflict == sqlparse.Change || replacesReferencedRows
	return h.Update && updates && (h.Column == "" || containsFold(st.Set, h.Column))
}

// usesDefault reports whether the statement may evaluate the default value of a column.
func (t Target) usesDefault(column string) bool {
	st := t.Statement
	isColumn := func(name string) bool { return strings.EqualFold(name, column) }
	if i := slices.IndexFunc(st.Set, isColumn); i >= 0 {
		// The parser takes the right side of SET (a, b) = (1, DEFAULT) for one expression.
		if kind := st.SetTo[i].Kind; kind == sqlparse.ValueDefault || (kind == sqlparse.ValueExpr && st.UsesDefault) {
			return true
		}
	}
	if st.Kind != sqlparse.Insert {
		return false
	}
	columns, rows := st.Columns, st.Rows
	if rows == nil && st.Listed != nil {
		rows = st.Listed.Rows
	}
	if columns == nil && rows != nil {
		columns = t.Table.InsertColumns()
	}
	i := slices.IndexFunc(columns, isColumn)
	if i < 0 || (rows == nil && st.UsesDefault) {
		return true
	}
	return slices.ContainsFunc(rows, func(row []sqlparse.Value) bool { return i >= len(row) || row[i].Kind == sqlparse.ValueDefault })
}

// checkCTE refuses a change that the WritableCTE strategy cannot record. That
// strategy serves PostgreSQL statements whose rows are not known beforehand. merges
// is true if the change is an action of a MERGE.
func checkCTE(t Target, merges bool) error {
	st := t.Statement
	for i, name := range st.Set {
		if t.Table.IsKey(name) && !preservesKey(st.SetTo[i]) {
			return KeyChanged(t.Table, name, "AT cannot find the rows of this statement beforehand")
		}
	}
	if len(t.Cascades()) > 0 && (st.Kind != sqlparse.Delete || merges) {
		return sqlparse.Refuse("table "+t.Table.Name+": foreign keys may change other rows along with those of an update or MERGE "+
			"whose rows are not known beforehand", sqlparse.RemedyReadFirst)
	}
	return nil
}

// UpsertsPartitions reports whether the statement is an upsert that updates rows of a partitioned table. Its result
// does not distinguish inserted rows from updated rows.
func (t Target) UpsertsPartitions() bool {
	return t.Table.Partitioned && t.Statement.Conflict == sqlparse.Change
}

// checkPartitionUpserts refuses a statement that combines an upsert on a partitioned table with another write that may
// touch the same rows or refer to them. AT recognizes the upsert's new rows by the absence of a row lock, and a foreign
// key check by the other write would leave a lock.
func checkPartitionUpserts(targets []Target) error {
	for i, t := range targets {
		if !t.UpsertsPartitions() {
			continue
		}
		for j, other := range targets {
			if i != j && (len(t.Table.References) > 0 || ShareRows(t.Table, other.Table)) {
				return sqlparse.Refuse("table "+t.Table.Name+": an upsert on a partitioned table, beside a query that may change its rows or refer to them",
					"run the upsert as a statement of its own")
			}
		}
	}
	return nil
}

// ShareRows reports whether two tables are the same, or parts of one partitioned table.
func ShareRows(a, b *schema.Table) bool {
	return cmp.Or(a.Root, a.FullName()) == cmp.Or(b.Root, b.FullName())
}

func containsFold(names []string, name string) bool {
	return slices.ContainsFunc(names, func(n string) bool { return strings.EqualFold(n, name) })
}
