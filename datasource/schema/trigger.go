package schema

import "slices"

// Unseen is the name of a [Trigger] that stands for those which the database may hide from the user. Its Insert, Update
// and Delete are set where the server opens other tables for such a statement.
const Unseen = "*"

// Trigger is a trigger that may do more than write the time into its row.
type Trigger struct {
	Name string
	// Insert, Update and Delete are the statements that fire it.
	Insert, Update, Delete bool
	// Local is set if it reads and writes nothing but its row.
	Local bool
	// ReadOnly is set if it writes nothing but its row. It may read more.
	ReadOnly bool
	// Hidden is set if the user may not read its text.
	Hidden bool
	// Trusted is set if the user vouches for what it does outside its row.
	Trusted bool
	// Assigns lists the columns that its text assigns.
	Assigns []string
}

// UpdatesMore reports whether a trigger may write the time, or other rows, when a row gets the values that it has.
func (t *Table) UpdatesMore() bool {
	return slices.ContainsFunc(t.Columns, func(c Column) bool { return c.Stamped }) ||
		slices.ContainsFunc(t.Triggers, func(r Trigger) bool { return (r.Insert || r.Update) && !r.Local && !r.ReadOnly })
}

// HoldsTime reports whether the column has a type into which triggers commonly write the current time.
func (c Column) HoldsTime() bool { return c.JDBCType == JDBCTimestamp || c.JDBCType == JDBCDate }
