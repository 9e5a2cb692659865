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
	"go.yaml.in/yaml/v3"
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
	// These modules are always built with the same tag, and never in CI.
	taggedModule := regexp.MustCompile(`go -C (samples/gozero|script/chart) |^\{"gozero",`)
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

// A test that CI leaves to a make target would never run if no workflow called that target.
func TestLongTargetsAreScheduled(t *testing.T) {
	const path = ".github/workflows/long.yml"
	files := readTree(t)
	var workflow struct {
		On   struct{ Schedule []struct{ Cron string } }
		Jobs map[string]struct {
			Strategy struct {
				Matrix struct{ Include []struct{ Target string } }
			}
		}
	}
	require.NoError(t, yaml.Unmarshal([]byte(files[path]), &workflow))
	require.NotEmpty(t, workflow.On.Schedule)
	var scheduled []string
	for _, job := range workflow.Jobs["long"].Strategy.Matrix.Include {
		assert.Contains(t, files["Makefile"], "\n"+job.Target+":", "%s names a target that does not exist", path)
		scheduled = append(scheduled, job.Target)
	}
	assert.Subset(t, scheduled, []string{"integration", "contract", "promise", "mutants", "neighbours", "race", "sim", "fuzz"})

	call := regexp.MustCompile(`(?m)^\s*(?:testenv\.)?LeftTo\((.*)`)
	arguments := regexp.MustCompile(`^[\w.]+, "make (\w+)"\)`)
	calls := 0
	for name, text := range files {
		for _, found := range call.FindAllStringSubmatch(text, -1) {
			calls++
			target := arguments.FindStringSubmatch(found[1])
			require.NotNil(t, target, `%s: pass LeftTo a literal of the form "make TARGET"`, name)
			assert.Contains(t, scheduled, target[1], "%s leaves a test to make %s: add the target to %s", name, target[1], path)
		}
	}
	require.NotZero(t, calls, "LeftTo has been renamed: update this test")
}
