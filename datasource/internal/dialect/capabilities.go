package dialect

import (
	"context"

	"github.com/qiao-tx/qiao/datasource/image"
	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
)

// Several comments in this file mention images. The before and after images of a
// statement are its rows as they were before and after it ran. AT saves them in an
// undo record, from which a rollback restores the rows.

// Capabilities lists the ways in which database servers behave differently. The rest of AT tests these fields instead
// of asking which database it is on.
type Capabilities struct {
	// RowLocks means that transactions lock individual rows. Otherwise a writer locks the whole database from its BEGIN
	// on, as in SQLite.
	RowLocks bool
	// ScanLocks means that a locking read locks every row that it scans, and that a plain read starts the transaction's
	// snapshot, as in InnoDB.
	ScanLocks bool
	// GapLocks means that under REPEATABLE READ, a locking read also keeps other transactions from adding matching rows.
	GapLocks bool
	// ViewsUseSnapshot means that a locking read sees the snapshot in a view that the server cannot merge into it.
	ViewsUseSnapshot bool
	// UnionLookups means that rows are best locked by a UNION with one SELECT for each key.
	UnionLookups bool
	// NamesLockedTables means that a locking clause beside a table function must list the other tables, as in FOR UPDATE OF a.
	NamesLockedTables bool
	// ErrorAborts means that any failed statement aborts the transaction, until it is rolled back to a savepoint.
	ErrorAborts bool
	// LateErrors means that the server may roll the transaction back after it has sent a query's first rows.
	LateErrors bool
	// RollbackProves means that ROLLBACK fails if no transaction is open. So after a failed COMMIT, a successful
	// ROLLBACK proves that nothing was committed.
	RollbackProves bool
	// ExactSavepoints means that the names of savepoints are case-sensitive.
	ExactSavepoints bool
	// Schemas means that a database may have several schemas, so that the name in a lock key may be qualified.
	Schemas bool
	// SyncSetup is the statement that makes a session wait for the commits of a cluster's other nodes, or "" outside of a cluster.
	SyncSetup string
	// XA means that the server has a two-phase commit of its own.
	XA bool

	// ReturnsImages means that the dialect implements ImageReturner. Otherwise it implements KeyFinder.
	ReturnsImages bool
	// InsertReturns means that INSERT supports RETURNING. Otherwise the dialect implements RowPredictor.
	InsertReturns bool
	// ReturnsOld means that RETURNING can name a row's former values, as old.column.
	ReturnsOld bool
	// MergeReturns means that MERGE supports RETURNING.
	MergeReturns bool
	// BareReturning means that a RETURNING clause cannot use the table's alias.
	BareReturning bool
	// TriggersAssignLate means that triggers change a row only after RETURNING has seen it.
	TriggersAssignLate bool
	// StatementTriggers means that a trigger may fire once for a statement, even if that changes no row.
	StatementTriggers bool
	// MultiTableWrites means that one UPDATE or DELETE can change several tables.
	MultiTableWrites bool
	// CountsChanged means that, depending on the connection's settings, an UPDATE's count of affected rows may leave
	// out matched rows whose values did not change.
	CountsChanged bool

	// AutoIncrement means that inserting 0 requests a generated key, and that an INSERT reports the first key that it
	// generated.
	AutoIncrement bool
	// ShortRows means that an INSERT without a column list may leave out the last columns.
	ShortRows bool
	// DynamicTypes means that a column stores a value with the type in which the driver sends it.
	DynamicTypes bool
	// ReplaceDefaultsNull means that REPLACE writes the default of a NOT NULL column in place of NULL.
	ReplaceDefaultsNull bool
	// ReplaceKeepsReferences means that REPLACE does not delete the rows that refer to a replaced row.
	ReplaceKeepsReferences bool
	// CountsCascades means that a WriteCounter includes the rows that foreign keys change.
	CountsCascades bool

	// TransactionalDDL means that DDL does not commit the open transaction.
	TransactionalDDL bool
	// TransactionalSettings means that a setting may end with the transaction.
	TransactionalSettings bool
	// CatalogSnapshots means that reading the catalogue starts the transaction's snapshot.
	CatalogSnapshots bool

	// SavepointsHideAborts means that the server may roll a transaction back between two statements, and that setting a
	// savepoint then lets the transaction continue without an error.
	SavepointsHideAborts bool

	// Pipelining means that it is safe to send several statements in one round trip.
	Pipelining bool
	// OneTrip means that a change can be pipelined together with the queries for its before and after images, and that
	// the dialect implements KeyNamer.
	OneTrip bool
	// CountChecks means that the server can be made to fail a write that affects an unexpected number of rows. COMMIT
	// can then be pipelined with the write, without waiting for the row count.
	CountChecks bool
	// TextRounds means that unprepared queries round floating-point numbers. Only prepared statements return all
	// digits.
	TextRounds bool
	// StatefulStatements means that the arguments of a prepared statement may affect its later executions.
	StatefulStatements bool
	// Embedded means that the database runs inside the process. Parsing a statement then costs more than executing it.
	// Also, the driver itself splits a multi-statement text, and returns only the last result.
	Embedded bool
	// AtomicScripts means that a multi-statement text runs as one transaction, and cannot be run as a query.
	AtomicScripts bool
	// MaxKeys is the largest number of keys to put into one condition.
	MaxKeys int
}

