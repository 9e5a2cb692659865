package main

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

var packaged = regexp.MustCompile(`(?m)^ +(?:- )?(?:src|postinstall|preremove|postremove): ([\w./-]+)$`)

// The package can be installed, run under systemd, upgraded and removed, and none of these steps deletes data. Without
// the flag -long, the test only checks that the package's source files exist, and that its shell scripts parse.
func TestPackageInstalls(t *testing.T) {
	root := treeRoot(t)
	text, err := os.ReadFile(filepath.Join(root, "packaging/nfpm.yaml"))
	require.NoError(t, err)
	files := packaged.FindAllStringSubmatch(string(text), -1)
	require.Len(t, files, 8)
	for _, file := range files {
		name := filepath.Join(root, file[1])
		require.FileExists(t, name)
		if filepath.Ext(name) == ".sh" {
			_, err := output(t.Context(), "", "sh", "-n", name)
			require.NoError(t, err)
		}
	}
	if !*long {
		return
	}
	dir := t.TempDir()
	src, err := checkOut(t.Context(), root, version, filepath.Join(dir, "source"))
	require.NoError(t, err)
	p := platform{"linux", "amd64"}
	programs, err := src.compile(t.Context(), p, dir)
	require.NoError(t, err)
	require.NoError(t, src.writeLinuxPackages(t.Context(), p, programs, dir))
	file := filepath.Join(dir, src.fileName("linux_amd64", ".deb"))
	text, err = exec.CommandContext(t.Context(), "unshare", "--mount", "--net", "bash", "testdata/installs.sh", file).CombinedOutput()
	t.Logf("%s", text)
	require.NoError(t, err, "it needs root, and a Debian with systemd")
	assert.Contains(t, string(text), "the data stayed\n")
}
