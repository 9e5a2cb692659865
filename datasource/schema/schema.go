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
	"unicode"
)

// Dialect identifies the variant of SQL that a database uses.
type Dialect uint8

// The supported dialects. MariaDB uses the dialect MySQL.
const (
	MySQL Dialect = iota + 1
	SQLite
	PostgreSQL
)

// String returns the dialect's name, for use in messages.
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

// Quote returns the identifier in quotes, escaped so that the database takes it literally, whatever characters it
// contains.
//
// For SQLite it uses backquotes, as for MySQL, because SQLite treats an unknown name in double quotes as a string.
func (d Dialect) Quote(identifier string) string {
	quote, escaped := d.escape(identifier)
	return quote + escaped + quote
}

// escape returns the dialect's quote character, and the identifier with that character doubled.
func (d Dialect) escape(identifier string) (quote, escaped string) {
	if d == PostgreSQL {
		return `"`, strings.ReplaceAll(identifier, `"`, `""`)
	}
	return "`", strings.ReplaceAll(identifier, "`", "``")
}

// QuoteTable returns a quoted table name, qualified by schemaName unless that is empty.
func (d Dialect) QuoteTable(schemaName, table string) string {
	if schemaName == "" {
		return d.Quote(table)
	}
	quote, schemaName := d.escape(schemaName)
	_, table = d.escape(table)
	return quote + schemaName + quote + "." + quote + table + quote
}

// Placeholder returns the placeholder for the n-th argument, counting from 1: "$n" for PostgreSQL, and "?" otherwise.
// Since "?" has no number, placeholders must appear in the order of their arguments.
func (d Dialect) Placeholder(n int) string {
	if d == PostgreSQL {
		return "$" + strconv.Itoa(n)
	}
	return "?"
}

// Table describes a table of one database, as read from its catalogue. A Table must not be modified once it is shared.
type Table struct {
	// Name is the table's name, spelled as in the catalogue.
	Name string
	// Schema is the PostgreSQL schema that contains the table. It is empty in the other dialects, where all tables are
	// in the connection's database.
	Schema string
	// OID is PostgreSQL's object identifier of the table. Unlike a name, it does not depend on a session's search_path.
	// It is 0 in the other dialects.
	OID uint32
	// Partitioned is set for a partitioned table of PostgreSQL, whose rows are stored in its partitions.
	Partitioned bool
	// Root is the FullName of the partitioned table to which this table belongs. It is empty if this table is not a
	// partition.
	Root string
	// Bounds is the condition that the rows of a partition pass.
	Bounds  string
	Columns []Column
	// PrimaryKey lists column names in the order of the key.
	PrimaryKey []string
	// KeyIndex names the unique index whose columns serve as PrimaryKey, if the table declares no primary key.
	KeyIndex string
	// Defaults maps column names to the SQL of default values that Column.Default cannot hold, such as expressions. The
	// SQL is empty if the catalogue does not show the default exactly.
	//
	// It covers only the columns by which AT finds a new row: the key columns, or all columns if the table has no key.
	// It is nil for a database whose statements always return the changed rows.
	Defaults map[string]string
	// Dependents maps the name of a non-key column to the generated columns that are computed from it.
	Dependents map[string][]string
	// Expressions maps each generated column to its SQL.
	Expressions map[string]string
	// Unique lists the unique indexes, including the primary key's index.
	Unique []UniqueKey
	// Exclusions lists PostgreSQL's exclusion constraints.
	Exclusions []UniqueKey
	// References lists the foreign keys that refer to the table.
	References []Reference
	// Parents lists the table's own foreign keys. In these, Schema and Table name the referenced table.
	Parents []Reference
	// Policies is set if PostgreSQL's row-level security decides which rows the connection sees. Visible is then the
	// condition under which a query sees a row.
	Policies bool
	Visible  string
	// SystemColumnsDenied is set if the PostgreSQL user may select only some columns, and so neither tableoid nor xmax.
	SystemColumnsDenied bool
	// Settings names the session settings that the table's policies and triggers read.
	Settings []string
	// OneWayUpdates is set if the policies may allow an UPDATE, but forbid the UPDATE that would undo it. OneWayRows is
	// set if they may allow an INSERT or DELETE, but forbid the statement that would undo it.
	OneWayUpdates, OneWayRows bool
	// Unproven lists the constraints that were added with NOT VALID, and that existing rows may therefore violate.
	Unproven []Constraint
	// Triggers lists the table's triggers, except for triggers that only write the current time into the row.
	Triggers []Trigger
	// Counters lists the columns that the user has declared as counters, such as a
	// stock level. Several global transactions can debit a counter (n = n - 1) at
	// the same time, under a shared lock.
	Counters []string
	// Unshared is the reason why debits of the Counters need exclusive locks nevertheless. It is empty if they can use
	// shared locks.
	Unshared string
	// Rising lists the Counters that are declared "up", for which increments share the lock instead of decrements. The
	// names are in lower case, sorted and unique.
	Rising []string
	// Hazards lists the reasons why some changes of the table cannot be undone.
	Hazards []Hazard
	// Leftovers lists the reasons why some changes may have side effects that a rollback would leave behind. Unlike
	// Hazards, they do not affect the table's own rows, and matter only in a global transaction.
	Leftovers []Hazard
	// Readers lists the functions that read tables, and that the table's defaults, constraints and policies call.
	Readers []Reader
}

