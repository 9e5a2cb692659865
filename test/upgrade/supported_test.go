package upgrade

import (
	"go/build"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/internal/testing/supported"
)

// Every importable package must be listed, so that no new package escapes the API check.
func TestEveryImportablePackageIsListed(t *testing.T) {
	offered, err := supported.Packages(root)
	require.NoError(t, err)
	others, err := supported.Listed(root, "Implementation packages")
	require.NoError(t, err)
	patterns := slices.Concat(offered, others)
	for _, pattern := range patterns {
		require.DirExists(t, filepath.Join(root, strings.TrimSuffix(pattern, "...")), "%s lists it", supported.Page)
	}
	require.NoError(t, fs.WalkDir(os.DirFS(root), ".", func(dir string, entry fs.DirEntry, err error) error {
		if err != nil || !entry.IsDir() || dir == "." {
			return err
		}
		name := entry.Name()
		if name == "internal" || name == "testdata" || name[0] == '.' || slices.Contains(patterns, dir+"/...") {
			return fs.SkipDir
		}
		p, _ := build.ImportDir(filepath.Join(root, dir), 0) // fails if the directory has no Go file
		if len(p.GoFiles) > 0 && !p.IsCommand() && !slices.Contains(patterns, dir) {
			t.Errorf("users can import %s: add it to a table in %s, or make it internal", dir, supported.Page)
		}
		return nil
	}))
}
