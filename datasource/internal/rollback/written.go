package rollback

import (
	"fmt"
	"slices"

	"github.com/qiao-tx/qiao/datasource/image"
	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
)

// writeTracker tracks which rows the rollback may have changed so far. A rollback
// first reads the rows of all its steps (one for each statement's change), and then
// undoes the steps one by one. Rows that no earlier undo has touched need not be
// read a second time.
type writeTracker struct {
	// anyRow is set if any row may have changed, for example through a cascade or a trigger.
	anyRow bool
	rows   map[rowID]bool
	tables map[string]bool
}

// rowID identifies a row, or any row of the table if key is empty. key is set only for primary keys that consist of
// integers, because equal keys of other types may be spelled differently.
type rowID struct{ table, key string }

func idOf(table *schema.Table, row image.Row) rowID {
	id := rowID{table: table.FullName()}
	for _, name := range table.PrimaryKey {
		f, _ := row.Field(name)
		switch f.Value.(type) {
		case int32, int64, uint64:
			id.key += fmt.Sprint(f.Value, " ")
		default:
			return rowID{table: id.table}
		}
	}
	return id
}

// add records that the rows of a step are about to be written.
func (w *writeTracker) add(s *step) {
	t := s.table
	rows := rowsOf(s.Entry).Rows
	cascades := slices.ContainsFunc(t.References, func(k schema.Reference) bool {
		return k.OnUpdate != schema.NoAction || (k.OnDelete != schema.NoAction && s.Kind == sqlparse.Insert)
	})
	mayHaveSideEffects := cascades || len(t.Hazards) > 0 || len(t.Triggers) > 0
	mayHaveOtherName := t.Partitioned || t.Root != "" // the rows of a partitioned table are also reachable under other names
	if mayHaveSideEffects || mayHaveOtherName || s.move != nil {
		w.anyRow = true
	}
	if w.anyRow {
		return
	}
	if w.rows == nil {
		w.rows = map[rowID]bool{}
		w.tables = map[string]bool{}
	}
	w.tables[t.FullName()] = true
	if len(rows) > maxRows {
		// Mark the whole table, because tracking so many rows is not worth the memory.
		rows = []image.Row{nil} // A nil row has no key, so its rowID stands for any row.
	}
	for _, row := range rows {
		w.rows[idOf(t, row)] = true
	}
}

// affects reports whether the rollback's writes so far may have changed the rows of a step, or their visibility.
func (w *writeTracker) affects(s *step) bool {
	if w.anyRow {
		return true
	}
	if s.table.Policies && len(w.tables) > 0 { // a policy may read any table
		return true
	}
	if !w.tables[s.table.FullName()] {
		return false
	}
	return slices.ContainsFunc(rowsOf(s.Entry).Rows, func(row image.Row) bool {
		id := idOf(s.table, row)
		return id.key == "" || w.rows[id] || w.rows[rowID{table: id.table}]
	})
}
