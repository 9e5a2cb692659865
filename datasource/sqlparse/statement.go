// Package sqlparse analyses SQL statements for AT, the mode that saves images of changed rows so that a global rollback
// can restore them.
//
// Start with [Parse] and [Statement]. Parse reads one statement, and returns its kind, its table and the clauses from
// which AT builds the queries for the row images. If AT cannot protect the statement, the error says why. The package
// works on the text alone, without a connection or a schema. [ReadsOf] describes the rows that a query reads.
//
// This is not a complete SQL parser. A scanner (scan.go) tokenizes all dialects. For PostgreSQL and SQLite, a walker
// (walk.go) then parses only the parts that AT needs, and leaves the rest for the database to check. For MySQL and
// MariaDB, package tidb does that step.
//
// Two terms recur. An image query is the SELECT with which AT reads the rows that a statement changes. A clause is
// repeatable if it selects the same rows in the image query as in the statement, which a WHERE with RAND() does not.
package sqlparse

import (
	"errors"
	"fmt"
)

// Kind classifies a statement by the way in which AT must handle it.
type Kind uint8

// The kinds of statement.
const (
	// Read is a query that changes nothing and locks no rows for update. It needs no row images.
	Read Kind = iota + 1
	// Insert, Update and Delete change rows.
	Insert
	Update
	Delete
	// SelectForUpdate reads and locks rows. AT checks their global locks.
	SelectForUpdate
	// Local is a statement with no rows to protect, such as SET, SAVEPOINT or SHOW. It goes to the driver unchanged.
	Local
)

// Expr is a fragment of a statement, such as its WHERE condition, with the positions of the arguments that it uses.
type Expr struct {
	// SQL is the fragment's text, with "?" for each placeholder. It is empty if the fragment is absent.
	//
	// On PostgreSQL the placeholders are renumbered as $1, $2 and so on. The numbering continues through Where, OrderBy
	// and Limit, in that order, and a repeated placeholder keeps its number.
	SQL string
	// Params holds, for each "?" in SQL, the zero-based position of its argument in the whole statement. On PostgreSQL
	// it has an entry only for each placeholder number that is first used in this fragment.
	Params []int
}

// ValueKind classifies an inserted or assigned Value.
type ValueKind uint8

// The kinds of value.
const (
	ValueParam    ValueKind = iota + 1 // a placeholder; Param is its position
	ValueLiteral                       // a constant; Literal holds it
	ValueNull                          // NULL
	ValueDefault                       // DEFAULT, or the column is left out
	ValueExpr                          // anything else: its value is not known before execution
	ValueSame                          // the current value of the assigned column, as in n = n
	ValueInserted                      // in an upsert, the column's inserted value, as in n = excluded.n
)

// Conflict is the action that an INSERT takes when a new row collides with existing rows in a unique index.
type Conflict uint8

// The actions on a conflict. The zero value means that the INSERT fails.
const (
	Skip    Conflict = iota + 1 // keep the existing rows, and drop the new row
	Change                      // update the existing rows
	Replace                     // delete the existing rows, and insert the new row
)

// SavepointVerb is the operation that a statement performs on a savepoint.
type SavepointVerb uint8

// The operations on a savepoint.
const (
	SetSavepoint SavepointVerb = iota + 1
	RollbackToSavepoint
	ReleaseSavepoint
)

// Savepoint describes a SAVEPOINT, ROLLBACK TO or RELEASE statement. On MySQL and SQLite, names must be compared
// ignoring case. On PostgreSQL they must be compared exactly, since the parser has already converted unquoted names to
// lower case.
type Savepoint struct {
	Verb SavepointVerb
	Name string
}

// Value is one value of an INSERT, or of an UPDATE's SET.
type Value struct {
	Kind  ValueKind
	Param int
	// Literal is an int64, uint64, float64, string or []byte; MySQL's decimals are strings.
	Literal any
	// Expr is the SQL of a ValueExpr in VALUES or in the SET of an UPDATE, so that AT can evaluate it in a separate query. It
	// may be empty. On PostgreSQL, its placeholders are numbered from $1, or in a join after those of the clauses.
	Expr Expr
	// From and To are the byte offsets of Expr in Statement.Text.
	From, To int
}

