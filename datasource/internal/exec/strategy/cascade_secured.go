package strategy

import (
	"context"
	"slices"

	"github.com/qiao-tx/qiao/datasource/internal/plan"
	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
)

// Foreign keys ignore row-level security, so a cascade may change rows that no image can show. The transaction's
// statistics count these too, and so prove afterwards that there were none.

// securedTable is a table under row-level security, with its count of changed rows before the statement.
type securedTable struct {
	schema, name string
	changed      int64
}

// watchSecured returns the foreign keys that act on parent, and notes the counts of those that lead to such tables.
func (c *cascade) watchSecured(ctx context.Context, parent rowSet) ([]schema.Reference, error) {
	s := c.step
	keys := parent.table.Cascades(parent.updated)
	for i, key := range keys {
		if !key.Policies || len(parent.rows.Rows) == 0 {
			continue
		}
		// The undo of an update would cascade too, and checkSecured runs only for work that can be undone.
		if parent.updated != nil || s.LocksOnly {
			return nil, plan.HiddenCascade(key)
		}
		keys[i].Policies = false // so the visible rows are enough
		if slices.ContainsFunc(c.secured, func(t securedTable) bool { return t.schema == key.Schema && t.name == key.Table }) {
			continue
		}
		changed, err := s.dialect.Restoration().ChangedRows(ctx, s.Session, key.Schema, key.Table)
		if err != nil {
			return nil, err
		}
		c.secured = append(c.secured, securedTable{key.Schema, key.Table, changed})
	}
	return keys, nil
}

// checkSecured refuses a statement that has changed other rows of these tables than it has recorded.
func checkSecured(ctx context.Context, s *Step) error {
	for _, t := range s.secured {
		changed, err := s.dialect.Restoration().ChangedRows(ctx, s.Session, t.schema, t.name)
		if err != nil {
			return err
		}
		name := schema.FullName(t.schema, t.name)
		recorded := 0
		for _, c := range s.Changes() {
			if c.Table.FullName() == name || c.Table.Root == name {
				recorded += len(c.Before.Rows)
			}
		}
		if changed-t.changed != int64(recorded) {
			return sqlparse.Refuse("foreign keys change rows of table "+name+" that row-level security hides, or change a row twice",
				"change or delete those rows first, or use a role with BYPASSRLS for this data source")
		}
	}
	return nil
}

// policiesMayForbid is Plan.OneWay with what the cascade has found on its deeper levels.
func (s *Step) policiesMayForbid() bool { return s.OneWay() || len(s.secured) > 0 }
