package rollback

import (
	"context"
	"math"
	"slices"

	"github.com/qiao-tx/qiao/datasource/image"
	"github.com/qiao-tx/qiao/datasource/internal/counter"
	"github.com/qiao-tx/qiao/datasource/internal/dialect"
	"github.com/qiao-tx/qiao/datasource/internal/undolog"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
	"github.com/qiao-tx/qiao/datasource/undo"
	"github.com/qiao-tx/qiao/internal/rowdiff"
)

// Describe returns the changes in an undo record as data, so that repair SQL can be generated for a transaction that
// the coordinator has lost. It adapts the record to the current table definitions, as a rollback would, but changes
// nothing. It returns nil if the record does not exist.
func (r *Runner) Describe(ctx context.Context, key undolog.Key) (described *rowdiff.Record, err error) {
	err = r.pool.InTransaction(ctx, func(s dialect.Session) error {
		record, keys, err := r.log.Read(ctx, s, key)
		if err != nil {
			return err
		}
		if record == nil {
			return nil
		}
		described = &rowdiff.Record{Dialect: r.dialect.ID().String(), UndoTable: r.log.TableName()}
		for _, k := range keys {
			described.Branches = append(described.Branches, k.BranchID)
		}
		tx := r.newTransaction(branch{key: key}, new(outsideWriters))
		tx.Session = s
		tx.java = record.Java
		tx.inUTC = record.InUTC()
		tx.defaultsToUTF8 = true
		for i, e := range record.Entries {
			step, err := tx.newStep(ctx, e, record.UTC[i])
			if err != nil {
				return err
			}
			rows, err := tx.describeStep(step)
			if err != nil {
				return err
			}
			described.Rows = append(described.Rows, rows...)
		}
		return nil
	})
	return described, err
}

// describeStep describes the rows of one step, which is an entry of the undo record
// adapted to the current table. Untimed removes the columns that hold the time of
// the last update.
func (tx *transaction) describeStep(s *step) (rows []rowdiff.RecordedRow, err error) {
	switch s.Kind {
	case sqlparse.Insert:
		for _, row := range image.Untimed(s.table, s.After).Rows {
			inserted := tx.describeRow(s, rowdiff.Inserted, nil, row)
			inserted.Children = tx.childrenOf(s, row)
			rows = append(rows, inserted)
		}
	case sqlparse.Delete:
		for _, row := range s.Before.Rows {
			rows = append(rows, tx.describeRow(s, rowdiff.Deleted, row, nil))
		}
	case sqlparse.Update:
		return tx.describeUpdate(s)
	}
	return rows, nil
}

// describeUpdate describes the rows of an UPDATE. It lists only the changed columns, and omits columns that the
// database sets automatically.
func (tx *transaction) describeUpdate(s *step) (rows []rowdiff.RecordedRow, err error) {
	before := image.Untimed(s.table, s.Before)
	after, err := image.Matching(s.table, s.After, before)
	if err != nil {
		return nil, err
	}
	if len(before.Rows) == 0 {
		return nil, nil
	}
	var timestamps []string
	if s.Extension == undo.Debit {
		_, timestamps = counter.Columns(s.table, s.Entry)
	}
	for i, row := range before.Rows {
		updated := tx.describeRow(s, rowdiff.Updated, row, after.Rows[i])
		updated.Debit = s.Extension == undo.Debit
		// Manual marks a row that an operator must repair by hand. Here, a cascade
		// might change rows that were added after the statement.
		updated.Manual = updated.Manual || len(s.table.Cascades(s.Assigned())) > 0
		updated.Columns = slices.DeleteFunc(updated.Columns, func(c rowdiff.ChangedColumn) bool {
			isRecorded := c.Before.Type != ""
			return !isRecorded || c.Before == c.After || slices.Contains(timestamps, c.Name)
		})
		if len(updated.Columns) > 0 {
			rows = append(rows, updated)
		}
	}
	return rows, nil
}

// describeRow describes the change of one row. before is nil for an inserted row, and after is nil for a deleted row.
func (tx *transaction) describeRow(s *step, change string, before, after image.Row) rowdiff.RecordedRow {
	t := s.table
	// A row needs a manual repair if a migration has changed column types, or may
	// have made the record inaccurate.
	row := rowdiff.ChangedRow{Schema: t.Schema, Table: t.Name, Change: change, Manual: len(s.retyped) > 0 || s.mismatchErr != nil}
	// So does a change of a key, unless a DELETE and an INSERT can undo it.
	row.Manual = row.Manual || s.Extension == undo.CascadedKey || s.ChangesKey() && len(t.References)+len(t.Triggers)+len(t.Hazards) > 0
	for _, c := range t.Columns {
		column := rowdiff.ChangedColumn{Name: c.Name, Before: tx.reportValue(c, before, math.MaxInt), After: tx.reportValue(c, after, math.MaxInt)}
		recorded := column.After
		if before != nil {
			recorded = column.Before
		}
		switch {
		case t.IsKey(c.Name) && s.Extension != undo.Keyless:
			row.Key = append(row.Key, rowdiff.KeyColumn{Name: c.Name, Value: recorded})
		case !c.Generated && recorded.Type != "":
			row.Columns = append(row.Columns, column)
		}
	}
	return rowdiff.RecordedRow{ChangedRow: row}
}

// childrenOf returns the table and the foreign key values of rows that would be affected by deleting row, for each
// foreign key with an ON DELETE action.
func (tx *transaction) childrenOf(s *step, row image.Row) (children []rowdiff.ChangedRow) {
	for _, key := range s.table.Cascades(nil) {
		child := rowdiff.ChangedRow{Schema: key.Schema, Table: key.Table}
		for i, name := range key.To {
			c, _ := s.table.Column(name)
			child.Key = append(child.Key, rowdiff.KeyColumn{Name: key.Columns[i], Value: tx.reportValue(c, row, math.MaxInt)})
		}
		children = append(children, child)
	}
	return children
}
