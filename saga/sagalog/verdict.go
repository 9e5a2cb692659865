package sagalog

import (
	"errors"
	"reflect"
	"slices"
	"strings"
)

// Databases answer in the language of their installation, so an error is known by
// its code: MySQL's number, the SQLSTATE, or SQLite's extended result code.
var (
	duplicateStates = []string{"23505"}
	duplicateCodes  = []int{1555, 2067} // SQLITE_CONSTRAINT_PRIMARYKEY, _UNIQUE

	// A value that is too long, that the character set does not have, or that a
	// constraint refuses. Class 22 is SQL's own for data exceptions.
	valueStates  = []string{"22", "23502", "23514", "54000"}
	valueNumbers = []uint16{1048, 1118, 1153, 1264, 1265, 1292, 1300, 1366, 1406, 3140, 3819, 3854, 4025}
	valueCodes   = []int{18, 20, 275, 1299} // SQLITE_TOOBIG, _MISMATCH, _CONSTRAINT_CHECK, _CONSTRAINT_NOTNULL
)

const (
	mysqlDuplicate = 1062
	mysqlDenied    = 1142
)

// isDenied recognises a missing privilege on a table.
func isDenied(err error) bool {
	return mysqlNumber(err) == mysqlDenied || hasState(err, []string{"42501"})
}

// isDuplicate recognises a violated unique key.
func isDuplicate(err error) bool {
	if n := mysqlNumber(err); n != 0 {
		return n == mysqlDuplicate
	}
	if code := sqliteCode(err); code != 0 {
		return slices.Contains(duplicateCodes, code)
	}
	// Other drivers of SQLite and MySQL offer only the text.
	return hasState(err, duplicateStates) ||
		strings.Contains(err.Error(), "UNIQUE constraint failed") || strings.Contains(err.Error(), "Duplicate entry")
}

// isValue recognises the refusal of a value, which trying again does not change.
func isValue(err error) bool {
	if n := mysqlNumber(err); n != 0 {
		return slices.Contains(valueNumbers, n)
	}
	return slices.Contains(valueCodes, sqliteCode(err)) || hasState(err, valueStates) ||
		strings.Contains(err.Error(), "packet for query is too large") // the MySQL driver's own refusal
}

// mysqlNumber returns the number of the MySQLError in err's tree, or 0. It goes by the type's name, so that the driver
// need not be linked and its forks are understood.
func mysqlNumber(err error) uint16 {
	if v := reflect.Indirect(reflect.ValueOf(err)); v.Kind() == reflect.Struct && v.Type().Name() == "MySQLError" {
		if n := v.FieldByName("Number"); n.CanUint() {
			return uint16(n.Uint())
		}
	}
	switch err := err.(type) {
	case interface{ Unwrap() error }:
		return mysqlNumber(err.Unwrap())
	case interface{ Unwrap() []error }:
		for _, inner := range err.Unwrap() {
			if n := mysqlNumber(inner); n != 0 {
				return n
			}
		}
	}
	return 0
}

// hasState compares SQLSTATEs by their beginning.
func hasState(err error, states []string) bool {
	var coded interface{ SQLState() string }
	if !errors.As(err, &coded) {
		return false
	}
	for _, s := range states {
		if strings.HasPrefix(coded.SQLState(), s) {
			return true
		}
	}
	return false
}

func sqliteCode(err error) int {
	var coded interface{ Code() int }
	if errors.As(err, &coded) {
		return coded.Code()
	}
	return 0
}
