package journal

import (
	"slices"

	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
	"github.com/qiao-tx/qiao/internal/committed"
	"github.com/qiao-tx/qiao/protocol/ext"
)

// A branch tells the coordinator which columns it has changed, and which values it has inserted. It then does not disturb the
// readers of other columns and values.

// ChangedColumns describes the changes of each table from which the transaction has deleted no rows.
func (j *Journal) ChangedColumns() []ext.ChangedColumns {
	all := make([]ext.ChangedColumns, 0, 4)
	var deletedFrom []string
	for _, c := range j.changes {
		name := committed.LockName(c.Table)
		at := slices.IndexFunc(all, func(known ext.ChangedColumns) bool { return known.Table == name })
		isFirst := at < 0
		if isFirst {
			at = len(all)
			all = append(all, ext.ChangedColumns{Table: name})
		}
		switch c.Kind {
		case sqlparse.Insert:
			inserted := committed.FilterOfRows(c.Table, c.After.Rows)
			if !isFirst {
				inserted = inserted.With(all[at].Inserted)
			}
			all[at].Inserts, all[at].Inserted = true, inserted
		case sqlparse.Update: // The before image has only the key and the changed columns.
			all[at].Inserted = ext.ValueFilter{}
			all[at].Updated = appendUpdated(all[at].Updated, c.Table, func(column string) bool { _, found := c.Before.Rows[0].Field(column); return found })
		default:
			deletedFrom = append(deletedFrom, name)
		}
	}
	return slices.DeleteFunc(all, func(c ext.ChangedColumns) bool { return slices.Contains(deletedFrom, c.Table) })
}

// ColumnsAssigned predicts the result of ChangedColumns for a single UPDATE, from the columns that it assigns.
func ColumnsAssigned(t *schema.Table, assigned []string) []ext.ChangedColumns {
	isAssigned := func(column string) bool {
		return slices.ContainsFunc(assigned, func(name string) bool { c, _ := t.Column(name); return c.Name == column })
	}
	return []ext.ChangedColumns{{Table: committed.LockName(t), Updated: appendUpdated(nil, t, isAssigned)}}
}

func appendUpdated(names []string, t *schema.Table, isWritten func(string) bool) []string {
	for i := range t.Columns {
		c := &t.Columns[i]
		if (c.Stamped || c.OnUpdate || isWritten(c.Name)) && !t.IsKey(c.Name) && !slices.Contains(names, c.Name) {
			names = append(names, c.Name)
		}
	}
	return names
}
