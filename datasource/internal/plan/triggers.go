package plan

import (
	"fmt"
	"slices"

	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
)

// FiresTriggers reports whether the statement, or its undo, is known to fire a trigger that the executor has to check.
func (p Plan) FiresTriggers() bool {
	return p.firesMatchingTrigger(func(schema.Trigger) bool { return true })
}

// HidesWrites reports whether the statement, or its undo, may fire an untrusted trigger that the database user cannot
// see, and that uses other tables.
func (p Plan) HidesWrites() bool {
	// A trigger named schema.Unseen stands for any triggers that the user cannot see.
	return p.firesMatchingTrigger(func(r schema.Trigger) bool { return r.Name == schema.Unseen && !r.Trusted })
}

// firesMatchingTrigger reports whether the statement, or its undo, fires a trigger for which matches returns true.
func (p Plan) firesMatchingTrigger(matches func(schema.Trigger) bool) bool {
	if !Writes(p.Statement) {
		return false
	}
	for _, t := range p.Targets {
		for _, trigger := range t.Table.Triggers {
			if matches(trigger) && t.firesTrigger(trigger) {
				return true
			}
		}
	}
	return false
}

// firesTrigger reports whether the change of the target, or its undo, fires a trigger of the target's table.
func (t Target) firesTrigger(trigger schema.Trigger) bool {
	st := t.Statement
	if trigger.Update && (st.Kind == sqlparse.Update || st.Conflict > sqlparse.Skip) {
		return true // Upserts may update rows, unless they only skip conflicting rows.
	}
	// An INSERT is undone by a DELETE, and a DELETE by an INSERT, so each fires both kinds of trigger.
	return st.Kind != sqlparse.Update && (trigger.Insert || trigger.Delete)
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
	return Writes(p.Statement) && slices.ContainsFunc(p.Targets, p.policiesMayForbidUndo)
}

// policiesMayForbidUndo implements OneWay for one target.
func (p Plan) policiesMayForbidUndo(t Target) bool {
	table := t.Table
	if table.Policies && (p.Strategy == WritableCTE || len(t.Cascades()) > 0 || t.View != nil) {
		return true
	}
	childHasPolicies := slices.ContainsFunc(t.Cascades(), func(k schema.Reference) bool { return k.Policies })
	if childHasPolicies && t.Updated() == nil { // the statement deletes or replaces rows
		return true
	}
	// OneWayRows and OneWayUpdates say that the policies may forbid the undo of an
	// insert or delete, and of an update.
	isUpdate := t.Statement.Kind == sqlparse.Update
	if table.OneWayRows && !isUpdate {
		return true
	}
	return table.OneWayUpdates && (isUpdate || t.Statement.Conflict == sqlparse.Change)
}
