// Package supported lists the packages that the compatibility promise covers, the release that they are compared
// with, and the intended breaks.
package supported

import (
	"fmt"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"strings"
)

// Page is the manual page that lists the supported packages. It is the only such list, so the checks cover exactly the
// packages that users are promised.
const Page = "docs/packages.md"

// Packages returns the directories of the packages that users may import, relative to the root of the tree.
func Packages(root string) ([]string, error) { return Listed(root, "Supported packages") }

var codeSpan = regexp.MustCompile("`([^`]+)`")

// Listed returns the package directories that Page lists under the given heading.
func Listed(root, heading string) (dirs []string, err error) {
	page, err := os.ReadFile(filepath.Join(root, Page))
	if err != nil {
		return nil, err
	}
	_, section, _ := strings.Cut(string(page), "\n## "+heading+"\n")
	section, _, _ = strings.Cut(section, "\n## ")
	for _, span := range codeSpan.FindAllStringSubmatch(section, -1) {
		dirs = append(dirs, span[1])
	}
	if len(dirs) == 0 {
		return nil, fmt.Errorf("%s lists no package under %q", Page, heading)
	}
	return dirs, nil
}

// RecordDir holds the record of the API, commands, flags, settings and metrics of the release.
const RecordDir = "test/upgrade/testdata/release"

// ModuleOf returns the directory of the module that contains dir. Both are relative to root.
func ModuleOf(root, dir string) string {
	for ; dir != "."; dir = path.Dir(dir) {
		if _, err := os.Stat(filepath.Join(root, dir, "go.mod")); err == nil {
			break
		}
	}
	return dir
}
