package tidy

import (
	"bytes"
	"crypto/sha256"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

var translated = flag.Bool("translated", false, "all translated pages are up to date: note the present text of their originals")

// originMarker matches the first line of a translated page. That line names the original page, and gives a prefix of
// the SHA-256 hash of the text that was translated.
var originMarker = regexp.MustCompile(`^<!-- translated from (\S+) ([0-9a-f]{12}) -->\n`)

// generatedSection matches a section of an original page that a test generates. A translation only links to such a
// section.
var generatedSection = regexp.MustCompile(`(?s)(<!-- [^\n]*: (?:written|generated) by ).*?(<!-- end of )`)

// outline counts the parts of a page that an abridged translation would lack.
type outline struct{ headings, codeFences, tableRows int }

func outlineOf(page []byte) outline {
	page = generatedSection.ReplaceAll(page, nil)
	count := func(start string) int { return bytes.Count(append([]byte("\n"), page...), []byte("\n"+start)) }
	return outline{count("#"), count("```"), count("|")}
}

// A translation misleads its readers if the original page has changed since it was translated.
func TestTranslationsAreUpToDate(t *testing.T) {
	pages, err := filepath.Glob(filepath.Join(root, "docs", "zh", "*.md"))
	require.NoError(t, err)
	pages = append(pages, filepath.Join(root, "README.zh-CN.md"))
	require.Greater(t, len(pages), 1)
	for _, page := range pages {
		text, err := os.ReadFile(page)
		require.NoError(t, err)
		mark := originMarker.FindSubmatch(text)
		require.NotNil(t, mark, "%s must begin with <!-- translated from PAGE 000000000000 -->", page)
		original, err := os.ReadFile(filepath.Join(root, string(mark[1])))
		require.NoError(t, err)
		assert.Equal(t, outlineOf(original), outlineOf(text), "%s must translate all of %s", filepath.Base(page), mark[1])
		sum := fmt.Sprintf("%x", sha256.Sum256(generatedSection.ReplaceAll(original, []byte("$1$2"))))[:12]
		switch {
		case sum == string(mark[2]):
		case *translated:
			text = bytes.Replace(text, mark[2], []byte(sum), 1)
			require.NoError(t, os.WriteFile(page, text, 0o644))
		default:
			t.Errorf("%s has changed since %s was translated from it: bring the translation up to date, and run go test ./script/tidy -run Translations -translated",
				mark[1], filepath.Base(page))
		}
	}
}
