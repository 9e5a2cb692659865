package dialect

import "errors"

// Class is a set of properties of a driver's error.
type Class uint32

const (
	// StatementOnly errors fail one statement and leave the transaction as it was.
	StatementOnly Class = 1 << iota
	// Recoverable errors abort the transaction until it is rolled back to a savepoint.
	Recoverable
	// NotCommitted errors of COMMIT prove that nothing was committed.
	NotCommitted
	// Deadlock errors end a transaction that conflicted with other transactions. The transaction may be retried.
	Deadlock
	// Victim errors are the Deadlock errors that break a cycle of waits, as opposed to serialization failures.
	Victim
	// Duplicate errors violate a unique key.
	Duplicate
	// Constraint errors violate a unique or a foreign key.
	Constraint
	// ForeignKey errors violate a foreign key. Only dialects with row-level security set this property.
	ForeignKey
	// Busy errors say that another connection holds the write lock of the whole database.
	Busy
	// StaleSchema errors refer to a column that no longer exists, or whose type has changed.
	StaleSchema
	// Denied errors say that the user lacks a privilege on a table.
	Denied
	// ConcurrentUpdate errors of a CTE say that another transaction has replaced one of its rows.
	ConcurrentUpdate
	// ClusterConflict errors of COMMIT say that another node has committed a conflicting change. Unlike NotCommitted
	// errors, they do not prove that the commit has had no effect.
	ClusterConflict
)

// Is reports whether c has any of the properties.
func (c Class) Is(properties Class) bool { return c&properties != 0 }

// Errors of Dialect.Open, which package at exports.
var (
	ErrNoUndoTable = errors.New("the undo table cannot be read")
	ErrInMemory    = errors.New("an in-memory SQLite database cannot take part in global transactions: use a file")
)

// CreateTables is the remedy for ErrNoUndoTable.
const CreateTables = "create the tables with `qiao undo-table`, datasource.CreateUndoTable, or a script of script/client/at/db"
