package replica

import (
	"bytes"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/xid"
	"github.com/qiao-tx/qiao/storage"
)

// smallConfig returns a configuration for tests. Its segments fill up quickly, and it has no disk reserve, so that the
// tests do not depend on the machine's free space.
func smallConfig(dir string) Config {
	return Config{Dir: dir, ReserveBytes: -1, SegmentBytes: 16 << 10}
}

// inMemoryDir returns a temporary directory in memory if the system supports that, and otherwise on disk. It is for
// tests that damage files or inject faults hundreds of times.
func inMemoryDir(t *testing.T) string {
	t.Helper()
	dir, err := os.MkdirTemp("/dev/shm", "qiao-test-")
	if err != nil {
		return t.TempDir()
	}
	t.Cleanup(func() { require.NoError(t, os.RemoveAll(dir)) })
	return dir
}

func open(t testing.TB, config Config) *Store {
	t.Helper()
	s, err := Open(config)
	require.NoError(t, err)
	t.Cleanup(func() { _ = s.Close() }) // a test that needs the error calls Close itself
	return s
}

func begin(id int64) *storage.Batch {
	return &storage.Batch{XID: xid.New("127.0.0.1:8091", id), At: 1_700_000_000_000 + id, Global: &storage.Global{
		ID: id, Status: protocol.StatusBegin, ApplicationID: "bench", Group: "default_tx_group", Name: "bench",
		BeganAt: 1_700_000_000_000, TimeoutMillis: 60_000, DueAt: 1_700_000_060_000,
	}}
}

func register(id int64, revision uint64, branch int64) *storage.Batch {
	return &storage.Batch{XID: xid.New("127.0.0.1:8091", id), Revision: revision, Add: []storage.Branch{{
		ID: branch, Status: protocol.BranchRegistered, ResourceID: "jdbc:mysql://127.0.0.1:3306/bench",
		ClientID: "bench:127.0.0.1:50123", LockKey: fmt.Sprintf("account:%d", branch), Locked: true,
	}}}
}

// takeSnapshot makes the store write a snapshot, and returns when the log has been compacted.
func takeSnapshot(t testing.TB, s *Store) {
	t.Helper()
	saved, err := s.Save()
	require.NoError(t, err)
	require.NoError(t, saved.Close())
}

// populatedDir returns the directory of a closed store with transactions 1 to n. If snapshot is true, the directory
// also has a snapshot.
func populatedDir(t *testing.T, n int64, snapshot bool) string {
	t.Helper()
	config := smallConfig(t.TempDir())
	s, err := Open(config)
	require.NoError(t, err)
	for id := range n {
		require.NoError(t, s.Apply(t.Context(), begin(id+1)))
	}
	if snapshot {
		takeSnapshot(t, s)
	}
	require.NoError(t, s.Close())
	return config.Dir
}

func onlyFile(t *testing.T, pattern ...string) string {
	t.Helper()
	found, err := filepath.Glob(filepath.Join(pattern...))
	require.NoError(t, err)
	require.NotEmpty(t, found, pattern)
	return found[len(found)-1]
}

// onlyFileWith returns the path of the first file that matches pattern and contains text.
func onlyFileWith(t *testing.T, text string, pattern ...string) string {
	t.Helper()
	paths, err := filepath.Glob(filepath.Join(pattern...))
	require.NoError(t, err)
	for _, path := range paths {
		content, err := os.ReadFile(path)
		require.NoError(t, err)
		if bytes.Contains(content, []byte(text)) {
			return path
		}
	}
	require.FailNow(t, "no file has the text", text)
	return ""
}

// flipBit flips one bit in a file, in the last byte of the first occurrence of mark.
func flipBit(t *testing.T, path string, mark string) {
	t.Helper()
	content, err := os.ReadFile(path)
	require.NoError(t, err)
	i := bytes.Index(content, []byte(mark))
	require.GreaterOrEqual(t, i, 0, "%q is not in %s", mark, path)
	content[i+len(mark)-1] ^= 0x01
	require.NoError(t, os.WriteFile(path, content, 0o600))
}

// contents maps the names of a directory's files to their bytes.
type contents map[string][]byte

func contentsOf(t *testing.T, dir string) contents {
	t.Helper()
	files := make(contents)
	require.NoError(t, filepath.WalkDir(dir, func(path string, entry fs.DirEntry, err error) error {
		if err != nil || entry.IsDir() {
			return err
		}
		name, err := filepath.Rel(dir, path)
		require.NoError(t, err)
		files[name], err = os.ReadFile(path)
		return err
	}))
	return files
}

// put replaces all files in dir with the files of c.
func (c contents) put(t *testing.T, dir string) {
	t.Helper()
	require.NoError(t, os.RemoveAll(dir))
	for name, content := range c {
		path := filepath.Join(dir, name)
		require.NoError(t, os.MkdirAll(filepath.Dir(path), 0o700))
		require.NoError(t, os.WriteFile(path, content, 0o600))
	}
}

// with returns a copy of c in which the named file has the given content.
func (c contents) with(name string, content []byte) contents {
	changed := maps.Clone(c)
	changed[name] = content
	return changed
}

func (c contents) names() []string { return slices.Sorted(maps.Keys(c)) }

// liveIn lists the live transactions of a store.
func liveIn(t *testing.T, s storage.Store) []storage.State {
	t.Helper()
	var all []storage.State
	require.NoError(t, s.Scan(t.Context(), 0, func(state storage.State) bool {
		all = append(all, state)
		return true
	}))
	return all
}
