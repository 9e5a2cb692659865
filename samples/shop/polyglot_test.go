package main

import (
	"bytes"
	"os"
	"os/exec"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/internal/testing/testenv"
	"github.com/qiao-tx/qiao/samples/shop/play"
	"github.com/qiao-tx/qiao/samples/shop/service"
)

func TestPolyglot(t *testing.T) {
	testenv.Integration(t)
	testenv.UsesTree()
	for _, tool := range []string{"pip3", "npm"} {
		if _, err := exec.LookPath(tool); err != nil {
			testenv.Missing(t, tool, "apt-get install python3-pip npm")
		}
	}
	programs, err := play.BuildPolyglot(t.Context(), play.Programs{ // the build also type-checks the TypeScript code
		Coordinator: []string{testenv.QiaoProgram(t), "child", "server"}, Go: []string{os.Args[0], "service"},
		StartTimeout: testenv.StartTimeout,
	})
	require.NoError(t, err)
	testenv.Together(t, map[string]func(*testing.T){
		"the books balance under kills": func(t *testing.T) {
			var out bytes.Buffer
			crowd := play.Crowd{Orders: 500, Customers: 8, Mode: service.TCC, Programs: programs, Out: &out}
			require.NoError(t, play.RunCrowd(t.Context(), crowd), "%s", &out)
			require.Regexp(t, `500 of 500 orders: [1-9]\d* committed`, out.String())
			t.Log(&out)
		},
		"TypeScript": func(t *testing.T) {
			check(t, "typescript", nil, "node node_modules/eslint/bin/eslint.js --max-warnings 0 .", "node dist/fence.test.js")
		},
		"Python": checkPython,
	})
}

func checkPython(t *testing.T) {
	const requirements = "python/requirements-dev.txt"
	pinned, err := os.ReadFile(requirements)
	require.NoError(t, err)
	included, err := os.ReadFile("python/requirements.txt")
	require.NoError(t, err)
	version, err := exec.Command("python3", "--version").Output()
	require.NoError(t, err)
	tools, err := testenv.Cached("shop-python", slices.Concat(pinned, included, version), func(dir string) error {
		install := exec.Command("python3", "-m", "pip", "install", "--quiet", "--no-compile", "--target", dir, "-r", requirements)
		install.Stderr = t.Output()
		return install.Run()
	})
	require.NoError(t, err)
	check(t, "python", []string{"PYTHONPATH=" + tools, "MYPY_CACHE_DIR=" + t.TempDir(), "RUFF_NO_CACHE=true"},
		"python3 -m ruff check", "python3 -m ruff format --diff", "python3 -m mypy .", "python3 -B -m unittest")
}

func check(t *testing.T, dir string, environment []string, commands ...string) {
	for _, command := range commands {
		words := strings.Fields(command)
		cmd := exec.CommandContext(t.Context(), words[0], words[1:]...)
		cmd.Dir, cmd.Env = dir, append(os.Environ(), environment...)
		if out, err := cmd.CombinedOutput(); err != nil {
			t.Errorf("%s: %v\n%s", command, err, out)
		}
	}
}