// Reader is a call of a stored function that may read tables.
type Reader struct {
	Schema, Function string
	// Column names the column whose default has the call. It is empty for a constraint or a policy.
	Column string
}

// FullName returns the name that identifies the table in lock keys and row images. As in Java, it is "schema.table", or
// just "table" if the schema is empty or PostgreSQL's "public".
func (t *Table) FullName() string { return FullName(t.Schema, t.Name) }

// FullName returns the same name as Table.FullName, given a schema and a table name.
func FullName(schemaName, table string) string {
	if schemaName == "" || schemaName == "public" {
		return table
	}
	return schemaName + "." + table
}

// Quoted returns the table's name for use in SQL, quoted and qualified by its schema, if any.
func (t *Table) Quoted(d Dialect) string { return d.QuoteTable(t.Schema, t.Name) }

// UniqueKey describes a unique index. No two rows have the same values in it, unless one of the values is NULL.
type UniqueKey struct {
	Name    string
	Columns []UniqueColumn
	// Where is the condition of a partial index. It is empty if the index covers all rows.
	Where string
	// NullsEqual is set if rows with NULL values conflict too (NULLS NOT DISTINCT).
	NullsEqual bool
}

// UniqueColumn describes one column or expression of a unique index.
type UniqueColumn struct {
	// Name is the column's name. It is empty for an expression.
	Name string
	// Prefix is the number of characters or bytes that a MySQL prefix index covers. It is 0 if the whole value is
	// indexed.
	Prefix int
	// Folds is the column's name if the expression converts a column to lower or upper case. For lower(email), it is
	// "email".
	Folds string
	// Expression is the SQL of an indexed expression, unless that does nothing but convert Folds.
	Expression string
	// Operator compares the values of an exclusion constraint.
	Operator string
	// Collation is the collation that compares the values, if a SQLite index specifies one.
	Collation string
	// Defaults is set if a row gets a value other than NULL when an INSERT omits the column.
	Defaults bool
}

// Reference is a foreign key, seen from the table that it refers to.
type Reference struct {
	// Schema and Table name the referencing table, in the form that package datasource/meta accepts.
	Schema, Table string
	// Columns are the referencing columns, and To the referenced columns. Columns[i] refers to To[i].
	Columns, To []string
	// OnDelete and OnUpdate are the actions that the foreign key applies to the referencing rows.
	OnDelete, OnUpdate Action
	// Deferrable is set if the check of the foreign key can be postponed until COMMIT. For SQLite, it is the same for
	// all foreign keys of one table, because SQLite does not report it for each key.
	Deferrable bool
	// Policies is set if row-level security may hide referencing rows.
	Policies bool
	// Unreadable is set if the PostgreSQL user lacks the privilege to read the referencing table.
	Unreadable bool
}

// CascadesToOrphans reports whether an update can cascade to orphans: referencing rows whose parent row was deleted
// earlier in the transaction. A deferred foreign key tolerates orphans until COMMIT.
func (r Reference) CascadesToOrphans() bool {
	return r.Deferrable && r.OnDelete == NoAction && r.OnUpdate == Cascade
}

// Action is the effect of a foreign key on the referencing rows when the referenced row is updated or deleted.
type Action uint8

// The actions of a foreign key. NoAction also stands for RESTRICT.
const (
	NoAction Action = iota
	Cascade
	SetNull
	SetDefault
)

// Constraint describes a PostgreSQL constraint that is checked when a row is written. See Table.Unproven.
type Constraint struct {
	Name string
	// Columns lists the columns that the constraint involves.
	Columns []string
	// Violated is an SQL condition that is true if a row violates the constraint. It refers to the row by the alias
	// "qiao:row".
	Violated string
}

