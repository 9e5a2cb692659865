package console_test

import (
	"io/fs"
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/protocol/ext"
)

// A reason that is reworded in the source would silently lose its translation.
func TestTranslatedReasonsAreInTheSource(t *testing.T) {
	var source strings.Builder
	root := os.DirFS("../..")
	for _, dir := range []string{"client", "datasource", "internal", "protocol", "rm", "saga", "server", "storage", "tm"} {
		require.NoError(t, fs.WalkDir(root, dir, func(path string, _ fs.DirEntry, err error) error {
			if err != nil || !strings.HasSuffix(path, ".go") || strings.HasSuffix(path, "_test.go") {
				return err
			}
			text, err := fs.ReadFile(root, path)
			source.Write(text)
			return err
		}))
	}
	table, err := os.ReadFile("web/words/reasons.js")
	require.NoError(t, err)
	phrases := regexp.MustCompile(`(?m)^  "([^"]+)":`).FindAllStringSubmatch(string(table), -1)
	require.NotEmpty(t, phrases)
	place := regexp.MustCompile(`\{\w+\}`)
	for _, phrase := range phrases {
		for _, part := range place.Split(phrase[1], -1) {
			found := strings.Contains(source.String(), part)
			assert.True(t, found, "no Go file has %q: update web/words/reasons.js", part)
		}
	}
}

func TestEachHazardHasATranslatedRemedy(t *testing.T) {
	table, err := os.ReadFile("web/words/hazards.js")
	require.NoError(t, err)
	for _, kind := range ext.HazardKinds() {
		assert.Contains(t, string(table), `"`+string(kind)+`":`)
	}
}
