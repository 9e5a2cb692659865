package testenv

import (
	"path/filepath"
	"testing"
)

// SQLite returns the DSN of a new empty database file, in the format of modernc.org/sqlite. Several connections may use
// it at once. Syncing to disk is turned off, because it could take longer than a test's timeouts, and the file is
// deleted after the test anyway.
func SQLite(t testing.TB) (dsn string) {
	return "file:" + filepath.Join(t.TempDir(), "test.db") + "?_pragma=journal_mode(WAL)&_pragma=busy_timeout(60000)&_pragma=synchronous(OFF)"
}
