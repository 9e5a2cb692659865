// Package sqlerr classifies the errors of MySQL, MariaDB, PostgreSQL and SQLite, with predicates such as [Duplicate],
// [Deadlock] and [Transient]. It imports no driver, so using it registers no driver, and it also works with forks of
// the drivers.
//
// Errors are classified by their codes. The message text is unreliable, because databases translate it into the
// language of the installation, and because it may quote the application's values. The text is used only if no code is
// available for the class of error. Every function accepts nil and wrapped errors.
package sqlerr

import (
	"errors"
	"reflect"
	"slices"
	"strings"
)

// Duplicate reports whether err is the violation of a unique key.
func Duplicate(err error) bool {
	return errorClass{
		mysql: []uint16{1062}, states: []string{"23505"},
		sqlite: []int{1555, 2067}, // SQLITE_CONSTRAINT_PRIMARYKEY, _UNIQUE
		texts:  []string{"UNIQUE constraint failed", "Duplicate entry"},
	}.matches(err)
}

// ErrNoTable is the error that a data source returns if it finds that a table is missing before it sends the statement
// to the database.
var ErrNoTable = errors.New("no such table")

// NoTable reports whether err says that a table does not exist.
func NoTable(err error) bool {
	return errorClass{
		mysql: []uint16{1146}, states: []string{"42P01", "42S02"},
		texts: []string{"no such table", "42P01", "42S02"},
	}.matches(err)
}

// NoFunction reports whether err is an undefined-function error. On MySQL, that includes a missing EXECUTE privilege.
func NoFunction(err error) bool {
	return errorClass{mysql: []uint16{1305, 1370, 1630}, states: []string{"42883", "3F000"}}.matches(err)
}

// Denied reports whether err says that a privilege on a table is missing.
func Denied(err error) bool {
	return errorClass{mysql: []uint16{1142}, states: []string{"42501"}}.matches(err)
}

// LockTimeout reports whether a statement has waited too long for a lock.
func LockTimeout(err error) bool {
	return errorClass{mysql: []uint16{1205}, states: []string{"55P03"}}.matches(err)
}

// Deadlock reports whether the database has rolled a transaction back to end a deadlock or a serialization conflict.
func Deadlock(err error) bool {
	return errorClass{mysql: []uint16{1020, 1213}, states: []string{"40001", "40P01"}}.matches(err)
}

// FailedCertification reports whether MySQL Group Replication has refused a commit because it conflicts with a
// transaction on another member.
//
// The error does not prove that the transaction was rolled back. A member that is leaving the group may return it for a
// commit that the remaining members apply.
func FailedCertification(err error) bool {
	return errorClass{mysql: []uint16{3101}}.matches(err)
}

// AbortedByApplier reports whether a member of a MySQL replication group has rolled a transaction back because the
// transaction had locked a row that another member has changed.
//
// MySQL reports this with one of three errors. Error 1180 says "during COMMIT", even if it is returned for another
// statement. Errors 1030 and 1181 occur when InnoDB has lost a savepoint that the server layer still knows. All three
// numbers stand for any failure of the storage engine, so the text must be checked too. That is safe, because the
// engine's reason is never translated.
func AbortedByApplier(err error) bool {
	switch MySQLNumber(err) {
	case 1180:
		return strings.Contains(err.Error(), "Lock deadlock; Retry transaction")
	case 1030, 1181:
		return strings.Contains(err.Error(), "No savepoint with that name")
	}
	return false
}

// ReadOnly reports whether err comes from a server or a transaction that accepts no writes.
func ReadOnly(err error) bool {
	return errorClass{mysql: []uint16{1290, 1792, 1836}, states: []string{"25006"}}.matches(err)
}

// TooManyConnections reports whether a connection was refused because the server or the user has reached its connection
// limit.
func TooManyConnections(err error) bool {
	return errorClass{mysql: []uint16{1040, 1203, 1226}, states: []string{"53300"}}.matches(err)
}

// Disconnected reports whether err says that the server has closed the connection.
func Disconnected(err error) bool {
	return errorClass{
		mysql:  []uint16{1053, 1927, 4031},
		states: []string{"08", "57P"},
		texts:  []string{"bad connection", "invalid connection", "conn closed", "unexpected EOF"},
	}.matches(err)
}

// BadValue reports whether the database has rejected a value, for example because it is too long, is outside the
// character set, or violates a CHECK or NOT NULL constraint. A retry does not help.
func BadValue(err error) bool {
	return errorClass{
		mysql:  []uint16{1048, 1118, 1153, 1264, 1265, 1292, 1300, 1366, 1406, 3140, 3819, 3854, 4025},
		states: []string{"22", "23502", "23514", "54000"},
		sqlite: []int{18, 20, 275, 1299},                  // SQLITE_TOOBIG, _MISMATCH, _CONSTRAINT_CHECK, _CONSTRAINT_NOTNULL
		texts:  []string{"packet for query is too large"}, // the MySQL driver's error for an oversized statement
	}.matches(err)
}

// errorClass lists the codes by which each database reports one kind of error.
type errorClass struct {
	// mysql holds the error numbers of MySQL and MariaDB.
	mysql  []uint16
	states []string // prefixes of SQLSTATEs, for PostgreSQL
	// sqlite holds SQLite's extended result codes.
	sqlite []int
	// texts holds substrings of the message, for errors without a usable code.
	texts []string
}

// matches reports whether err belongs to the class.
func (c errorClass) matches(err error) bool {
	if err == nil {
		return false
	}
	if n := MySQLNumber(err); n != 0 {
		return slices.Contains(c.mysql, n)
	}
	if state := SQLState(err); state != "" {
		return slices.ContainsFunc(c.states, func(prefix string) bool { return strings.HasPrefix(state, prefix) })
	}
	if code := SQLiteCode(err); code != 0 && c.sqlite != nil {
		return slices.Contains(c.sqlite, code)
	}
	return slices.ContainsFunc(c.texts, func(text string) bool { return strings.Contains(err.Error(), text) })
}

// MySQLNumber returns the Number of the first error in err's tree whose type is named MySQLError, or 0.
func MySQLNumber(err error) uint16 {
	v := reflect.Indirect(reflect.ValueOf(err))
	if v.Kind() == reflect.Struct && v.Type().Name() == "MySQLError" {
		if n := v.FieldByName("Number"); n.CanUint() {
			return uint16(n.Uint())
		}
	}
	switch err := err.(type) {
	case interface{ Unwrap() error }:
		return MySQLNumber(err.Unwrap())
	case interface{ Unwrap() []error }:
		for _, inner := range err.Unwrap() {
			if n := MySQLNumber(inner); n != 0 {
				return n
			}
		}
	}
	return 0
}

// SQLState returns the SQLSTATE of an error that has a SQLState method, as the errors of pgx and lib/pq do. For other
// errors it returns "".
func SQLState(err error) string {
	var coded interface{ SQLState() string }
	if errors.As(err, &coded) {
		return coded.SQLState()
	}
	return ""
}

// SQLiteCode returns the extended result code of an error of modernc.org/sqlite, or 0.
func SQLiteCode(err error) int {
	var coded interface{ Code() int }
	if errors.As(err, &coded) {
		return coded.Code()
	}
	return 0
}
