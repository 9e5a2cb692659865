//go:build unix

package main

import (
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// readTree changes to the root of the tree, and returns the contents of the Go files, scripts and workflows by path.
func readTree(t *testing.T) map[string]string {
	t.Helper()
	t.Chdir("../..")
	paths, err := filepath.Glob(".github/workflows/*")
	require.NoError(t, err)
	paths = append(paths, ".ci/run", "Makefile", "docs/tutorial.md", "docs/quick-start.md")
	require.NoError(t, walkTree(func(path string) {
		if filepath.Ext(path) == ".go" || filepath.Dir(path) == "script" {
			paths = append(paths, path)
		}
	}))
	files := map[string]string{}
	for _, path := range paths {
		text, err := os.ReadFile(path)
		require.NoError(t, err)
		files[path] = string(text)
	}
	return files
}

// Plain go test uses Go's default flags. A script or test that compiles with other flags cannot use the same entries of
// the build cache, and compiles every dependency a second time.
func TestAllBuildsShareOneCache(t *testing.T) {
	changesCacheKeys := regexp.MustCompile(`[\s"'=]-(trimpath|gcflags|asmflags|tags)\b`)
	exceptions := []string{
		"script/release/build.go", "script/release/modules_test.go", // release builds
		"internal/testing/testenv/race.go",                                                           // only together with -race, which has its own cache keys
		"saga/sagalog/mysqldriver_test.go", "script/demo/main_test.go", "script/tidy/weight_test.go", // go list compiles nothing
	}
	// Only one make target builds each of these modules, always with the same tag.
	taggedModule := regexp.MustCompile(`go -C (samples/gozero|script/chart) `)
	for path, text := range readTree(t) {
		if slices.Contains(exceptions, path) {
			continue
		}
		for line := range strings.Lines(text) {
			line = strings.TrimSpace(line)
			if strings.HasPrefix(line, "//") || strings.HasPrefix(line, "#") || taggedModule.MatchString(line) {
				continue
			}
			assert.NotRegexp(t, changesCacheKeys, line, "%s: use Go's default compile flags", path)
		}
	}
}
