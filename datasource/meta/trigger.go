package meta

import (
	"fmt"
	"slices"
	"strings"

	"github.com/qiao-tx/qiao/datasource/schema"
)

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
// trusted is a comma-separated list of "trigger", "table.trigger" and "table.*". AcceptTriggers must be called before
// the cache is used.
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
		if name != schema.Unseen && named(c.trusted, name) {
			return true
		}
		return named(c.trusted, t.FullName()+"."+name) || named(c.trusted, t.FullName()+".*")
	}
	local := map[string]bool{}
	for i, r := range t.Triggers {
		t.Triggers[i].Trusted = trusts(r.Name)
		others, found := local[r.Name] // partitions may have different triggers with the same name
		local[r.Name] = r.Local && (others || !found)
	}
	t.Hazards = slices.DeleteFunc(t.Hazards, func(h schema.Hazard) bool {
		return h.Trigger != "" && (local[h.Trigger] || trusts(h.Trigger))
	})
}

// triggerHazards returns the hazards that a table's triggers cause. It also updates t. It marks the columns that
// triggers set to the current time as Stamped, and adds every trigger that does more than that to t.Triggers.
func triggerHazards(t *schema.Table, triggers []trigger) (hazards []schema.Hazard) {
	var onInsert []trigger
	for _, r := range triggers {
		notPlain := func(column string) bool { return !isPlain(t, column) }
		if len(r.stamps) > 0 && (r.Delete || slices.ContainsFunc(r.stamps, notPlain)) {
			// These timestamps are not harmless, so treat the trigger like any other trigger.
			r.Local = false
			r.onlyStamps = false
		}
		if !r.onlyStamps {
			t.Triggers = append(t.Triggers, r.Trigger)
			hazards = append(hazards, r.hazard(t))
		}
		if !r.Local && !r.onlyStamps {
			continue
		}
		if r.Insert {
			onInsert = append(onInsert, r)
		}
		for i := range t.Columns {
			if r.Update && named(r.stamps, t.Columns[i].Name) {
				t.Columns[i].Stamped = true
			}
		}
	}
	for _, r := range onInsert {
		for _, name := range r.stamps {
			if c, _ := t.Column(name); !c.Stamped { // such as created_at
				hazards = append(hazards, schema.Hazard{
					Delete: true,
					Reason: fmt.Sprintf("the trigger %s would replace the value of the column %s when a rollback inserts the row again", r.Name, c.Name),
					Remedy: "give the column a default value instead of the trigger, or delete the rows outside global transactions",
				})
				break
			}
		}
	}
	return hazards
}

// hazard returns the trigger's hazard. It applies to the statements that fire the trigger, and to the statements whose
// undo fires it.
func (r trigger) hazard(t *schema.Table) schema.Hazard {
	h := schema.Hazard{
		Insert: r.Insert || r.Delete, Delete: r.Insert || r.Delete, Update: r.Update, Trigger: r.Name,
		Reason: fmt.Sprintf("the trigger %s may change rows that are not in the images, and would run again on rollback", r.Name),
		Remedy: fmt.Sprintf("if that does no harm, as with an audit trail, add %s to Config.TrustedTriggers; "+
			"otherwise do its work in the program", r.Name),
	}
	if r.Hidden {
		h.Remedy = "grant this user the TRIGGER privilege, so that AT can read the trigger; or, " + h.Remedy
	}
	// AT finds the rows of an image by their keys, and follows only the foreign keys that the statement itself affects.
	// A trial undo would therefore not notice the following assignments, and they cannot be accepted.
	for _, column := range r.Assigns {
		c, _ := t.Column(column)
		cascades := func(k schema.Reference) bool { return k.OnUpdate != schema.NoAction && named(k.To, column) }
		updatesUntracked := r.Update && (c.Opaque || slices.ContainsFunc(t.References, cascades))
		if t.IsKey(column) || updatesUntracked {
			h.Trigger = ""
			h.Reason += ": it assigns the column " + column + ", whose changes AT cannot follow"
			h.Remedy = "assign that column in the program, or give it a default value"
			break
		}
	}
	return h
}

// named reports whether names contains name, ignoring case. It uses a loop instead of slices.ContainsFunc because it is
// called from closures, where a nested closure would be allocated.
func named(names []string, name string) bool {
	for _, n := range names {
		if strings.EqualFold(n, name) {
			return true
		}
	}
	return false
}

// isPlain reports whether a column's value affects neither other rows nor the way in which rows are found. A plain
// column is not part of a key, a unique index or a referenced value.
func isPlain(t *schema.Table, column string) bool {
	c, found := t.Column(column)
	if !found || c.Opaque || t.IsKey(column) {
		return false
	}
	for _, key := range t.References {
		if named(key.To, column) {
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
