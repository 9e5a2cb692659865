// Package sqlparse reduces SQL to the small Statement that AT works on.
//
// [Parse] reads one statement, and returns what AT must do for it or why AT cannot protect it. It works on the text
// alone, without a connection or a schema.
package sqlparse

import (
	"errors"
	"fmt"
)

// Kind is what AT has to do for a statement.
type Kind uint8

// The kinds of statement.
const (
	// Read changes nothing and locks nothing: it goes to the driver as it is.
	Read Kind = iota + 1
	// Insert, Update, Delete change rows of one table.
	Insert
	Update
	Delete
	// SelectForUpdate reads rows of one table and checks their global locks.
	SelectForUpdate
	// Local has no rows to protect (SET, SAVEPOINT, SHOW …): it goes to the
	// driver as it is.
	Local
)

// Expr is a piece of SQL with its placeholders.
type Expr struct {
	// SQL is text with "?" for each placeholder; "" when the piece is absent. On
	// PostgreSQL it is $1, $2 …, counted through Where, OrderBy and Limit in this
	// order; one that comes again keeps its number.
	SQL string
	// Params are the zero-based positions, among the whole statement's
	// placeholders, of SQL's "?" in order; on PostgreSQL, of the numbers that
	// come in SQL first.
	Params []int
}

// ValueKind tells what an inserted value is.
type ValueKind uint8

// The kinds of value.
const (
	ValueParam    ValueKind = iota + 1 // a placeholder; Param is its position
	ValueLiteral                       // a constant; Literal is it
	ValueNull                          // NULL
	ValueDefault                       // DEFAULT, or the column is left out
	ValueExpr                          // anything else: its value is not known before execution
	ValueSame                          // the value that the assigned column has already
	ValueInserted                      // the value that the INSERT has for the assigned column
)

// Conflict is what an INSERT does to the rows that have a value of its own in a unique
// index.
type Conflict uint8

// What an INSERT may do; without any of these it fails.
const (
	Skip    Conflict = iota + 1 // it leaves them and its own row out
	Change                      // it updates them
	Replace                     // it deletes them
)

// SavepointVerb is what a statement does to a savepoint.
type SavepointVerb uint8

// The verbs.
const (
	SetSavepoint SavepointVerb = iota + 1
	RollbackToSavepoint
	ReleaseSavepoint
)

// Savepoint is a verb with the savepoint it is about. Names compare in any
// letter case; PostgreSQL's, which are folded here, as they are.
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
	// Expr is the text of a ValueExpr in VALUES, for a query of its own, and From and To where it
	// is in the Statement's Text. It may be empty.
	Expr     Expr
	From, To int
}