// ImageReturner is implemented by a dialect whose statements can return the rows that they change, as with PostgreSQL's
// RETURNING.
type ImageReturner interface {
	// RowOrigin returns the SQL for two result columns. The first is the OID of the row's table. The second is "0"
	// unless an upsert has updated the row rather than inserted it.
	RowOrigin(table *schema.Table, qualifier string) string
	// CountUpdated counts the rows among keys that an upsert has updated. It is for partitioned tables, where RowOrigin
	// cannot distinguish updates from inserts.
	CountUpdated(ctx context.Context, s Session, table *schema.Table, keys [][]any) (int, error)
	// Isolation returns the isolation level of the session's transaction, in lower case.
	Isolation(ctx context.Context, s Session) (string, error)
	// CTE rewrites a statement so that it also returns the before and after images. tables must have one entry for each
	// of the statement's queries that writes.
	CTE(statement *sqlparse.Wrapped, tables []*schema.Table) CTE
}

// CTE is a statement that was rewritten as writable common table expressions.
type CTE struct {
	SQL string
	// Extra is the number of result columns that were added after the application's columns.
	Extra int
	// Decode converts the extra columns of one result row. With an error of the class ConcurrentUpdate, it still returns the
	// row's Table and After.
	Decode func(extra []any) (ChangedRow, error)
}

// ChangedRow is a result row of a CTE.
type ChangedRow struct {
	// Visible is true if the row belongs to the application's result.
	Visible bool
	// Kind is the kind of change to the row, or 0 if it was not changed. Table is an index into the CTE's tables.
	Kind          sqlparse.Kind
	Table         int
	OID           string
	Before, After image.Row
}

// KeyFinder is implemented by a dialect that is not an ImageReturner, so that AT has to work out the keys of inserted
// rows.
type KeyFinder interface {
	// GeneratedKeys returns the first of the n keys that an INSERT generated, and the step between them. reported is
	// the INSERT's LastInsertId.
	GeneratedKeys(ctx context.Context, s Session, reported int64, n int) (first, step int64, err error)
	// Interleaves reports whether the keys that an INSERT … SELECT generates may be interleaved with the keys of other
	// transactions.
	Interleaves(ctx context.Context, s Session) (bool, error)
	// ZeroIsKey reports whether the session stores an inserted 0 as it is, instead of generating a key.
	ZeroIsKey(ctx context.Context, s Session) (bool, error)
	// LastInsertID returns the query that reads the session's last generated key.
	LastInsertID() string
	// Evaluate returns the SQL for a result column that computes an expression.
	Evaluate(expression string) string
	// Evaluated decodes the non-NULL value of a column from Evaluate. It returns the value, and also an SQL literal
	// that writes the value into column c.
	Evaluated(c schema.Column, v any) (value any, literal string, err error)
}

// MySQLSummary is the SQL for two result columns: the number of rows that the preceding statement affected, and the
// last generated key. Both are named x, for the reason given at image.AppendUnnamed.
const MySQLSummary = "ROW_COUNT() AS x, LAST_INSERT_ID() AS x"

// KeyNamer is implemented by a dialect in which a query can refer to the keys that the preceding INSERT generated.
type KeyNamer interface {
	// GeneratedKey returns the SQL expression for the key of the INSERT's row i, counted from 0.
	GeneratedKey(i int) string
}

// UpsertGuard is implemented by a dialect in which a locking read of a missing row takes a gap lock, which can cause
// deadlocks. AT avoids that read before an upsert by adding a guard: an assignment that fails the upsert if it would
// update an unexpected row.
type UpsertGuard interface {
	// CanGuard reports whether FailUnless works for a table.
	CanGuard(table *schema.Table) bool
	// FailUnless returns an assignment that changes nothing, and fails its statement unless the row has one of the keys.
	FailUnless(qualifier string, table *schema.Table, keys [][]any) Statement
	// ForShare returns the clause that makes a SELECT take shared locks.
	ForShare() string
}

