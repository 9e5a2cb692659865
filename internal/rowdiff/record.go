package rowdiff

// Record holds the contents of an undo record as plain values. Package repairsql generates the SQL that undoes the
// branch from it.
type Record struct {
	// Dialect is MySQL, PostgreSQL or SQLite. UndoTable is the name of the undo_log table as it is written in that
	// dialect.
	Dialect, UndoTable string
	// Branches holds the branch_id of each row of undo_log that stores the record. A long record spans several rows.
	Branches []int64
	// Rows are in the order in which they were changed.
	Rows []RecordedRow
}

// RecordedRow is one statement's change to one row. In the embedded ChangedRow,
// Change is the kind of that statement, and each column has its values before and
// after it, but no current (Found) value. Key is empty if the table has no key.
type RecordedRow struct {
	ChangedRow
	// Debit means that all columns are counters: columns that are only added to or
	// subtracted from, such as a stock level. They are undone by reversing the
	// difference instead of restoring the old value.
	Debit bool
	// Children describes the rows that a foreign key would change if this inserted row were deleted. Each entry selects
	// such rows by the columns in its Key.
	Children []ChangedRow
}
