package schema

import "slices"

// Unseen is the name of a placeholder [Trigger], which stands for any triggers that the database may be hiding from the
// user. Its Insert, Update and Delete fields are set if the server opens other tables for that kind of statement.
const Unseen = "*"

// Trigger describes a trigger that may do more than write the current time into its row.
type Trigger struct {
	Name string
	// Insert, Update and Delete are set for the kinds of statement that fire the trigger.
	Insert, Update, Delete bool
	// Local is set if the trigger reads and writes only the row for which it fires.
	Local bool
	// ReadOnly is set if the trigger writes only the row for which it fires. It may read other rows.
	ReadOnly bool
	// Hidden is set if the user may not read the trigger's body.
	Hidden bool
	// Trusted is set if the user has accepted the trigger's effects outside of its row.
	Trusted bool
	// Assigns lists the columns that the trigger's body assigns.
	Assigns []string
}

// UpdatesMore reports whether an UPDATE that leaves a row's images unchanged can
// still have changed data, because a trigger writes the current time or changes
// other rows. Triggers on INSERT count as well as triggers on UPDATE.
func (t *Table) UpdatesMore() bool {
	if slices.ContainsFunc(t.Columns, func(c Column) bool { return c.Stamped }) {
		return true
	}
	return slices.ContainsFunc(t.Triggers, func(trigger Trigger) bool {
		mayWriteOtherRows := !trigger.Local && !trigger.ReadOnly
		return (trigger.Insert || trigger.Update) && mayWriteOtherRows
	})
}

// HoldsTime reports whether the column has a type into which triggers commonly write the current time.
func (c Column) HoldsTime() bool { return c.JDBCType == JDBCTimestamp || c.JDBCType == JDBCDate }
