// Package schema describes SQL dialects, tables and columns for AT (automatic transaction), the mode that restores
// changed rows on a rollback. [Table] and [Column] are plain values, which AT reads from the database's catalogue.
//
// Applications need only [Dialect], which says which kind of database a function works on. Package datasource has the
// type and its values under the same names.
//
//	ddl, err := datasource.UndoTableDDL(schema.PostgreSQL)
package schema

import (
	"strconv"
	"strings"
)

// Dialect is the SQL a database speaks.
type Dialect uint8

// The dialects. MariaDB is MySQL here.
const (
	MySQL Dialect = iota + 1
	SQLite
	PostgreSQL
)

// String is the dialect's name for messages.
func (d Dialect) String() string {
	switch d {
	case MySQL:
		return "MySQL"
	case SQLite:
		return "SQLite"
	case PostgreSQL:
		return "PostgreSQL"
	default:
		return "an unknown dialect"
	}
}

// Quote writes an identifier so that the dialect takes it literally, whatever
// letters and quotes are in it. SQLite takes backquotes too; between double
// quotes it would take a name that it does not know for a text.
func (d Dialect) Quote(identifier string) string {
	quote, escaped := d.escape(identifier)
	return quote + escaped + quote
}

// escape returns the dialect's quote, and an identifier as it stands between two of them.
func (d Dialect) escape(identifier string) (quote, escaped string) {
	if d == PostgreSQL {
		return `"`, strings.ReplaceAll(identifier, `"`, `""`)
	}
	return "`", strings.ReplaceAll(identifier, "`", "``")
}

// QuoteTable writes a table's name behind its schema, where there is one.
func (d Dialect) QuoteTable(schemaName, table string) string {
	if schemaName == "" {
		return d.Quote(table)
	}
	quote, schemaName := d.escape(schemaName)
	_, table = d.escape(table)
	return quote + schemaName + quote + "." + quote + table + quote
}

// Placeholder writes the place of the n-th argument, from 1, where arguments
// come in their order.
func (d Dialect) Placeholder(n int) string {
	if d == PostgreSQL {
		return "$" + strconv.Itoa(n)
	}
	return "?"
}

// Table is one table of one database. A Table that is shared is not changed.
type Table struct {
	// Name is the table's own spelling in the catalogue.
	Name string
	// Schema is where PostgreSQL has the table; "" in the other dialects, whose
	// tables are all in the connection's database.
	Schema string
	// OID is PostgreSQL's number for the table: what a name means there depends
	// on a session's search_path, the number does not. 0 in the other dialects.
	OID uint32
	// Partitioned: the rows are in other tables of PostgreSQL, which are its partitions.
	Partitioned bool
	// Root is the FullName of the partitioned table to which this one belongs, "" if to none.
	Root    string
	Columns []Column
	// PrimaryKey lists column names in the order of the key.
	PrimaryKey []string
	// KeyIndex names the unique index whose columns serve as PrimaryKey, if the table declares no primary key.
	KeyIndex string
	// Defaults has the SQL of default values that Column.Default does not hold, or "" where the catalogue does not show
	// one exactly. It covers the columns by which a new row is found: those of the key, or all if there is none.
	// It is nil for a database whose statements always return their rows.
	Defaults map[string]string
	// Unique lists the unique indexes, that of the primary key included.
	Unique []UniqueKey
	// References lists the foreign keys that refer to the table.
	References []Reference
	// Policies: PostgreSQL's row-level security decides which rows the connection sees.
	// Settings are those of the session that its policies and triggers read.
	Policies bool
	Settings []string
	// OneWayUpdates: the policies may allow an UPDATE and forbid its inverse. OneWayRows: the same for INSERT and DELETE.
	OneWayUpdates, OneWayRows bool
	// Unproven lists the constraints that older rows may violate (NOT VALID).
	Unproven []Constraint
	// Triggers lists the triggers that may do more than write the time.
	Triggers []Trigger
	// Counters lists the columns that are declared as counters. Unshared says why their debits need exclusive locks all
	// the same; it is empty if they do not.
	Counters []string
	Unshared string
	// Rising lists those of the Counters that are declared "up": in lower case, sorted, and each once.
	Rising []string
	// Hazards are why some changes of the table cannot be undone.
	Hazards []Hazard
}

// FullName is the table's name in lock keys and images, the same as Java's: the
// schema stands before it unless that is PostgreSQL's "public".
func (t *Table) FullName() string { return FullName(t.Schema, t.Name) }

// FullName is Table.FullName for a schema and a name.
func FullName(schemaName, table string) string {
	if schemaName == "" || schemaName == "public" {
		return table
	}
	return schemaName + "." + table
}

// Quoted is the table's name for SQL, with its schema where there is one.
func (t *Table) Quoted(d Dialect) string { return d.QuoteTable(t.Schema, t.Name) }

// UniqueKey is an index in which no two rows have the same values, unless one is NULL.
type UniqueKey struct {
	Name    string
	Columns []UniqueColumn
	// Where is the condition for a row to be in the index, "" if all are.
	Where string
	// NullsEqual: rows with NULL conflict, too (NULLS NOT DISTINCT).
	NullsEqual bool
}

// UniqueColumn is a part of a unique index.
type UniqueColumn struct {
	// Name is the column's, "" when the index has an expression there.
	Name string
	// Prefix is how many of its letters or bytes MySQL's index has, 0 if all.
	Prefix int
	// Folds is the column of which the index has the lower or upper case, as in lower(email).
	Folds string
	// Collation compares the values, where SQLite's index has its own.
	Collation string
	// Defaults: a row for which no value is given has one other than NULL.
	Defaults bool
}