// Statement holds the parts of a parsed statement that AT needs. Names are spelled as in the statement, without quotes.
// On PostgreSQL, unquoted names are converted to lower case.
type Statement struct {
	Kind Kind
	// Schema and Table name the statement's table. Schema is empty if the name is not qualified.
	Schema, Table string
	// Alias is the table's alias, by which Where refers to it. It is empty if there is none.
	Alias string
	// Params is the number of arguments that the statement takes.
	Params int
	// Names holds the names of SQLite's named placeholders by position, with "" for a "?" or $1. It is nil if no
	// placeholder has a name.
	Names []string
	// Shuffled is set on SQLite if placeholders such as $2 and $1 do not appear in the order of their numbers. Some
	// drivers ignore the numbers.
	Shuffled bool
	// Calls lists the functions that the statement calls, except for the most common built-in functions.
	Calls []Call
	// Relations lists the names that may refer to tables or views. It is empty for a statement such as SHOW, which
	// reads no rows.
	Relations []Call
	Facts

	// Where, OrderBy and Limit are the clauses of an UPDATE, DELETE or SELECT … FOR UPDATE, without their keywords. AT
	// builds the image query from them.
	//
	// They are as written, except that subqueries on MySQL get a locking clause. That makes them read the current rows,
	// as they would in a write, and not the transaction's snapshot.
	//
	// A rollback restores rows in the reverse order of OrderBy, so that each step satisfies the same unique and foreign
	// keys as it did originally. OrderBy is empty for a SELECT without Limit.
	Where, OrderBy, Limit Expr
	// Before and After are the text of an UPDATE or DELETE before and after Where, OrderBy and Limit. With them, AT can
	// replace those clauses with the primary keys of the rows that the image query has found. They are empty on PostgreSQL,
	// where Restrict does that.
	Before, After Expr
	// Unrepeatable is set for an UPDATE or DELETE whose clauses might select different rows when they run again.
	Unrepeatable bool
	// Equalities lists the conjuncts "column = value" and "column IN (value, …)" in the WHERE of an UPDATE, DELETE or
	// SELECT … FOR UPDATE, in order. The WHERE may have other conjuncts as well. In a join, each table gets the
	// equalities whose column is qualified with that table, and all unqualified equalities.
	Equalities []Equality
	// KeyLists lists the conjuncts of the WHERE that compare several columns with constants at once, or one column with
	// an array.
	KeyLists []KeyList

	// Joined describes a statement that uses several tables or a WITH clause, and is nil otherwise. If it is set,
	// Schema and Table name the first table.
	Joined *Joined

	// Ignores is set for IGNORE. An UPDATE or DELETE then skips the rows that it cannot change. An upsert does the
	// same, and also skips the rows that it cannot insert.
	Ignores bool

	// Set lists the columns that an UPDATE or an upsert assigns.
	Set []string
	// SetTo holds the value for each column of Set.
	SetTo []Value
	// Deltas lists the assignments that add or subtract a constant, in an UPDATE of a single table.
	Deltas []Delta
	// Conditions describes the conjuncts of the WHERE, in any UPDATE of a single table.
	Conditions []Condition

	// Columns is the column list of an INSERT. It is nil if the statement has none, and the table's column order then
	// applies.
	Columns []string
	// Rows has one entry for each row of VALUES.
	Rows [][]Value
	// Listed describes an INSERT for which Rows and Conflict are not filled in. That applies to an INSERT … SELECT, and
	// on PostgreSQL and SQLite to an INSERT whose changes all come from RETURNING. It may be nil.
	Listed *Listed
	// Text is the statement's SQL. It is set only if a value in Rows is a ValueExpr.
	Text string
	// Selected describes the query of an INSERT … SELECT on MySQL, or on SQLite if it updates or replaces rows. It is
	// nil if the INSERT lists its rows.
	Selected *Selected
	// Conflict is the action that an INSERT takes on conflicting rows.
	Conflict Conflict

	// ForUpdateSuffix is the locking clause as written, such as
	// "FOR UPDATE NOWAIT".
	ForUpdateSuffix string
	// Head and Tail split the statement at a point where AT can add result columns, by running Head + columns + Tail.
	// That point is the end of RETURNING, or just before the FROM of a SELECT … FOR UPDATE.
	//
	// On PostgreSQL, Head adds RETURNING to any INSERT, UPDATE or DELETE that has none. On SQLite it does so for an
	// INSERT … SELECT. Apart from that, MySQL and SQLite set these fields only for an INSERT … RETURNING, and for a
	// SELECT whose rows may differ when it runs again.
	Head, Tail string
	// Returns is set if the statement has result columns before AT adds any.
	Returns bool
	// Wrapped is set on PostgreSQL for a statement whose rows no query can find beforehand. It is also set for an
	// upsert, whose values may be unknown. Kind, Schema and Table then describe one of the statement's changes.
	Wrapped *Wrapped
	// Savepoint describes a Local statement that operates on a savepoint. It is the zero value for other statements.
	Savepoint Savepoint
	// Rewritten, if not empty, is the SQL that must be sent to the driver instead of the statement. It is used for
	// SQLite, which has no FOR UPDATE, and holds the SELECT without that clause.
	Rewritten string
	// Reads is a place for callers to cache the result of ReadsOf. Parse leaves it nil.
	Reads *Reads

	// insertText is the text of an INSERT up to its last token, and rules is the dialect in which it was scanned. The
	// methods in rewrite.go use them to scan the statement again.
	insertText string
	rules      *dialect
}

// ErrUnsupported means that AT cannot protect the statement, so it must not run inside a global transaction. The
// error is an *Unsupported with the reason.
var ErrUnsupported = errors.New("AT cannot protect this statement")

// ErrSyntax means that the statement does not parse in the dialect.
var ErrSyntax = errors.New("the statement does not parse")

// Unsupported is the error for a statement that AT cannot protect. It matches ErrUnsupported.
type Unsupported struct {
	// Reason names the unsupported construct, and Remedy suggests an alternative.
	Reason, Remedy string
}

func (e *Unsupported) Error() string {
	return fmt.Sprintf("%v: %s; %s", ErrUnsupported, e.Reason, e.Remedy)
}

// Is makes errors.Is(err, ErrUnsupported) true.
func (e *Unsupported) Is(target error) bool { return target == ErrUnsupported }
