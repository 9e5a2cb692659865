//go:build unix

package testenv

import (
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// fakeRattler replaces the Python module rattler. It can install only the package "server". After that it always kills
// the interpreter during shutdown, as the real module occasionally does.
const fakeRattler = `
import atexit, os, pathlib, signal

class VirtualPackage:
    @staticmethod
    def detect() -> list[str]:
        return []

async def solve(channels: list[str], packages: list[str], **options: object) -> list[str]:
    return packages

async def install(records: list[str], directory: str, **options: object) -> None:
    if records != ["server"]:
        raise OSError("the download failed")
    pathlib.Path(directory, "server").touch()
    atexit.register(os.kill, os.getpid(), signal.SIGKILL)
`

func TestCondaInstallScript(t *testing.T) {
	Integration(t)
	if _, err := exec.LookPath("python3"); err != nil {
		Missing(t, "Python", "apt-get install python3")
	}
	library := t.TempDir()
	require.NoError(t, os.WriteFile(filepath.Join(library, "rattler.py"), []byte(fakeRattler), 0o600))
	t.Setenv("PYTHONPATH", library)

	t.Run("avoids the crash at shutdown", func(t *testing.T) {
		dir := t.TempDir()
		out, err := exec.Command("python3", "-c", condaInstallScript, "server", dir).CombinedOutput()
		require.NoError(t, err, "%s", out)
		assert.FileExists(t, filepath.Join(dir, "server"))
	})
	t.Run("reports a failed installation", func(t *testing.T) {
		out, err := exec.Command("python3", "-c", condaInstallScript, "other", t.TempDir()).CombinedOutput()
		require.Error(t, err)
		assert.Contains(t, string(out), "the download failed")
	})
}
