package main

import (
	"testing"

	"github.com/qiao-tx/qiao/internal/testing/testenv"
)

// onDatabase returns the flags for a server that uses a new, empty MariaDB database.
func onDatabase(t *testing.T) []string {
	t.Helper()
	return databaseFlags(t, testenv.MariaDB(t))
}

// databaseFlags returns the flags for a server that uses the database with the given DSN.
func databaseFlags(t *testing.T, source string) []string {
	t.Helper()
	return testenv.StoreFlags(t, source)
}

// Two servers share one database. Either server can handle any transaction, and if one is killed, the other finishes
// its transactions.
func TestServersShareADatabase(t *testing.T) {
	t.Parallel()
	testServersShareAStore(t, onDatabase(t))
}
