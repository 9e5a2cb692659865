package ormtest_test

import (
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

var fence = regexp.MustCompile("(?ms)^ *```go\n(.*?)^ *```$")

// withoutIndent removes the indentation of every line, so that a code fragment in the manual matches the same code
// inside a function.
func withoutIndent(text string) string {
	lines := strings.Split(strings.TrimSpace(text), "\n")
	for i, line := range lines {
		lines[i] = strings.TrimSpace(line)
	}
	return strings.Join(lines, "\n")
}

// Every code fragment in docs/orms.md must occur in a sample, so that the fragment is known to compile and run.
func TestThePageShowsTheSamples(t *testing.T) {
	var samples strings.Builder
	require.NoError(t, filepath.WalkDir("..", func(path string, entry fs.DirEntry, err error) error {
		if err != nil || entry.IsDir() || filepath.Ext(path) != ".go" {
			return err
		}
		text, err := os.ReadFile(path)
		samples.WriteString(withoutIndent(string(text)) + "\n")
		return err
	}))
	page, err := os.ReadFile("../../../docs/orms.md")
	require.NoError(t, err)
	fragments := fence.FindAllStringSubmatch(string(page), -1)
	require.NotEmpty(t, fragments)
	for _, fragment := range fragments {
		assert.Contains(t, samples.String(), withoutIndent(fragment[1]))
	}
}