// Hazard describes a property of a table that prevents a complete rollback. It makes the database change rows that the
// statement does not name, or keep a change that was rolled back.
type Hazard struct {
	// Insert, Update and Delete are set for the kinds of statement that are affected.
	Insert, Update, Delete bool
	// KeyChange is set if an UPDATE is affected when it gives a row another primary key.
	KeyChange bool
	// Column, if not empty, limits Update to statements that assign this column.
	Column string
	// Default limits Insert and Update to statements that use the default value of Column.
	Default bool
	// Trigger names the trigger that causes the hazard, if the user can lift the hazard by declaring that trigger
	// trusted.
	Trigger string
	// Rule is set if the cause is a rule that rewrites statements.
	Rule bool
	// Reason describes the hazard to the user, and Remedy suggests an alternative.
	Reason, Remedy string
}

// Column finds a column by name, ignoring case. MySQL and SQLite compare column names in the same way. PostgreSQL does
// not, but AT refuses tables whose column names differ only in case.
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

// IsUnique reports whether a column is part of a unique index, either directly or converted to lower or upper case.
func (t *Table) IsUnique(column string) bool {
	for _, key := range t.Unique {
		for _, u := range key.Columns {
			if strings.EqualFold(u.Name+u.Folds, column) { // at most one of Name and Folds is set
				return true
			}
		}
	}
	return false
}

// InsertColumns returns, in order, the columns that receive the values of an INSERT without a column list.
func (t *Table) InsertColumns() []string {
	names := make([]string, 0, len(t.Columns))
	for _, c := range t.Columns {
		if !c.Hidden {
			names = append(names, c.Name)
		}
	}
	return names
}

// Composed is the DatabaseType of PostgreSQL columns whose type is an array, a composite type or similar. Column.Cast
// names the actual type.
const Composed = "composed"

// Column describes a column of a Table.
type Column struct {
	Name string
	// JDBCType is the java.sql.Types number that Java's driver reports.
	JDBCType int
	// DatabaseType is the declared type in lower case, such as "bigint unsigned". On PostgreSQL it is the internal name
	// of the type, such as "int8". For a domain, it is the name of the base type.
	DatabaseType string
	// Cast is the PostgreSQL type as it is written in CAST(… AS type). It is empty in the other dialects.
	Cast     string
	Nullable bool
	// Rounded is set for MySQL's DOUBLE(M,D), which rounds its values to D decimals. SQLite accepts that type, and does not.
	Rounded bool
	// Digested is set on a copy of the column, for a query that selects hashes in place of its large values.
	Digested bool
	// OperatorSchema is the schema of the type's equality operator. It is set only if the operator is not on
	// PostgreSQL's search_path.
	OperatorSchema string
	// AutoIncrement is set if the database generates a value when an INSERT gives none.
	AutoIncrement bool
	// Default is the column's default value if that is a constant, and nil otherwise. It is a string, int64 or bool,
	// like an argument that a program might pass.
	Default any
	// Generated is set if the value is computed from other columns, and cannot be written.
	Generated bool
	// Identity is set if PostgreSQL always generates the value (GENERATED ALWAYS AS IDENTITY). Only an INSERT with
	// OVERRIDING SYSTEM VALUE can write a different value.
	Identity bool
	// Opaque is set if row images omit the column, because its type has no exact text form, or because the connection's
	// user may not read it.
	Opaque bool
	// Hidden is set if an INSERT without a column list skips the column. That applies to MySQL's invisible columns and
	// SQLite's generated columns.
	Hidden bool
	// OnUpdate is set if the database changes the value whenever the row is updated.
	OnUpdate bool
	// Stamped is set if a trigger writes the current time into the column whenever the row is updated, even if the
	// statement assigns another value.
	Stamped bool
	// CaseInsensitive is set if the column's collation ignores case, so that equal keys may be spelled differently.
	CaseInsensitive bool
	// NarrowCollation is the collation of a MySQL column whose character set is not utf8mb4.
	NarrowCollation string
}

// NarrowCharset returns the column's character set if that may lack a character of the text, and otherwise "". INSERT IGNORE
// replaces unsupported characters with question marks.
func (c Column) NarrowCharset(text string) string {
	charset, _, _ := strings.Cut(c.NarrowCollation, "_")
	highest := rune(unicode.MaxASCII)
	if strings.HasPrefix(charset, "utf8") {
		highest = 0xFFFF
	}
	if charset == "" || !strings.ContainsFunc(text, func(r rune) bool { return r > highest }) {
		return ""
	}
	return charset
}

// Equals returns the SQL operator that tests values of the column for equality, with a space on each side.
func (c Column) Equals() string {
	if c.OperatorSchema == "" {
		return " = "
	}
	return " OPERATOR(" + PostgreSQL.Quote(c.OperatorSchema) + ".=) "
}