// Reference is a foreign key, seen from the table that it refers to.
type Reference struct {
	// Schema and Table name the table that refers, as datasource/meta takes them.
	Schema, Table string
	// Columns refer to the columns To, each to the one in its place.
	Columns, To []string
	// OnDelete and OnUpdate are what happens to the rows that refer.
	OnDelete, OnUpdate Action
	// Deferrable means that the key may be checked only at COMMIT. SQLite does not tell the keys of one table apart in this.
	Deferrable bool
	// Policies: row-level security may hide rows that refer.
	Policies bool
	// Unreadable: the user lacks the privilege to read the table, on PostgreSQL.
	Unreadable bool
}

// CascadesToOrphans reports whether an update can cascade to rows that have outlived the deleted row to which they referred.
func (r Reference) CascadesToOrphans() bool {
	return r.Deferrable && r.OnDelete == NoAction && r.OnUpdate == Cascade
}

// Action is what a foreign key does to the rows that refer to a changed row.
type Action uint8

// The actions; NoAction stands for RESTRICT, too.
const (
	NoAction Action = iota
	Cascade
	SetNull
	SetDefault
)

// Constraint is a condition that PostgreSQL has for rows which are written.
type Constraint struct {
	Name string
	// Columns are those that it is about.
	Columns []string
	// Violated is the condition for a row of the table, called "qiao:row", to violate it.
	Violated string
}

// Hazard makes the database change other rows than a statement names, or keep
// a change that was rolled back.
type Hazard struct {
	// Insert, Update, Delete tell which statements it concerns.
	Insert, Update, Delete bool
	// Column narrows Update to statements that assign this column; "" does not.
	Column string
	// Trigger names the trigger that causes it, if the user can vouch for that.
	Trigger string
	// Rule is set if the cause is a rule that rewrites statements.
	Rule bool
	// Reason names it, Remedy says what to do instead.
	Reason, Remedy string
}

// Column finds a column by name. The letters' case does not count: MySQL and
// SQLite compare column names so, and tables of PostgreSQL whose columns differ
// in nothing else are refused.
func (t *Table) Column(name string) (Column, bool) {
	for i := range t.Columns {
		if strings.EqualFold(t.Columns[i].Name, name) {
			return t.Columns[i], true
		}
	}
	return Column{}, false
}

// IsKey reports whether a column belongs to the primary key.
func (t *Table) IsKey(column string) bool {
	for _, name := range t.PrimaryKey {
		if strings.EqualFold(name, column) {
			return true
		}
	}
	return false
}

// IsUnique reports whether a unique index has the column, or its lower or upper case.
func (t *Table) IsUnique(column string) bool {
	for _, key := range t.Unique {
		for _, u := range key.Columns {
			if strings.EqualFold(u.Name+u.Folds, column) {
				return true
			}
		}
	}
	return false
}

// InsertColumns lists the columns that the values of an INSERT without a
// column list go to, in their order.
func (t *Table) InsertColumns() []string {
	names := make([]string, 0, len(t.Columns))
	for _, c := range t.Columns {
		if !c.Hidden {
			names = append(names, c.Name)
		}
	}
	return names
}

// Composed is the DatabaseType of PostgreSQL's columns with an array, a composite type or the
// like, whose Cast names the type.
const Composed = "composed"

// Column is one column.
type Column struct {
	Name string
	// JDBCType is the java.sql.Types number that Java's driver reports.
	JDBCType int
	// DatabaseType is the declared type, in lower case ("bigint unsigned"). On
	// PostgreSQL it is the type's own name ("int8"), of a domain the name of the
	// type beneath it.
	DatabaseType string
	// Cast is how PostgreSQL's type is written behind CAST(… AS; "" in the other
	// dialects.
	Cast     string
	Nullable bool
	// OperatorSchema is the schema of the type's equality operator, if PostgreSQL's search_path does not find that.
	OperatorSchema string
	// AutoIncrement: the database generates the value when none is given.
	AutoIncrement bool
	// Default is the constant that a row gets if none is given, nil if that is no constant: a string, or int64 or bool, as a
	// program might give it.
	Default any
	// Generated: the value is computed from other columns and cannot be written.
	Generated bool
	// Identity: PostgreSQL always generates the value; a statement can write
	// another only as OVERRIDING SYSTEM VALUE of an INSERT.
	Identity bool
	// Opaque: images do not hold the value, because no text of it is exact, or because the
	// connection's user may not read it.
	Opaque bool
	// Hidden: an INSERT without a column list gives the column no value. So are
	// MySQL's invisible columns and SQLite's generated ones.
	Hidden bool
	// OnUpdate: the database changes the value whenever the row is updated.
	OnUpdate bool
	// Stamped: a trigger sets the value to the time whenever the row is updated, whatever the
	// statement assigns.
	Stamped bool
	// CaseInsensitive: the column's collation takes letters of either case as
	// equal, so equal keys may be spelled differently.
	CaseInsensitive bool
}

// Equals is the operator that compares values of the column, between blanks.
func (c Column) Equals() string {
	if c.OperatorSchema == "" {
		return " = "
	}
	return " OPERATOR(" + PostgreSQL.Quote(c.OperatorSchema) + ".=) "
}
