package testenv

import (
	"path/filepath"
	"testing"
)

// SQLite returns the DSN (modernc.org/sqlite form) of a new empty database in a file, which several connections may
// use at once. Nobody waits for the disk: that could take longer than a test allows, and the file goes with the test.
func SQLite(t testing.TB) (dsn string) {
	return "file:" + filepath.Join(t.TempDir(), "test.db") + "?_pragma=journal_mode(WAL)&_pragma=busy_timeout(60000)&_pragma=synchronous(OFF)"
}
