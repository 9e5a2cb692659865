package tidy

import (
	"bytes"
	"fmt"
	"io/fs"
	"os"
	"path"
	"regexp"
	"slices"
	"testing"
	"testing/fstest"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// mayMentionPresets lists the files and directories in which the word may appear.
var mayMentionPresets = []string{
	// Upgrade steps.
	"CHANGELOG.md", "docs/upgrading.md", "docs/zh/upgrading.md", "test/upgrade/breaks.txt",
	// The header of a registration that a node of the previous release reads.
	"protocol/keys.go", "protocol/ext/capabilities.go",
	// Data that the previous release has stored.
	"test/upgrade/testdata", "test/upgrade/unfinished_test.go",
	// Built files, the name of an npm package, and this check.
	"dist", "script/site/package-lock.json", "script/tidy/presets_test.go",
}

var (
	// The expression is case-sensitive so that it does not match a name such as tcpReset.
	presetWord = regexp.MustCompile(`[Pp]reset|PRESET|预设`)
	// presetHeader matches the header's name, and code that sets its field of ext.Hello. Any file may have these.
	presetHeader = regexp.MustCompile(`qiao-preset|Preset(:| =) ((ext\.)?AllSafeguards|")`)
)

// Qiao has one behaviour, so nothing may send a reader looking for a preset.
func TestNothingMentionsPresets(t *testing.T) {
	assert.Empty(t, mentionsOfPresets(t, os.DirFS(root)))
}

func TestMentionsOfPresetsAreFound(t *testing.T) {
	tree := fstest.MapFS{
		"CHANGELOG.md":                  {Data: []byte("Delete `Preset: 2`.")},
		"a/a.go":                        {Data: []byte("tcpReset()\next.Hello{Preset: ext.AllSafeguards}\nclient.Config{Preset: 2}")},
		"a/preset_test.go":              {},
		"a/testdata/reads":              {Data: []byte("qiao-preset=2\nqiao-preset names the preset")},
		"docs/zh/a.md":                  {Data: []byte("使用预设 2")},
		"test/upgrade/testdata/presets": {},
	}
	assert.Equal(t, []string{"a/a.go:3", "a/preset_test.go", "a/testdata/reads:2", "docs/zh/a.md:1"}, mentionsOfPresets(t, tree))
}

// mentionsOfPresets returns the file names and the lines of text files that have the word, outside of mayMentionPresets.
func mentionsOfPresets(t *testing.T, tree fs.FS) (found []string) {
	require.NoError(t, fs.WalkDir(tree, ".", func(name string, entry fs.DirEntry, err error) error {
		allowed := slices.Contains(mayMentionPresets, name)
		switch {
		case err != nil:
			return err
		case entry.IsDir() && (allowed || (isExemptDir(name) && path.Base(name) != "testdata")):
			return fs.SkipDir
		case allowed || !entry.Type().IsRegular() || name == ".git": // In a git worktree, .git is a file with a path.
			return nil
		case presetWord.MatchString(name):
			found = append(found, name)
		}
		text, err := fs.ReadFile(tree, name)
		if err != nil || bytes.IndexByte(text, 0) >= 0 {
			return err
		}
		mayMatch := bytes.Contains(text, []byte("reset")) || bytes.Contains(text, []byte("RESET")) || bytes.Contains(text, []byte("预设"))
		if !mayMatch { // The regular expression is too slow for the whole tree.
			return nil
		}
		for i, line := range bytes.Split(text, []byte("\n")) {
			if presetWord.Match(line) && presetWord.Match(presetHeader.ReplaceAll(line, nil)) {
				found = append(found, fmt.Sprintf("%s:%d", name, i+1))
			}
		}
		return nil
	}))
	return found
}
