package migrate

import (
	"encoding/json"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/cockroachdb/datadriven"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/internal/testing/testenv"
)

// The migrated code must compile with the current SDK. An overlay makes the program appear to be in this directory, so
// that it needs no module of its own.
func TestWhatIsWrittenCompiles(t *testing.T) {
	testenv.Integration(t)
	here, err := os.Getwd()
	require.NoError(t, err)
	overlay := struct{ Replace map[string]string }{map[string]string{}}
	packages := map[string]bool{}
	for _, name := range []string{"at", "tcc"} {
		const module = qiaoModule + "/cmd/qiao/internal/migrate/program/"
		dir := t.TempDir()
		datadriven.RunTest(t, filepath.Join("testdata", name), func(t *testing.T, d *datadriven.TestData) string {
			if d.Cmd == "file" {
				write(t, dir, d.CmdArgs[0].Key, strings.NewReplacer("example.com/shop", module+name, "example.com/bank", module+name).Replace(d.Input)+"\n")
			}
			return d.Expected
		})
		plan, err := New(dir, GoGet("v1.2.3"))
		require.NoError(t, err)
		require.NoError(t, plan.Write())
		require.NoError(t, filepath.WalkDir(dir, func(file string, _ fs.DirEntry, err error) error {
			if err == nil && strings.HasSuffix(file, ".go") {
				place := strings.Replace(file, dir, filepath.Join(here, "program", name), 1)
				overlay.Replace[place] = file
				packages["./"+strings.TrimPrefix(filepath.ToSlash(filepath.Dir(strings.TrimPrefix(place, here))), "/")] = true
			}
			return err
		}))
	}
	text, err := json.Marshal(overlay)
	require.NoError(t, err)
	file := filepath.Join(t.TempDir(), "overlay.json")
	require.NoError(t, os.WriteFile(file, text, 0o600))
	args := []string{"build", "-overlay", file}
	for name := range packages {
		args = append(args, name)
	}
	require.Len(t, packages, 6)
	testenv.UsesTree()
	output, err := exec.Command("go", args...).CombinedOutput()
	require.NoError(t, err, "%s", output)
}
