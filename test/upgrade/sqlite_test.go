package upgrade

import (
	"database/sql"
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"
)

// eachSample runs test on a copy of each release's SQLite database with the given name. With -write, it first calls
// fill to create this version's sample. fill must call snapshot when the database is in the state to keep.
func eachSample(t *testing.T, name string, fill func(t *testing.T, dir string, snapshot func()), test func(t *testing.T, dir string)) {
	if *write != "" {
		t.Run("write", func(t *testing.T) {
			dir := t.TempDir()
			fill(t, dir, func() { saveSample(t, dir, name) })
		})
	}
	readSamples(t, name, test)
}

// saveSample stores a copy of the named SQLite database as this version's sample.
func saveSample(t *testing.T, dir, name string) {
	copied := filepath.Join(t.TempDir(), name)
	_, err := openSQLite(t, dir, name).ExecContext(t.Context(), "VACUUM INTO ?", copied)
	require.NoError(t, err)
	content, err := os.ReadFile(copied)
	require.NoError(t, err)
	writeCompressed(t, filepath.Join("testdata", *write, name+".zst"), content)
}

// readSamples runs test on a copy of each release's SQLite database with the given name.
func readSamples(t *testing.T, name string, test func(t *testing.T, dir string)) {
	samples, err := filepath.Glob(filepath.Join("testdata", "*", name+".zst"))
	require.NoError(t, err)
	require.NotEmpty(t, samples)
	for _, sample := range samples {
		t.Run(filepath.Base(filepath.Dir(sample)), func(t *testing.T) {
			dir := t.TempDir()
			require.NoError(t, os.WriteFile(filepath.Join(dir, name), unpack(t, sample), 0o600))
			test(t, dir)
		})
	}
}

func openSQLite(t *testing.T, dir, name string) *sql.DB {
	t.Helper()
	db, err := sql.Open("sqlite", "file:"+filepath.Join(dir, name)+"?_pragma=busy_timeout(60000)&_pragma=journal_mode(WAL)")
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, db.Close()) })
	return db
}
