package dialect

import (
	"context"

	"github.com/qiao-tx/qiao/datasource/image"
	"github.com/qiao-tx/qiao/datasource/meta"
	"github.com/qiao-tx/qiao/datasource/schema"
)

// PhaseTwo is the part of a Dialect that the undo log and the rollback use. An undo
// record has an entry for each change that a statement of the branch made to one
// table. The entry holds two images: the changed rows as they were before and after
// the statement.
type PhaseTwo interface {
	// SessionSetup returns the SQL to run on each of AT's internal connections, or "" if there is none. If synced is
	// set, the SQL also makes the connection's reads wait for transactions that other nodes of a database cluster have
	// committed.
	SessionSetup(synced bool) string
	// OpenUndoTable inspects the undo_log table, which must exist. It is called once, after Open.
	OpenUndoTable(ctx context.Context, s Session) (UndoTable, error)
	// Restoration returns the SQL and the hooks that a rollback needs to write rows back.
	Restoration() Restoration
	// DeleteSome returns a statement that deletes at most n of the rows that match where. The table need not have a
	// key.
	DeleteSome(table *schema.Table, where string, n int64) string
	// RowTag returns an SQL expression that stands in for the key of a table without one. Few rows share a value, and a
	// row's value stays valid until the row changes. The values can be written as literals without escaping.
	RowTag(table *schema.Table) string
}

// UndoKey identifies a row of undo_log.
type UndoKey struct {
	XID      string
	BranchID int64
}

// UndoColumns are the columns of undo_log that a record fills. The last two get the database's time.
const UndoColumns = "branch_id, xid, context, rollback_info, log_status, log_created, log_modified"

// UndoTable builds the SQL statements for the undo_log table.
type UndoTable interface {
	// Name returns the table's name for use in SQL. It is valid under any search path.
	Name() string
	// MaxContent returns how many bytes of an undo record fit into one row, or 0 if records are never split across
	// rows.
	MaxContent() int
	// Insert returns the INSERT statement for a row with the values of UndoColumns, to be run on session s. The
	// statement does not change the session's last generated key, because the application may still ask for it.
	Insert(ctx context.Context, s Session, values []any) (Statement, error)
	// Where returns a condition that finds the rows with the given keys through the index, and its arguments.
	Where(keys []UndoKey) (string, []any)
	// OlderThan returns a condition that matches old rows. Its one argument is the minimum age in seconds.
	OlderThan() string
	// Purge returns a statement that deletes up to limit rows that match where.
	Purge(where string, limit int) string
	// MissingPrivileges lists the privileges on the table that the user lacks.
	MissingPrivileges(ctx context.Context, q meta.Queryer) ([]schema.Hazard, error)
}

// Restoration holds the database-specific SQL and hooks with which a rollback writes rows back. A zero field means that
// the database needs no special handling for that step.
type Restoration struct {
	// DeferConstraints is the statement that postpones constraint checks until COMMIT, as far as possible.
	DeferConstraints string
	// EnterUTC is the statement that switches the session's time zone to UTC, for writing image.Moment values. LeaveUTC
	// switches it back.
	EnterUTC, LeaveUTC string
	// HidesRows is a query that returns a row if row-level security applies. Its argument is the table's quoted name.
	HidesRows string
	// SkipTakenKey returns the clause that makes an INSERT skip a row whose key already exists, even if row-level
	// security hides the existing row.
	SkipTakenKey func(table *schema.Table) string
	// OneStatement means that all rows of an undo entry are written in one statement, with arrays as arguments.
	OneStatement bool
	// LossyJava means that undo records from Java hold inexact values, as described at image.AsJavaReads.
	LossyJava bool
	// RetypeKeepsUnit means that a migration that changes a column's type cannot also scale its values, for example
	// from dollars to cents.
	RetypeKeepsUnit bool
	// BitTypes and TimeTypes list column types that need care in the repair SQL for operators. The bytes of BitTypes
	// must be compared as numbers, and the texts of TimeTypes as times.
	BitTypes, TimeTypes []string

	// TableName returns the schema and name of a table, given the table names stored in an undo entry and in the
	// entry's images.
	TableName func(entry, images string) (schemaName, name string)
	// Retype converts a value decoded from an undo record to the type that it has in an image. inUTC is the same value,
	// decoded in UTC.
	Retype func(c schema.Column, value, inUTC any) (any, error)
	// Zoned reports whether a declared type holds instants, which depend on a time zone. LocalZone is a query that
	// returns a row if converting between a zoned type and a type without a zone may shift the time.
	Zoned     func(declared string) bool
	LocalZone string
	// ColumnSlots lists, in order, all columns that the table with the given OID has ever had. Each entry is the
	// column's current name, or "" if it was dropped. The list is empty if the table no longer exists.
	ColumnSlots func(ctx context.Context, s Session, oid uint32) ([]string, error)
	// MayOverlook reports whether the schema check in phase one could have missed key, if it is a newly added foreign
	// key.
	MayOverlook func(ctx context.Context, s Session, table *schema.Table, key schema.Reference) (bool, error)
	// Write executes the statement that writes rows back, and returns the number of affected rows.
	Write func(ctx context.Context, s Session, table *schema.Table, rows []image.Row, st Statement) (int64, error)
	// CheckRow returns an error for a row that Write would be unable to send.
	CheckRow func(table *schema.Table, row image.Row) error
	// ChangedRows counts the rows that the transaction has updated or deleted in a table. It works even if the user may
	// not read the table.
	ChangedRows func(ctx context.Context, s Session, schemaName, table string) (int64, error)
}

// UndoArgs returns the XID and the branch ID of each key, as one flat argument list.
func UndoArgs(keys []UndoKey) []any {
	args := make([]any, 0, 2*len(keys))
	for _, key := range keys {
		args = append(args, key.XID, key.BranchID)
	}
	return args
}
