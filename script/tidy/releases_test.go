package tidy

import (
	"os"
	"path/filepath"
	"regexp"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/internal/testing/supported"
)

// Users identify a release by its version number, and the compatibility checks identify it by its commit. A table in
// docs/upgrading.md maps each number to its commit.
func TestEachReleaseHasANumberAndASection(t *testing.T) {
	page, err := os.ReadFile(filepath.Join(root, "docs/upgrading.md"))
	require.NoError(t, err)
	var listed []string
	for _, row := range regexp.MustCompile(`(?m)^\| (\d+\.\d+\.\d+) \| .(\w+). \|`).FindAllStringSubmatch(string(page), -1) {
		require.True(t, regexp.MustCompile("(?m)^## Release "+regexp.QuoteMeta(row[1])+"$").Match(page), "%s has no section", row[1])
		listed = append(listed, row[2])
	}
	checked, err := supported.Releases(root)
	require.NoError(t, err)
	require.ElementsMatch(t, checked, listed)
}