// Statement is one parsed statement. Names are as written, without quotes; on
// PostgreSQL, those that stood without quotes are in lower case.
type Statement struct {
	Kind Kind
	// Schema is the qualifier of the table, "" when not qualified.
	Schema, Table string
	// Alias is the name by which Where refers to the table, "" when none.
	Alias string
	// Params counts the statement's placeholders. Names are those of SQLite's, by
	// position, "" for a "?" or $1; nil where none has a name.
	Params int
	Names  []string
	// Shuffled: on SQLite, placeholders such as $2 and $1 come in another order than their numbers. Not every driver heeds these.
	Shuffled bool
	// Calls are the functions that it calls, but for the most frequent ones of the databases.
	Calls []Call
	Facts

	// Where, OrderBy and Limit are the clauses of an UPDATE, DELETE or SELECT
	// … FOR UPDATE, without their keywords, for a query of the row images. They
	// are as written, but for subqueries on MySQL, which read rows as they are and
	// not from the transaction's snapshot, as the statement itself would.
	// A rollback undoes rows in the reverse of OrderBy: on the way back each row
	// passes the same unique and foreign keys. A SELECT without Limit has none.
	Where, OrderBy, Limit Expr
	// Before and After are the text around those clauses, where they might mean
	// other rows when they run again: an UPDATE or DELETE then runs with the
	// primary keys of the imaged rows in their place. "" where they may be repeated.
	Before, After Expr
	// Equalities are the conjuncts "column = value" and "column IN (value, …)" of the WHERE of an UPDATE, DELETE or
	// SELECT … FOR UPDATE, in their order. The WHERE may have other conjuncts as well. In a join, each table has those
	// whose column it qualifies, and all that are unqualified.
	Equalities []Equality
	// KeyLists are its conjuncts that compare several columns with constants at once, or one with an array.
	KeyLists []KeyList

	// Joined is what a statement says about several tables, nil if it has one.
	// Schema and Table are then those of the first.
	Joined *Joined

	// Ignores: an UPDATE or DELETE leaves rows as they are that it cannot change, and so does an
	// INSERT that updates, which also leaves out rows that it cannot insert.
	Ignores bool

	// Set lists the columns that an UPDATE assigns, or an INSERT that updates, SetTo
	// their values.
	Set   []string
	SetTo []Value
	// Deltas are the assignments that add or subtract a constant, in an UPDATE of a single table.
	// Conditions describe the WHERE of any such UPDATE.
	Deltas     []Delta
	Conditions []Condition

	// Columns of an INSERT; nil when the statement lists none (then the
	// table's own order counts). Rows has one entry per VALUES row.
	Columns []string
	Rows    [][]Value
	// Listed describes an INSERT for which Rows and Conflict do not: one with a query, and on PostgreSQL and SQLite one
	// that returns all that it does. It may be nil.
	Listed *Listed
	// Text is the statement, if a row has a ValueExpr.
	Text string
	// Selected is the query from which an INSERT of MySQL takes its rows, nil if it lists them.
	Selected *Selected
	// Conflict tells what the INSERT does to rows that it meets.
	Conflict Conflict

	// ForUpdateSuffix is the locking clause as written, such as
	// "FOR UPDATE NOWAIT".
	ForUpdateSuffix string
	// Head and Tail are the statement's text around a place in its list of result
	// columns where others can be put: at the end of RETURNING, and before the FROM
	// of a SELECT … FOR UPDATE. On PostgreSQL Head adds RETURNING to an INSERT,
	// UPDATE or DELETE that has none, and on SQLite to an INSERT … SELECT. Otherwise
	// only an INSERT … RETURNING has them in the other dialects, and a SELECT whose rows
	// may be others when it runs again.
	Head, Tail string
	// Returns reports that the statement has result columns of its own.
	Returns bool
	// Wrapped is set on PostgreSQL for statements that change rows which no query finds
	// beforehand, and for an INSERT that updates, whose values may be unknown. Kind, Schema and
	// Table are then those of one of the changes.
	Wrapped *Wrapped
	// Savepoint of a Local statement; the zero value when it is about none.
	Savepoint Savepoint
	// Rewritten is what the driver must be given in place of the statement, ""
	// when that is the statement itself. SQLite has no FOR UPDATE: there it is
	// the SELECT without it.
	Rewritten string
	// Reads is the result of ReadsOf, for callers that keep it here. Parse leaves it nil.
	Reads *Reads

	// insert is the text of an INSERT up to its last token, and rules are how it was read.
	insert string
	rules  *dialect
}

// ErrUnsupported means that AT cannot protect the statement, so it must not run inside a global transaction. The
// error is an *Unsupported with the reason.
var ErrUnsupported = errors.New("AT cannot protect this statement")

// ErrSyntax means that the statement does not parse in the dialect.
var ErrSyntax = errors.New("the statement does not parse")

// Unsupported says why, and what to do instead.
type Unsupported struct {
	// Reason names the construct; Remedy what the caller can do.
	Reason, Remedy string
}

func (e *Unsupported) Error() string {
	return fmt.Sprintf("%v: %s; %s", ErrUnsupported, e.Reason, e.Remedy)
}

// Is makes errors.Is(err, ErrUnsupported) true.
func (e *Unsupported) Is(target error) bool { return target == ErrUnsupported }
