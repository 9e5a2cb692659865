// Package ownsql runs the SQL on Qiao's own tables: the saga log, the outbox and inbox, the fence and the SQL store.
//
// A [Dialect] spells the clauses in which the databases differ. A [Pool] runs single statements on an application's
// connections, and [Statements] caches the prepared statements of a connection that Qiao keeps. Package sqlerr classifies
// the errors, and package script/ddl creates the tables. The undo log shares these two, but runs its statements in AT's
// sessions, which also serve pgx's native pool. test/settings runs all users under unusual server settings.
package ownsql

import (
	"strconv"
	"strings"
)

// Dialect is a kind of database.
type Dialect uint8

const (
	MySQL Dialect = iota // also MariaDB
	PostgreSQL
	SQLite
)

// Driver is the reverse of DialectOf.
func (d Dialect) Driver() string {
	return [...]string{MySQL: "mysql", PostgreSQL: "pgx", SQLite: "sqlite"}[d]
}

// Name returns the name under which SQL scripts for the dialect are filed.
func (d Dialect) Name() string {
	return [...]string{MySQL: "mysql", PostgreSQL: "postgresql", SQLite: "sqlite"}[d]
}

// DialectOf returns the dialect of the driver "mysql", "pgx" or "sqlite".
func DialectOf(driver string) Dialect {
	switch driver {
	case "pgx":
		return PostgreSQL
	case "sqlite":
		return SQLite
	}
	return MySQL
}

// MySQLSession restores the defaults on which Qiao's statements rely. It is only for connections that never return to an
// application's pool. With safe updates, MariaDB refuses a DeleteByKey of several rows.
const MySQLSession = "sql_safe_updates = 0, completion_type = 0, autocommit = 1"

// Rebind replaces the question marks with the database's placeholders. It does not parse the SQL, so it must not be used
// for users' statements.
func (d Dialect) Rebind(statement string) string {
	if d != PostgreSQL {
		return statement
	}
	parts := strings.Split(statement, "?")
	for i := 1; i < len(parts); i++ {
		parts[i] = strconv.Itoa(i) + parts[i]
	}
	return strings.Join(parts, "$")
}

// ForUpdate returns the clause that makes a SELECT lock its rows. SQLite needs none, because it has only one writer.
func (d Dialect) ForUpdate() string {
	return [...]string{MySQL: " FOR UPDATE", PostgreSQL: " FOR UPDATE", SQLite: ""}[d]
}

// ForShare is like ForUpdate, for a shared lock.
func (d Dialect) ForShare() string {
	return [...]string{MySQL: " LOCK IN SHARE MODE", PostgreSQL: " FOR SHARE", SQLite: ""}[d]
}

// Primary is MySQL's name for the index of the primary key.
const Primary = "PRIMARY"

// IndexHint returns the hint for a statement that locks rows by key, or "" if index is empty. Without it, MySQL may scan a
// small table, and wait for every row that another session has locked.
func (d Dialect) IndexHint(index string) string {
	if d != MySQL || index == "" {
		return ""
	}
	return " FORCE INDEX (" + index + ")"
}

// DeleteByKey returns a DELETE with an IndexHint, up to its WHERE.
func (d Dialect) DeleteByKey(table, index string) string {
	if hint := d.IndexHint(index); hint != "" { // Only the multiple-table syntax accepts a hint.
		return "DELETE " + table + " FROM " + table + hint
	}
	return "DELETE FROM " + table
}

// EqualsExactly returns a comparison of a column with one argument that ignores the column's collation. So letter case,
// accents and trailing spaces count. It cannot use an index.
func (d Dialect) EqualsExactly(column string) string {
	switch d {
	case MySQL:
		return "HEX(CONVERT(" + column + " USING utf8mb4)) = HEX(CONVERT(? USING utf8mb4))"
	case PostgreSQL:
		return "CAST(" + column + ` AS text) COLLATE "C" = ?`
	}
	return column + " COLLATE BINARY = ?"
}

// InList returns a list of placeholders such as "(?, ?)", and the values as its arguments.
func InList[T any](values []T) (list string, args []any) {
	for _, v := range values {
		args = append(args, v)
	}
	return "(" + Repeat("?", ", ", len(values)) + ")", args
}

// Repeat joins n copies of a text.
func Repeat(text, separator string, n int) string {
	return strings.TrimSuffix(strings.Repeat(text+separator, n), separator)
}
