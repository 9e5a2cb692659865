package plan

import (
	"fmt"
	"slices"

	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
)

// FiresTriggers reports whether the statement, or its undo, is known to fire a trigger that the executor has to check.
func (p Plan) FiresTriggers() bool { return p.fires(func(schema.Trigger) bool { return true }) }

// HidesWrites reports whether the statement, or its undo, may fire an untrusted trigger that the database user cannot
// see, and that uses other tables.
func (p Plan) HidesWrites() bool {
	return p.fires(func(r schema.Trigger) bool { return r.Name == schema.Unseen && !r.Trusted })
}

func (p Plan) fires(matches func(schema.Trigger) bool) bool {
	return Writes(p.Statement) && slices.ContainsFunc(p.Targets, func(t Target) bool {
		updates := t.Statement.Kind == sqlparse.Update
		return slices.ContainsFunc(t.Table.Triggers, func(r schema.Trigger) bool {
			return matches(r) && (r.Update && (updates || t.Statement.Conflict > sqlparse.Skip) || !updates && (r.Insert || r.Delete))
		})
	})
}

// checkUpsertTriggers refuses an upsert whose conflicts depend on values that a trigger assigns.
func checkUpsertTriggers(t Target) error {
	for _, r := range t.Table.Triggers {
		if i := slices.IndexFunc(r.Assigns, t.Table.IsUnique); r.Insert && i >= 0 {
			return sqlparse.Refuse(fmt.Sprintf("an INSERT that changes, replaces or skips rows of table %s, "+
				"whose trigger %s assigns the unique column %s", t.Table.Name, r.Name, r.Assigns[i]),
				"use a SELECT … FOR UPDATE followed by INSERT or UPDATE")
		}
	}
	return nil
}

// OneWay reports whether row-level security may allow the statement but forbid its undo.
//
// The table's own policies can have that effect. It is also assumed if the statement changes several tables, because
// the policies of one table may read another. The same holds for a statement through a view, because different policies
// apply to the view's owner.
func (p Plan) OneWay() bool {
	return Writes(p.Statement) && slices.ContainsFunc(p.Targets, func(t Target) bool {
		table := t.Table
		updates := t.Statement.Kind == sqlparse.Update
		return table.Policies && (p.Strategy == WritableCTE || len(t.Cascades()) > 0 || t.View != nil) ||
			slices.ContainsFunc(t.Cascades(), func(k schema.Reference) bool { return k.Policies }) && t.Updated() == nil ||
			table.OneWayRows && !updates || table.OneWayUpdates && (updates || t.Statement.Conflict == sqlparse.Change)
	})
}
