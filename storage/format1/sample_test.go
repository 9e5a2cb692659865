package format1

import (
	"archive/tar"
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/klauspost/compress/zstd"
	"github.com/stretchr/testify/require"
)

// files holds the contents of a directory's files, by relative path.
type files map[string][]byte

// sample returns a directory that a server of format 1 has written, with small segments. It has 301 transactions. The
// newest snapshot covers 264 log entries, and the log begins at entry 134.
func sample(t *testing.T) files {
	t.Helper()
	packed, err := os.ReadFile("testdata/snapshot.tar.zst")
	require.NoError(t, err)
	decoder, err := zstd.NewReader(bytes.NewReader(packed))
	require.NoError(t, err)
	defer decoder.Close()
	all := files{}
	for archive := tar.NewReader(decoder); ; {
		head, err := archive.Next()
		if errors.Is(err, io.EOF) {
			return all
		}
		require.NoError(t, err)
		all[head.Name], err = io.ReadAll(archive)
		require.NoError(t, err)
	}
}

// put makes dir hold these files and no others.
func (f files) put(t *testing.T, dir string) string {
	t.Helper()
	require.NoError(t, os.RemoveAll(dir))
	for name, content := range f {
		path := filepath.Join(dir, name)
		require.NoError(t, os.MkdirAll(filepath.Dir(path), 0o700))
		require.NoError(t, os.WriteFile(path, content, 0o600))
	}
	return dir
}

// with returns a copy of f in which one file is changed.
func (f files) with(name string, change func([]byte) []byte) files {
	changed := maps.Clone(f)
	changed[name] = change(bytes.Clone(f[name]))
	return changed
}

// without returns a copy of f without the named files.
func (f files) without(names ...string) files {
	rest := maps.Clone(f)
	for _, name := range names {
		delete(rest, name)
	}
	return rest
}

func (f files) named(pattern string) (names []string) {
	for name := range f {
		if is, _ := filepath.Match(pattern, name); is {
			names = append(names, name)
		}
	}
	slices.Sort(names)
	return names
}

// withMeta returns a copy of f with changed metadata, and a correct checksum for that metadata.
func (f files) withMeta(t *testing.T, change func(*metadata)) files {
	t.Helper()
	return f.with("log/meta", func(text []byte) []byte {
		_, content, _ := bytes.Cut(text, []byte("\n"))
		var m metadata
		require.NoError(t, json.Unmarshal(content, &m))
		change(&m)
		content, err := json.Marshal(m)
		require.NoError(t, err)
		return fmt.Appendf(nil, "%08x\n%s", crc32.Checksum(content, castagnoli), content)
	})
}
