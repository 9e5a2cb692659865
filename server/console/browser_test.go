//go:build unix

package console_test

import (
	"bytes"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/internal/testing/testenv"
	"github.com/qiao-tx/qiao/server/console"
)

// installTools installs the npm packages in package-lock.json, and links them into the directory where Node.js looks
// for them. The installation is cached for each version of that file.
func installTools(t *testing.T) {
	t.Helper()
	if _, err := exec.LookPath("npm"); err != nil {
		testenv.Missing(t, "Node.js", "apt-get install nodejs npm")
	}
	files := []string{".npmrc", "package.json", "package-lock.json"}
	var content [][]byte
	for _, name := range files {
		text, err := os.ReadFile(filepath.Join("dev", name))
		require.NoError(t, err)
		content = append(content, text)
	}
	dir, err := testenv.Cached("console", bytes.Join(content, nil), func(dir string) error {
		for i, name := range files {
			if err := os.WriteFile(filepath.Join(dir, name), content[i], 0o600); err != nil {
				return err
			}
		}
		install := exec.Command("npm", "ci")
		install.Dir, install.Stdout, install.Stderr = dir, t.Output(), t.Output()
		return install.Run()
	})
	require.NoError(t, err)
	link := filepath.Join("dev", "node_modules")
	target := filepath.Join(dir, "node_modules")
	if have, err := os.Readlink(link); err == nil && have == target {
		return
	}
	require.NoError(t, os.RemoveAll(link))
	require.NoError(t, os.Symlink(target, link))
}

// findBrowser returns the path of Chromium. It prefers the headless shell, which does not have to set up windows.
func findBrowser(t *testing.T) string {
	t.Helper()
	for _, name := range []string{"chromium-headless-shell", "chromium"} {
		if path, err := exec.LookPath(name); err == nil {
			return path
		}
	}
	testenv.Missing(t, "Chromium", "apt-get install chromium-headless-shell")
	return ""
}

// run runs a command. If the command fails, run fails the test and shows the command's output.
func run(t *testing.T, environment []string, command ...string) {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), command[0], command[1:]...)
	cmd.Env = append(os.Environ(), environment...)
	out, err := cmd.CombinedOutput()
	require.NoError(t, err, "%s\n%s", cmd, out)
	t.Logf("%s: %s of processor time\n%s", cmd, cmd.ProcessState.UserTime()+cmd.ProcessState.SystemTime(), out)
}

func TestPages(t *testing.T) {
	testenv.Integration(t)
	installTools(t)
	require.NoError(t, os.WriteFile(filepath.Join("dev", "operator.d.ts"), []byte(declarations()), 0o644))
	t.Run("types", func(t *testing.T) { run(t, nil, "node", "dev/node_modules/typescript/bin/tsc", "-p", "dev") })
	t.Run("lint", func(t *testing.T) {
		run(t, nil, "node", "dev/node_modules/eslint/bin/eslint.js", "--config", "dev/eslint.config.js", "--max-warnings", "0", "web", "dev")
	})
	t.Run("browser", func(t *testing.T) {
		chromium := findBrowser(t)
		mux := http.NewServeMux()
		mux.Handle("/api/", newFake().handler())
		mux.Handle("/", console.Handler())
		server := httptest.NewServer(mux)
		defer server.Close()
		people := serverWithAccounts(t)
		defer people.Close()
		tests, err := filepath.Glob("dev/*.test.js")
		require.NoError(t, err)
		run(t, []string{"CONSOLE=" + server.URL, "PEOPLE=" + people.URL, "PASSWORD=" + password, "CHROMIUM=" + chromium, "CONSEQUENCES=" + consequences(t)}, append([]string{"node", "--test"}, tests...)...)
	})
}
