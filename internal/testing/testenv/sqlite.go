package testenv

import (
	"path/filepath"
	"testing"
)

// SQLite returns the DSN of a new empty database file, in the format of modernc.org/sqlite. Several connections may use
// it at once, but open the first one alone: it switches the file to WAL mode, which can fail a concurrent connection with
// SQLITE_BUSY. Syncing to disk is turned off, because it could take longer than a test's timeouts.
func SQLite(t testing.TB) (dsn string) {
	return "file:" + filepath.Join(t.TempDir(), "test.db") + "?_pragma=journal_mode(WAL)&_pragma=busy_timeout(60000)&_pragma=synchronous(OFF)"
}
