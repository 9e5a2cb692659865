package console_test

import (
	"io/fs"
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/internal/safeguard"
	"github.com/qiao-tx/qiao/protocol/ext"
)

// productDirs lists the directories with code whose texts can appear in the console.
var productDirs = []string{"client", "cmd/qiao/internal/settings", "datasource", "internal", "protocol", "rm", "saga", "server", "storage", "tm"}

func isProductCode(path string) bool {
	return strings.HasSuffix(path, ".go") && !strings.HasSuffix(path, "_test.go") && !strings.Contains(path, "testdata")
}

// punctuation holds the characters that join texts which are separate strings in the source.
const punctuation = " ,.:;()"

// translatedParts returns the English phrases of the translation tables, split at their placeholders.
func translatedParts(t *testing.T) (parts []string) {
	place := regexp.MustCompile(`\{\w+\}`)
	for _, name := range []string{"reasons.js", "causes.js", "errors.js"} {
		table, err := os.ReadFile("web/words/" + name)
		require.NoError(t, err)
		phrases := regexp.MustCompile(`(?m)^  "([^"]+)":`).FindAllStringSubmatch(string(table), -1)
		require.NotEmpty(t, phrases)
		for _, phrase := range phrases {
			for _, part := range place.Split(phrase[1], -1) {
				if part := strings.Trim(part, punctuation); part != "" {
					parts = append(parts, part)
				}
			}
		}
	}
	return parts
}

// Each translated phrase must occur in the source. Otherwise a reason that is reworded there would silently lose its
// translation.
func TestTranslatedReasonsAreInTheSource(t *testing.T) {
	var source strings.Builder
	root := os.DirFS("../..")
	for _, dir := range productDirs {
		require.NoError(t, fs.WalkDir(root, dir, func(path string, _ fs.DirEntry, err error) error {
			if err != nil || !isProductCode(path) {
				return err
			}
			text, err := fs.ReadFile(root, path)
			source.Write(text)
			return err
		}))
	}
	// One reason has a wrapped error in the middle of its sentence.
	texts := strings.ReplaceAll(source.String(), "are %w, which", "are "+safeguard.ErrIndependentCoordinators.Error()+", which")
	for _, part := range translatedParts(t) {
		found := strings.Contains(texts, part)
		assert.True(t, found, "no Go file has %q: update its phrase in web/words", part)
	}
}

func TestEachHazardHasANameAndATranslatedRemedy(t *testing.T) {
	for file, prefix := range map[string]string{"hazards.js": "", "en.js": "hazard."} {
		table, err := os.ReadFile("web/words/" + file)
		require.NoError(t, err)
		for _, kind := range ext.HazardKinds() {
			assert.True(t, strings.Contains(string(table), `"`+prefix+string(kind)+`":`), "%s lacks %s", file, kind)
		}
	}
}
