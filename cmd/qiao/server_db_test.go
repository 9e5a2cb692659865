package main

import (
	"testing"

	"github.com/qiao-tx/qiao/internal/testing/testenv"
)

// onDatabase are the flags of a server on an empty database of MariaDB.
func onDatabase(t *testing.T) []string {
	t.Helper()
	return databaseFlags(t, testenv.MariaDB(t))
}

// databaseFlags are the flags of a server on a database of MariaDB.
func databaseFlags(t *testing.T, source string) []string {
	t.Helper()
	return testenv.StoreFlags(t, source)
}

// Two servers on one database: either takes any transaction on, and what one leaves
// when it is killed the other brings to its end.
func TestServersShareADatabase(t *testing.T) {
	t.Parallel()
	testServersShareAStore(t, onDatabase(t))
}
