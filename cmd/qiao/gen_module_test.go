package main

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/internal/testing/testenv"
	"github.com/qiao-tx/qiao/server/servertest"
)

// documentedDirective returns the go:generate line that "qiao gen tcc --help" shows.
func documentedDirective(t *testing.T) string {
	help, err := gen("--help")
	require.NoError(t, err)
	directive := regexp.MustCompile(`//go:generate .*`).FindString(help)
	require.NotEmpty(t, directive, help)
	return directive
}

// The documented go:generate line must work in a user's tidy module, whose go.sum lacks the server's dependencies. The
// generated code must then build without another go mod tidy, and its Setup functions must register working actions.
func TestTheDocumentedDirectiveWorksInAnotherModule(t *testing.T) {
	testenv.Integration(t)
	t.Parallel()
	testenv.UsesTree()
	checkout, err := filepath.Abs(repositoryRoot)
	require.NoError(t, err)
	executable, err := filepath.Abs(program())
	require.NoError(t, err)
	bin := t.TempDir()
	require.NoError(t, os.Symlink(executable, filepath.Join(bin, "qiao")))

	dir := t.TempDir()
	require.NoError(t, os.CopyFS(dir, os.DirFS("testdata/annotated")))
	for _, name := range []string{"account.go", "seats.go"} {
		file := filepath.Join(dir, name)
		text, err := os.ReadFile(file)
		require.NoError(t, err)
		require.NoError(t, os.WriteFile(file, append(text, "\n"+documentedDirective(t)+"\n"...), 0o600))
	}
	goCommand := func(args ...string) string {
		cmd := exec.CommandContext(t.Context(), "go", args...)
		cmd.Dir = dir
		cmd.Env = append(cmd.Environ(), "GOWORK=off", "PATH="+bin+string(os.PathListSeparator)+os.Getenv("PATH"))
		var stderr strings.Builder
		cmd.Stderr = &stderr
		out, err := cmd.Output()
		require.NoError(t, err, "go %v:\n%s%s", args, out, &stderr)
		return string(out)
	}

	goCommand("mod", "init", "example.com/annotated")
	goCommand("mod", "edit", "-replace", "github.com/qiao-tx/qiao="+checkout)
	goCommand("mod", "tidy")
	goCommand("generate", "./...")
	goCommand("vet", "./...")
	phases := goCommand("run", ".", servertest.Start(t))
	assert.ElementsMatch(t, []string{
		"freeze 10", "hold 1A", "pay 10", "book 1A",
		"freeze 20", "hold 2B", "unfreeze 20", "release 2B",
	}, strings.Split(strings.TrimSpace(phases), "\n"))
}

// The sample is another module, and its tests cannot count on an installed qiao. So its generated file is checked here.
func TestTheDubboSampleHasCurrentGeneratedCode(t *testing.T) {
	_, err := gen("--setup", "--check", filepath.Join(repositoryRoot, "samples/dubbo/points.go"))
	assert.NoError(t, err)
}
