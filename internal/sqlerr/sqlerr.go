// Package sqlerr classifies the errors of MySQL, MariaDB, PostgreSQL and SQLite. It imports no driver, so it registers
// none, and understands their forks.
//
// Databases answer in the language of their installation, and quote values. So an error's code decides, and its text
// counts only if there is no code for the class. Every function accepts nil and wrapped errors.
package sqlerr

import (
	"errors"
	"reflect"
	"slices"
	"strings"
)

// Duplicate reports whether err is the violation of a unique key.
func Duplicate(err error) bool {
	return class{
		mysql: []uint16{1062}, states: []string{"23505"},
		sqlite: []int{1555, 2067}, // SQLITE_CONSTRAINT_PRIMARYKEY, _UNIQUE
		texts:  []string{"UNIQUE constraint failed", "Duplicate entry"},
	}.has(err)
}

// ErrNoTable is what a data source reports for a missing table before the database sees the statement.
var ErrNoTable = errors.New("no such table")

// NoTable reports whether err says that a table does not exist.
func NoTable(err error) bool {
	return class{
		mysql: []uint16{1146}, states: []string{"42P01", "42S02"},
		texts: []string{"no such table", "42P01", "42S02"},
	}.has(err)
}

// Denied reports whether err says that a privilege on a table is missing.
func Denied(err error) bool {
	return class{mysql: []uint16{1142}, states: []string{"42501"}}.has(err)
}

// LockTimeout reports whether a statement has waited too long for a lock.
func LockTimeout(err error) bool {
	return class{mysql: []uint16{1205}, states: []string{"55P03"}}.has(err)
}

// Deadlock reports whether the database has rolled a transaction back to end a deadlock or a serialization conflict.
func Deadlock(err error) bool {
	return class{mysql: []uint16{1020, 1213}, states: []string{"40001", "40P01"}}.has(err)
}

// FailedCertification reports whether err is how a MySQL replication group refuses a commit that conflicts with another
// member's. It is no proof: a member that is leaving the group may answer so for a commit that the others carry out.
func FailedCertification(err error) bool {
	return class{mysql: []uint16{3101}}.has(err)
}

// AbortedByApplier reports whether a member of a MySQL replication group has rolled a transaction back, because it held
// a row that another member has changed. Error 1180 says "during COMMIT" even if another statement gets it. With the other
// two, InnoDB misses a savepoint that the server still has. The numbers stand for any failure of the storage engine, whose
// reason is never translated.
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
	return class{mysql: []uint16{1290, 1792, 1836}, states: []string{"25006"}}.has(err)
}

// TooManyConnections reports whether err refuses a connection because the server or the user has too many.
func TooManyConnections(err error) bool {
	return class{mysql: []uint16{1040, 1203, 1226}, states: []string{"53300"}}.has(err)
}

// Disconnected reports whether err says that the server has closed the connection.
func Disconnected(err error) bool {
	return class{
		mysql:  []uint16{1053, 1927, 4031},
		states: []string{"08", "57P"},
		texts:  []string{"bad connection", "invalid connection", "conn closed", "unexpected EOF"},
	}.has(err)
}

// BadValue reports whether err refuses a value that is too long, outside the character set, or against a CHECK or
// NOT NULL constraint. A retry does not help.
func BadValue(err error) bool {
	return class{
		mysql:  []uint16{1048, 1118, 1153, 1264, 1265, 1292, 1300, 1366, 1406, 3140, 3819, 3854, 4025},
		states: []string{"22", "23502", "23514", "54000"},
		sqlite: []int{18, 20, 275, 1299},                  // SQLITE_TOOBIG, _MISMATCH, _CONSTRAINT_CHECK, _CONSTRAINT_NOTNULL
		texts:  []string{"packet for query is too large"}, // the MySQL driver's own refusal
	}.has(err)
}

// class lists the codes of one kind of error.
type class struct {
	mysql  []uint16
	states []string // prefixes of SQLSTATEs
	sqlite []int
	texts  []string
}

func (c class) has(err error) bool {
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
	if v := reflect.Indirect(reflect.ValueOf(err)); v.Kind() == reflect.Struct && v.Type().Name() == "MySQLError" {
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

// SQLState returns the SQLSTATE of an error that has a method for it, as those of pgx and lib/pq do, or "".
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
