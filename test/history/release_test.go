//go:build linux

package history

import (
	"flag"
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/internal/testing/supported"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
)

var release = flag.String("release", "", "`commit` whose coordinators and SDK take part; in the long form, with odd seeds")

// programs holds the paths of a release's programs. The zero value stands for the working tree.
type programs struct{ coordinator, service string }

func buildRelease(t *testing.T) programs {
	if *release == "" {
		return programs{}
	}
	tree, err := supported.Checkout(t.Context(), "../..", *release)
	require.NoError(t, err)
	built := programs{filepath.Join(t.TempDir(), "qiao"), filepath.Join(t.TempDir(), "history.test")}
	for _, command := range [][]string{
		{"go", "-C", tree, "build", "-buildvcs=false", "-o", built.coordinator, "./cmd/qiao"},
		{"go", "-C", tree, "test", "-c", "-vet=off", "-o", built.service, "./test/history"},
	} {
		out, err := exec.CommandContext(t.Context(), command[0], command[1:]...).CombinedOutput()
		require.NoError(t, err, "%s\n%s", command, out)
	}
	return built
}

// upgradeFrom calls start so that it launches the coordinators of an older release. When such a coordinator is killed,
// it restarts with the current version.
func (r *run) upgradeFrom(older programs, start func()) {
	r.older = older
	if older.coordinator == "" {
		start()
		return
	}
	current := testenv.QiaoProgram(r.t)
	link := filepath.Join(r.t.TempDir(), "qiao")
	require.NoError(r.t, os.Symlink(older.coordinator, link))
	r.t.Setenv(testenv.QiaoVariable, link)
	start()
	require.NoError(r.t, os.Remove(link))
	require.NoError(r.t, os.Symlink(current, link))
}
