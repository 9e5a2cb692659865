package main

import (
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"strings"
)

// versions matches the lines of Chart.yaml that give the versions of the chart and of the server.
var versions = regexp.MustCompile(`(?m)^(version|appVersion): .*$`)

// chart packs the Helm chart, which installs the image of the same version.
func (s source) chart(dir string) error {
	root := filepath.Join(s.dir, "charts", "qiao")
	var entries []entry
	err := filepath.WalkDir(root, func(name string, found fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		if found.IsDir() {
			return nil
		}
		content, err := os.ReadFile(name) // follows symbolic links
		if err != nil {
			return err
		}
		if found.Name() == "Chart.yaml" {
			content = versions.ReplaceAll(content, []byte("$1: "+strings.TrimPrefix(s.version, "v")))
		}
		within, err := filepath.Rel(root, name)
		entries = append(entries, entry{path.Join("qiao", filepath.ToSlash(within)), 0o644, content})
		return err
	})
	if err != nil {
		return err
	}
	content, err := tarGz(entries, s.time)
	if err != nil {
		return err
	}
	return os.WriteFile(filepath.Join(dir, s.name("chart", ".tgz")), content, 0o644)
}
