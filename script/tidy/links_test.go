package tidy

import (
	"fmt"
	"io/fs"
	"os"
	"path"
	"regexp"
	"strings"
	"testing"
	"testing/fstest"

	"github.com/stretchr/testify/require"
)

var (
	codeBlock    = regexp.MustCompile("(?ms)^ *```.*?^ *```$")
	codeSpan     = regexp.MustCompile("`[^`]*`")
	relativeLink = regexp.MustCompile(`\]\(([^:)\s]+)\)`)
	heading      = regexp.MustCompile(`(?m)^#+ (.*)$`)
	punctuation  = regexp.MustCompile(`[^\pL\pN_ -]`)
)

func TestLinksResolve(t *testing.T) {
	for _, link := range brokenLinks(t, os.DirFS(root)) {
		t.Errorf("%s does not exist", link)
	}
}

func TestBrokenLinksAreFound(t *testing.T) {
	tree := fstest.MapFS{
		"a.md": {Data: []byte("# It's `A`\n## 权限\n## 权限\n<a id=\"old\"></a>\n```\n# code\nf[T](x)\n```\n" +
			"`f[T](x)` [.](https://example.org) [.](docs) [.](#its-a) [.](#old) [.](#code)")},
		"docs/b.md": {Data: []byte("[.](../a.md#权限-1) [.](../a.md#gone) ![.](gone.png)")},
	}
	require.Equal(t, []string{"a.md: #code", "docs/b.md: ../a.md#gone", "docs/b.md: gone.png"}, brokenLinks(t, tree))
}

// brokenLinks returns the relative links in Markdown files whose file or anchor is missing.
func brokenLinks(t *testing.T, tree fs.FS) (broken []string) {
	pages := map[string]string{}
	var names []string
	require.NoError(t, fs.WalkDir(tree, ".", func(name string, entry fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case entry.IsDir() && isExemptDir(name):
			return fs.SkipDir
		case path.Ext(name) != ".md":
			return nil
		}
		text, err := fs.ReadFile(tree, name)
		pages[name] = codeBlock.ReplaceAllString(string(text), "")
		names = append(names, name)
		return err
	}))
	require.NotEmpty(t, names)
	for _, name := range names {
		for _, link := range relativeLink.FindAllStringSubmatch(codeSpan.ReplaceAllString(pages[name], ""), -1) {
			file, anchor, _ := strings.Cut(link[1], "#")
			target := name
			if file != "" {
				target = path.Join(path.Dir(name), file)
			}
			if _, err := fs.Stat(tree, target); err != nil || anchor != "" && !hasAnchor(pages[target], anchor) {
				broken = append(broken, name+": "+link[1])
			}
		}
	}
	return broken
}

// hasAnchor reports whether the page has the anchor, explicitly or as GitHub derives it from a heading.
func hasAnchor(page, anchor string) bool {
	seen := map[string]int{}
	for _, title := range heading.FindAllStringSubmatch(page, -1) {
		id := strings.ReplaceAll(punctuation.ReplaceAllString(strings.ToLower(title[1]), ""), " ", "-")
		if anchor == id || seen[id] > 0 && anchor == fmt.Sprintf("%s-%d", id, seen[id]) {
			return true
		}
		seen[id]++
	}
	return strings.Contains(page, `<a id="`+anchor+`">`)
}
