package supported

import (
	"fmt"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/internal/testing/testenv"
)

// Release is the commit of the release with which the compatibility checks compare the working tree.
const Release = "041c7a22"

// ReleaseTree returns a directory with the files of the release, from the history of the repository at root. Callers
// must not write to it.
//
// The directory is the same in every run. Go's cache keys contain the directory of a package, so the release is compiled
// only once.
func ReleaseTree(t testing.TB, root string) string {
	t.Helper()
	archive := filepath.Join(t.TempDir(), "release.tar")
	tree, err := testenv.Cached("release", []byte(Release), func(dir string) error {
		if out, err := exec.Command("git", "-C", root, "archive", "-o", archive, Release).CombinedOutput(); err != nil {
			return fmt.Errorf("read commit %s (a shallow clone needs git fetch --unshallow): %w\n%s", Release, err, out)
		}
		if out, err := exec.Command("tar", "-C", dir, "-xf", archive).CombinedOutput(); err != nil {
			return fmt.Errorf("extract commit %s: %w\n%s", Release, err, out)
		}
		return nil
	})
	require.NoError(t, err)
	return tree
}

// Build compiles a program in the module at tree, and returns the path of the executable. source is a package, such as
// ./cmd/qiao, or the absolute path of a Go file, which then imports that module's version of Qiao.
func Build(t testing.TB, tree, source string) string {
	t.Helper()
	program := filepath.Join(t.TempDir(), "program")
	out, err := exec.CommandContext(t.Context(), "go", "-C", tree, "build", "-buildvcs=false", "-o", program, source).CombinedOutput()
	require.NoError(t, err, "%s", out)
	return program
}
