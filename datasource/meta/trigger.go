package meta

import (
	"fmt"
	"slices"
	"strings"

	"github.com/qiao-tx/qiao/datasource/schema"
)

// A trigger can make a change impossible to roll back, for example by writing to
// another table, for which AT has no row images. Such a trigger gives its table a
// hazard: a reason why AT refuses some kinds of statement. This file distinguishes
// three kinds of trigger:
//   - A trigger that only "stamps" ordinary columns, that is, sets them to the current time,
//     causes no hazard by itself.
//   - A row-local trigger reads and writes only the row that fired it. AcceptTriggers lifts its
//     hazard. AT then tests changes with a trial undo, in which phase one tries out the rollback.
//   - Any other trigger keeps its hazard, unless the user has declared it as trusted.

// trigger is a trigger of a table, together with the results of analyzing its body.
type trigger struct {
	schema.Trigger
	// stamps lists the columns that the trigger always sets to the current time. onlyStamps is set if it does nothing
	// else.
	stamps     []string
	onlyStamps bool
}

// AcceptTriggers makes the cache omit the hazards of trusted triggers and of row-local triggers, which read and write
// only the row that fired them. The caller must then check for each change whether the triggers in
// [schema.Table.Triggers] allow it to be undone.
//
// trusted is a comma-separated list of "trigger", "table.trigger", "table.*" and "function()". AcceptTriggers must be
// called before the cache is used.
func (c *Cache) AcceptTriggers(trusted string) {
	c.trusted = strings.Split(trusted, ",")
	for i, name := range c.trusted {
		c.trusted[i] = strings.TrimSpace(name)
	}
}

// acceptTriggers applies AcceptTriggers to a table that has just been read.
func (c *Cache) acceptTriggers(t *schema.Table) {
	if c.trusted == nil {
		return
	}
	trusts := func(name string) bool {
		if name != schema.Unseen && containsFold(c.trusted, name) {
			return true
		}
		return containsFold(c.trusted, t.FullName()+"."+name) || containsFold(c.trusted, t.FullName()+".*")
	}
	local := map[string]bool{}
	for i, trig := range t.Triggers {
		t.Triggers[i].Trusted = trusts(trig.Name)
		othersLocal, found := local[trig.Name] // partitions may have different triggers with the same name
		local[trig.Name] = trig.Local && (othersLocal || !found)
	}
	t.Hazards = slices.DeleteFunc(t.Hazards, func(h schema.Hazard) bool {
		return h.Trigger != "" && (local[h.Trigger] || trusts(h.Trigger))
	})
	t.Leftovers = slices.DeleteFunc(t.Leftovers, func(h schema.Hazard) bool { return h.Trigger != "" && trusts(h.Trigger) })
}

// triggerHazards returns the hazards that a table's triggers cause. It also updates t. It marks the columns that
// triggers set to the current time as Stamped, and adds every trigger that does more than that to t.Triggers.
func triggerHazards(t *schema.Table, triggers []trigger) (hazards []schema.Hazard) {
	var onInsert []trigger
	for _, trig := range triggers {
		notPlain := func(column string) bool { return !isPlainColumn(t, column) }
		if len(trig.stamps) > 0 && (trig.Delete || slices.ContainsFunc(trig.stamps, notPlain)) {
			// These timestamps are not harmless, so treat the trigger like any other trigger.
			trig.Local = false
			trig.onlyStamps = false
		}
		if !trig.onlyStamps {
			t.Triggers = append(t.Triggers, trig.Trigger)
			hazards = append(hazards, trig.hazard(t))
		}
		// The stamps of a trigger are relied on only if the trigger is row-local, or
		// does nothing else.
		if !trig.Local && !trig.onlyStamps {
			continue
		}
		if trig.Insert {
			onInsert = append(onInsert, trig)
		}
		for i := range t.Columns {
			if trig.Update && containsFold(trig.stamps, t.Columns[i].Name) {
				t.Columns[i].Stamped = true
			}
		}
	}
	// A rollback undoes a DELETE by inserting the row again, which fires the INSERT
	// triggers. They would overwrite a column that is stamped only on INSERT, whose
	// value must be restored.
	for _, trig := range onInsert {
		for _, name := range trig.stamps {
			if c, _ := t.Column(name); !c.Stamped { // such as created_at
				hazards = append(hazards, schema.Hazard{
					Delete: true,
					Reason: fmt.Sprintf("the trigger %s would replace the value of the column %s when a rollback inserts the row again", trig.Name, c.Name),
					Remedy: "give the column a default value instead of the trigger, or delete the rows outside global transactions",
				})
				break
			}
		}
	}
	return hazards
}

// hazard returns the trigger's hazard. It applies to the statements that fire the
// trigger, and to the statements whose undo fires it. An INSERT is undone by a
// DELETE and vice versa, so a trigger on either affects both.
func (trig trigger) hazard(t *schema.Table) schema.Hazard {
	h := schema.Hazard{
		Insert: trig.Insert || trig.Delete, Delete: trig.Insert || trig.Delete, Update: trig.Update, Trigger: trig.Name,
		Reason: fmt.Sprintf("the trigger %s may change rows that are not in the images, and would run again on rollback", trig.Name),
		Remedy: fmt.Sprintf("if that does no harm, as with an audit trail, add %s to Config.TrustedTriggers; "+
			"otherwise do its work in the program", trig.Name),
	}
	if trig.Hidden {
		h.Remedy = "grant this user the TRIGGER privilege, so that AT can read the trigger; or, " + h.Remedy
	}
	// AT finds the rows of an image by their keys, and follows only the foreign keys that the statement itself affects.
	// A trial undo would therefore not notice the following assignments, and they cannot be accepted.
	for _, column := range trig.Assigns {
		c, _ := t.Column(column)
		cascades := func(k schema.Reference) bool { return k.OnUpdate != schema.NoAction && containsFold(k.To, column) }
		updatesUntracked := trig.Update && (c.Opaque || slices.ContainsFunc(t.References, cascades))
		if t.IsKey(column) || updatesUntracked {
			h.Trigger = "" // Without the trigger's name, the hazard cannot be lifted.
			h.Reason += ": it assigns the column " + column + ", whose changes AT cannot follow"
			h.Remedy = "assign that column in the program, or give it a default value"
			break
		}
	}
	return h
}

// containsFold reports whether names contains name, ignoring case. It uses a loop instead of slices.ContainsFunc because it is
// called from closures, where a nested closure would be allocated.
func containsFold(names []string, name string) bool {
	for _, n := range names {
		if strings.EqualFold(n, name) {
			return true
		}
	}
	return false
}

// isPlainColumn reports whether a column's value affects neither other rows nor the way in which rows are found. A plain
// column is not part of a key, a unique index or a referenced value.
func isPlainColumn(t *schema.Table, column string) bool {
	c, found := t.Column(column)
	if !found || c.Opaque || t.IsKey(column) {
		return false
	}
	for _, key := range t.References {
		if containsFold(key.To, column) {
			return false
		}
	}
	for _, key := range t.Unique {
		if strings.Contains(strings.ToLower(key.Where), strings.ToLower(column)) {
			return false
		}
		for _, part := range key.Columns {
			indexed, _ := t.Column(part.Name)
			isExpression := part.Name == "" && part.Folds == ""
			if indexed.Generated || isExpression { // computed, perhaps from this column
				return false
			}
			if strings.EqualFold(part.Name, column) || strings.EqualFold(part.Folds, column) {
				return false
			}
		}
	}
	return true
}
