//go:build unix

package main

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/cockroachdb/datadriven"
	"github.com/stretchr/testify/require"
)

func writeFile(t *testing.T, name, text string) {
	t.Helper()
	require.NoError(t, os.MkdirAll(filepath.Dir(name), 0o755))
	require.NoError(t, os.WriteFile(name, []byte(text), 0o600))
}

// In the transcript, "tree" writes a file for each line of the form "name: text", and "change" prints the
// selection for the listed files.
func TestSelectAffected(t *testing.T) {
	transcript, err := filepath.Abs("testdata/selection.txt")
	require.NoError(t, err)
	t.Chdir(t.TempDir())
	datadriven.RunTest(t, transcript, func(t *testing.T, d *datadriven.TestData) string {
		if d.Cmd == "tree" {
			for line := range strings.Lines(strings.NewReplacer("OURS", rootModule).Replace(d.Input)) {
				name, text, _ := strings.Cut(line, ": ")
				writeFile(t, name, strings.ReplaceAll(text, `\n`, "\n"))
			}
			return ""
		}
		packages, err := readDependencies()
		require.NoError(t, err)
		return selectAffected(packages, strings.Fields(d.Input)).String()
	})
}

// The selection recognizes testenv's functions and paths by name, so renaming them could break it silently.
func TestTheSelectionUnderstandsThisTree(t *testing.T) {
	t.Chdir("../..")
	packages, err := readDependencies()
	require.NoError(t, err)
	for file, dependent := range map[string]string{
		"cmd/qiao/main.go":                      "test/system",
		"script/client/at/db/mysql.sql":         "outbox",
		"datasource/undo/testdata/anything.txt": "datasource/at",
		"tm/doc.go":                             "client/gin",
	} {
		require.Contains(t, selectAffected(packages, []string{file}).dependent, dependent, file)
	}
	s := selectAffected(packages, []string{"server/txn/STATES.md"})
	require.Contains(t, s.pageTests, "server/txn")
	require.Contains(t, s.unknown, "script/mutants")
	require.Equal(t, set{tidyDir: true}, s.near)
	require.Empty(t, s.lint)
}

func TestGapsReachTheSummary(t *testing.T) {
	r, out := newTestReport(t)
	selection{unknown: set{"test/upgrade": true}, unmapped: set{"Makefile": true}}.reportGaps(r)
	require.Equal(t, map[string][]string{".": {"./tm"}}, byModule(r, []string{"."}, []string{"tm", "client/pixiu"}))
	require.NoError(t, r.close(nil))
	for _, gap := range []string{"NOT CHECKED: Makefile", "integration tests of test/upgrade", "race detector", "client/pixiu: make neighbours"} {
		require.Contains(t, out.String(), gap)
	}
}

func TestChangedFiles(t *testing.T) {
	t.Chdir(t.TempDir())
	t.Setenv("GIT_CONFIG_GLOBAL", os.DevNull)
	run := func(args ...string) {
		_, err := git(t.Context(), append([]string{"-c", "user.name=Test", "-c", "user.email=test@example.org"}, args...)...)
		require.NoError(t, err)
	}
	commit := func(names ...string) {
		for _, name := range names {
			writeFile(t, name, name)
		}
		run("add", ".")
		run("commit", "-m", "a commit")
	}
	run("init", "-b", "main")
	writeFile(t, ".gitignore", "ignored")
	commit("same", "edited", "old")
	run("branch", "work")
	commit("later on main")
	run("checkout", "work")
	run("mv", "old", "new")
	commit("committed")
	for _, name := range []string{"edited", "ignored", "not tracked 桥"} {
		writeFile(t, name, "changed")
	}
	files, err := changedFiles(t.Context(), "main")
	require.NoError(t, err)
	require.ElementsMatch(t, []string{"committed", "edited", "old", "new", "not tracked 桥"}, files)
	_, err = changedFiles(t.Context(), "nowhere")
	require.ErrorContains(t, err, "nowhere")
}