// SelectTimer is implemented by a dialect in which a session may have a timeout that applies to queries but not to
// writes.
type SelectTimer interface {
	// Untimed rewrites a query so that the timeout does not apply to it.
	Untimed(query string, mode sqlparse.Mode) string
}

// AbortDetector is implemented by a dialect whose server may roll a transaction back, and report no error. Its
// methods return an error if that has happened to the transaction that s should have open.
type AbortDetector interface {
	// BeforeStatement keeps a write from committing without the earlier ones.
	BeforeStatement(ctx context.Context, s Session, statement string) error
	// AfterPreparedQuery keeps AT from interpreting rows that lack the transaction's changes.
	AfterPreparedQuery(ctx context.Context, s Session) error
}

// ReadOnlyRunner is implemented by a dialect in which a part of a transaction can be made read-only.
type ReadOnlyRunner interface {
	// ReadOnly returns the statement that forbids writes until the latest savepoint is released or rolled back to.
	ReadOnly() string
}

// SnapshotWriter is implemented by a dialect whose writes may choose their rows from a snapshot.
type SnapshotWriter interface {
	// SerializationFailure returns the driver's error for a write whose snapshot is outdated.
	SerializationFailure() error
}

// WriteCounter is implemented by a dialect that may hide triggers from a user, but counts the rows that they write. AT
// uses the counts to notice hidden writes.
type WriteCounter interface {
	// Written returns the counts of the session's inserts, updates and deletes so far.
	Written(ctx context.Context, s Session) (Writes, error)
}

// Writes counts written rows and the statements that wrote them, including writes by triggers. Inserted is included in
// Rows. MySQL also counts the rows of its internal temporary tables, such as those for GROUP BY.
type Writes struct{ Rows, Inserted, Statements int }

// Plus returns w with n times other added.
func (w Writes) Plus(n int, other Writes) Writes {
	return Writes{w.Rows + n*other.Rows, w.Inserted + n*other.Inserted, w.Statements + n*other.Statements}
}

// TableWriteCounter is implemented by a dialect that counts writes for each table. A transaction's snapshot may hide a
// new foreign key or trigger, but the counts still reveal the rows that it has changed.
type TableWriteCounter interface {
	// WrittenTables returns the counts of written rows for each table that the transaction has opened for writing. The
	// counts may include the session's earlier transactions.
	WrittenTables(ctx context.Context, s Session) (map[WrittenTable]Writes, error)
	// WrittenVersions returns the counts for one table, with its partitions, whether or not the transaction has opened it.
	// They include rolled-back writes, and may include the session's earlier transactions.
	WrittenVersions(ctx context.Context, s Session, table *schema.Table) (VersionCounts, error)
}

// VersionCounts counts the row versions that writes have added and removed. An UPDATE does both, even if it moves the row to
// another partition.
type VersionCounts struct{ Added, Removed int }

// WrittenTable holds the full name of a table, and of the root of its partition tree. For a table that is not a
// partition, both names are the same.
type WrittenTable struct{ Name, Root string }

// SessionSwitcher is implemented by a dialect in which a session's role and settings affect the result of a statement,
// as with row-level security. AT records these settings in the undo record, and applies them again for the rollback.
//
// In these methods, path is a result of Settings.SearchPath.
type SessionSwitcher interface {
	// Path converts a result of meta.Probe.Session to a path.
	Path(session string) string
	// Recorded returns the settings to store in undo.Entry.Session for a change of table.
	Recorded(path string, table *schema.Table) map[string]string
	// TableSettings reads the session's values of the settings listed in table.Settings. It omits settings that are not
	// set.
	TableSettings(ctx context.Context, s Session, table *schema.Table) (map[string]string, error)
	// Switch changes the session's settings from the values in from to the values in to, until the transaction ends. It
	// returns the new path.
	//
	// A setting that is missing from either map has the same value as on AT's internal connections. If the user may not
	// assume the role in to, the role of AT's internal connections is used.
	Switch(ctx context.Context, s Session, path string, from, to map[string]string) (string, error)
	// AsOwnRole switches to the role of AT's internal connections, for the INSERT of an undo record. It returns a form
	// of insert that also switches back.
	AsOwnRole(ctx context.Context, s Session, path string, insert Statement) (Statement, error)
}
