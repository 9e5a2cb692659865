//go:build race

package testenv

import (
	"fmt"
	"os"
	"os/exec"
	"regexp"
	"runtime"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// The libraries in Unwatched must not instantiate generic functions that synchronize; see Unwatched for the reason. The
// only exception is the instantiation for os.File, which is harmless because no directory is read concurrently.
func TestUnwatchedLibrariesDoNotSynchronizeForOthers(t *testing.T) {
	Integration(t)
	libraries, err := os.ReadFile("../../../go.sum")
	require.NoError(t, err)
	test, err := os.ReadFile("race_test.go")
	require.NoError(t, err)
	// The check takes many seconds, and its result depends only on these inputs, so it is cached.
	_, err = Cached("unwatched", fmt.Appendf(libraries, "%s %q %s", runtime.Version(), Unwatched, test), func(string) error {
		lookForSynchronizing(t)
		return nil
	})
	require.NoError(t, err)
}

func lookForSynchronizing(t *testing.T) {
	synchronizing := regexp.MustCompile(` T (internal/sync|sync|sync/atomic)\.[^ ]*\[.*`)
	directories := regexp.MustCompile(`\[(go\.shape\.struct \{ )?os\.`)
	args := slices.Concat([]string{"list", "-race", "-export", "-deps", "-f", "{{.ImportPath}} {{.Export}}"}, Unwatched,
		[]string{"modernc.org/sqlite", "github.com/qiao-tx/qiao/protocol/compress"})
	listed, err := exec.Command("go", args...).Output()
	require.NoError(t, err)
	found := 0
	for line := range strings.Lines(string(listed)) {
		path, archive, _ := strings.Cut(strings.TrimSpace(line), " ")
		if !slices.ContainsFunc(Unwatched, func(flag string) bool { return covers(flag, path) }) {
			continue
		}
		found++
		symbols, err := exec.Command("go", "tool", "nm", archive).Output()
		require.NoError(t, err, path)
		for _, symbol := range synchronizing.FindAllString(string(symbols), -1) {
			require.Regexp(t, directories, symbol, path)
		}
	}
	require.Greater(t, found, len(Unwatched))
}

// covers reports whether a -gcflags flag applies to the package with the given import path.
func covers(flag, path string) bool {
	pattern := strings.Split(flag, "=")[1]
	library, below := strings.CutSuffix(pattern, "/...")
	return path == library || below && strings.HasPrefix(path, library+"/")
}
