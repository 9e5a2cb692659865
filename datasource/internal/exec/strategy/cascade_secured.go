package strategy

import (
	"context"
	"slices"

	"github.com/qiao-tx/qiao/datasource/internal/plan"
	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
)

// PostgreSQL's foreign keys ignore row-level security. A cascade can therefore
// change rows that the session cannot see, and that AT cannot save for a rollback.
// The transaction's table statistics do count hidden rows. So the code in this file
// compares the statistics before and after the statement, to prove that no hidden
// row has changed.

// securedTable identifies a table with row-level security, and holds the transaction's count of changed rows in that
// table before the statement.
type securedTable struct {
	schema, name  string
	changedBefore int64
}

// watchSecured returns the foreign keys whose actions the change of parent triggers. If a key leads to a table with
// row-level security, it saves that table's count of changed rows for checkSecured.
func (c *cascade) watchSecured(ctx context.Context, parent rowSet) ([]schema.Reference, error) {
	s := c.step
	keys := parent.table.Cascades(parent.updated)
	for i, key := range keys {
		if !key.Policies || len(parent.rows.Rows) == 0 {
			continue
		}
		// Refuse the two cases that checkSecured cannot cover. The first is an
		// update, whose undo would cascade as well. The second is work outside of
		// global transactions that only respects their locks (LocksOnly), for which
		// checkSecured does not run.
		if parent.updated != nil || s.LocksOnly {
			return nil, plan.HiddenCascade(key)
		}
		keys[i].Policies = false // checkSecured covers the hidden rows, so reading the visible rows is enough.
		if slices.ContainsFunc(c.secured, func(t securedTable) bool { return t.schema == key.Schema && t.name == key.Table }) {
			continue
		}
		changed, err := s.dialect.Restoration().ChangedRows(ctx, s.Session, key.Schema, key.Table)
		if err != nil {
			return nil, err
		}
		c.secured = append(c.secured, securedTable{schema: key.Schema, name: key.Table, changedBefore: changed})
	}
	return keys, nil
}

// checkSecured refuses a statement if the statistics of a table in s.secured show a different number of changed rows
// than the statement has recorded.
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
		if changed-t.changedBefore != int64(recorded) {
			return sqlparse.Refuse("foreign keys change rows of table "+name+" that row-level security hides, or change a row twice",
				"change or delete those rows first, or use a role with BYPASSRLS for this data source")
		}
	}
	return nil
}

// policiesMayForbid reports whether row-level security might allow the statement but
// forbid its undo. Plan.OneWay reports that risk as far as the planner sees it.
// policiesMayForbid also considers the tables that the cascade reached through
// several levels of foreign keys.
func (s *Step) policiesMayForbid() bool { return s.OneWay() || len(s.secured) > 0 }
