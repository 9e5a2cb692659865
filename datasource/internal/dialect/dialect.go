// Package dialect defines the interfaces between AT and a specific kind of database. Its subpackages mysql, postgres
// and sqlite implement them.
//
// The planner, the executor and the rollback ask a [Dialect] for SQL and for its [Capabilities], and never which
// database they are on. Dialect deliberately has no default implementation: each subpackage must implement every method
// for its database. Features that only some databases have are optional interfaces, most of them in capabilities.go.
package dialect

import (
	"context"
	"database/sql"

	"github.com/qiao-tx/qiao/datasource/meta"
	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
)

// Dialect holds AT's knowledge of one opened database. It is safe for concurrent use once Open has returned.
type Dialect interface {
	Syntax
	Catalog
	Settings
	PhaseTwo

	// Open checks that AT can be used on the database, and detects its capabilities. It returns the resource ID, which
	// it derives from the database if resourceID is empty.
	Open(ctx context.Context, s Session, resourceID string) (string, error)
	// Fingerprint identifies the database that a session is connected to. The session must not be in a transaction.
	Fingerprint(ctx context.Context, s Session) Fingerprint
	// ResourceIDForm returns a sample resource ID for error messages. It returns "" if Open can derive the ID.
	ResourceIDForm() string
	// Classify returns the properties of an error from the driver. err may be nil.
	Classify(err error) Class
}

// Fingerprint identifies a database independently of its address. A field is empty if the server does not provide the
// information.
type Fingerprint struct {
	// Server is different for every database. A restart or a failover may change it.
	Server string `json:"server,omitempty"`
	// Lineage stays the same after a restart or a failover, but copies of the database's files have the same Lineage.
	Lineage string `json:"lineage,omitempty"`
}

// Syntax parses and renders SQL. It does no I/O, so the planner can use it.
type Syntax interface {
	Values
	KeySpeller

	Capabilities() Capabilities
	Parse(query string, mode sqlparse.Mode) (*sqlparse.Statement, error)
	// CheckSchema returns an error if a table is outside of the resource, where the resource's global locks do not
	// cover it.
	CheckSchema(schemaName, table string) error
	// LastStatementFunction checks for an SQL function that reports on the previous statement, such as ROW_COUNT. If
	// the previous statement may be one that AT added, the function would give a wrong result, and
	// LastStatementFunction returns an alternative to suggest to the user. Otherwise it returns "".
	LastStatementFunction(name string, afterUndoRecord bool) string

	// Begin returns the statement that starts one of AT's internal write transactions.
	Begin() string
	// BeginSnapshot returns the statements that start a transaction whose queries all see the rows as of this moment.
	BeginSnapshot() []string
	// ForUpdate returns the clause that makes a SELECT lock its rows, and read their latest values instead of a
	// snapshot. If of names a table, only that table's rows need to be locked.
	ForUpdate(lock Lock, of string) string
	// NoLimit returns the clause that makes a SELECT return all rows, even if the session has a default limit.
	NoLimit() string
	// UnionAll combines queries, each of which may have a limit and a locking clause.
	UnionAll(queries []string) string
	// AnyOf combines queries that each select a number, and makes them see the latest committed rows. If the combined
	// query has run on a replica, its result contains -1.
	AnyOf(queries []string) string
	// WhereRefers returns a condition that matches the rows whose foreign key has one of the values, and its arguments.
	// first is the number of the first placeholder.
	WhereRefers(parent *schema.Table, key schema.Reference, values [][]any, first int) (string, []any)
}

// OtherDatabase precedes the name of the current database in the search path of a MySQL session that has left its own.
const OtherDatabase = "database "

// Lock is the strength of a row lock.
type Lock uint8

const (
	// LockRow is the strongest lock. It also blocks new foreign key references to the row.
	LockRow Lock = iota
	// LockValues is the lock that an UPDATE of non-key columns takes.
	LockValues
)

// Catalog reads the definitions of a database's tables and functions.
type Catalog interface {
	// Tables returns the cache of table definitions.
	Tables() *meta.Cache
	// IsTemporary reports whether a name refers to a temporary table of the session.
	IsTemporary(ctx context.Context, s Session, schemaName, table string) (bool, error)
	// Function inspects the stored functions that call may refer to.
	Function(ctx context.Context, q meta.Queryer, scratch Scratch, call sqlparse.Call) (Function, error)
}

// Scratch runs work in a transaction on another connection.
type Scratch func(ctx context.Context, work func(Session) error) error

// Function describes the behavior of the functions, or of the view, with a given name.
type Function struct {
	meta.Function
	// The executor fills in Reads and Effects, if the data source protects its queries.
	Reads meta.Reads
	meta.Effects
}

// Settings reads the state of an application's session. If a database does not have a given setting, the method returns
// without a query.
type Settings interface {
	// QuoteMode returns how the session parses quotes and backslashes.
	QuoteMode(ctx context.Context, s Session) (sqlparse.Mode, error)
	// SearchPath returns a text that identifies how the session resolves table names, and with which privileges.
	// Sessions that may differ in either get different texts. The text is "" for a session that is like AT's internal
	// sessions.
	//
	// The error is sqlparse.ErrUnsupported if the session has switched to a database outside of the resource.
	SearchPath(ctx context.Context, s Session) (string, error)
	// PhantomLevel returns the name of the isolation level if it allows phantoms: rows that another transaction inserts
	// after a locking read, and that AT could then miss. Otherwise it returns "".
	PhantomLevel(ctx context.Context, s Session, requested sql.IsolationLevel) (string, error)
	// ForeignKeysAct reports whether foreign key actions, such as ON DELETE CASCADE, are enabled in this session.
	ForeignKeysAct(ctx context.Context, s Session) (bool, error)
	// ScriptArgs checks that the driver accepts a multi-statement text. shared is true if each statement in the text
	// takes its arguments from the start of the argument list, rather than continuing after the previous statement's
	// arguments.
	ScriptArgs(ctx context.Context, s Session, withArgs bool) (shared bool, err error)
}

// ProxyDetector is implemented by a Dialect whose server may really be a sharding proxy.
type ProxyDetector interface {
	// ShardingProxy returns the name of the sharding proxy that conn is connected to, or "" if there is none. An error
	// means that this could not be determined.
	ShardingProxy(ctx context.Context, conn *sql.Conn) (string, error)
}

// LockChecker is implemented by a Dialect if some of its servers lack the shared row locks that AT uses.
type LockChecker interface {
	// CheckSharedLocks returns an error if the server lacks shared row locks, or if that cannot be determined. The
	// error includes the remedy.
	CheckSharedLocks(ctx context.Context, s Session) error
}
