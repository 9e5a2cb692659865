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

// origin is the first line of a translated page: its original, and the beginning of the SHA-256 of the text that it was
// translated from.
var origin = regexp.MustCompile(`^<!-- translated from (\S+) ([0-9a-f]{12}) -->\n`)

// generated is what a test writes into an original. A translation links to it.
var generated = regexp.MustCompile(`(?s)(<!-- [^\n]*: (?:written|generated) by ).*?(<!-- end of )`)

// outline counts the parts of a page that an abridged translation would lack.
type outline struct{ headings, codeFences, tableRows int }

func outlineOf(page []byte) outline {
	page = generated.ReplaceAll(page, nil)
	count := func(start string) int { return bytes.Count(append([]byte("\n"), page...), []byte("\n"+start)) }
	return outline{count("#"), count("```"), count("|")}
}

// A page whose original has changed since it was translated misleads its readers.
func TestTranslationsAreUpToDate(t *testing.T) {
	pages, err := filepath.Glob(filepath.Join(root, "docs", "zh", "*.md"))
	require.NoError(t, err)
	pages = append(pages, filepath.Join(root, "README.zh-CN.md"))
	require.Greater(t, len(pages), 1)
	for _, page := range pages {
		text, err := os.ReadFile(page)
		require.NoError(t, err)
		mark := origin.FindSubmatch(text)
		require.NotNil(t, mark, "%s must begin with <!-- translated from PAGE 000000000000 -->", page)
		original, err := os.ReadFile(filepath.Join(root, string(mark[1])))
		require.NoError(t, err)
		assert.Equal(t, outlineOf(original), outlineOf(text), "%s must translate all of %s", filepath.Base(page), mark[1])
		sum := fmt.Sprintf("%x", sha256.Sum256(generated.ReplaceAll(original, []byte("$1$2"))))[:12]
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
